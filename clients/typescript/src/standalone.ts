// The module that nodes serve at /carillon.js: the connection without a store. docs/sdks/http.md is its guide.
import type { ConnectionOptions } from "./connection/api.ts";
import { Connection } from "./connection/connection.ts";
import { areEndpoints, mimeTypeOf } from "./connection/wire.ts";
import type { Content, Media } from "./contract.ts";
import { CarillonError, transientError } from "./errors.ts";

export { CarillonError, retryMs } from "./errors.ts";
export { direct, randomId } from "./ids.ts";

/** The content of a text message. */
export const text = (body: string): Content => ({ text: body });

/** A `Connection` that checks its options, because a plain script has no type checker, and can upload. */
export class Chat extends Connection {
  constructor(options: ConnectionOptions) {
    if (!options.user || (options.endpoints && !areEndpoints(options.endpoints))) {
      throw new TypeError(
        "cannot create a Chat: set `user` and at least one endpoint with http:// or https://",
      );
    }
    // The cursor is the last inbox entry that the caller has processed. The 0 only passes the check.
    const cursor = options.cursor === "now" ? 0 : Number(options.cursor ?? 0);
    if (!Number.isSafeInteger(cursor) || cursor < 0) {
      throw new TypeError('invalid `cursor`: pass a number or "now"');
    }
    super(options);
  }

  /** Uploads a file. Resolves with the `media` of an attachment: `{ attachments: [{ image: { media } }] }`. */
  async upload(file: Blob & { name?: string }): Promise<Media> {
    const about = { mime_type: mimeTypeOf(file), size_bytes: file.size };
    const { url, upload_url, method, headers } = await this.call("CreateUpload", about);
    const { ok, status } = await fetch(upload_url!, { method, headers, body: file }).catch(error => {
      throw transientError("unavailable", `cannot upload the file: ${error.message}`);
    });
    if (ok) return { url, name: file.name, ...about };
    const why = `cannot upload the file: the store responds with status ${status}`;
    throw status >= 500 ? transientError("unavailable", why) : new CarillonError("failed_precondition", why);
  }
}
