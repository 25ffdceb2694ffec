/**
 * The requests that a cluster posts to an application backend, as in docs/backend/webhooks.md.
 *
 * A node posts two kinds of signed requests: batches of events, and reviews. In a review, the
 * backend accepts, rejects or replaces a message before the cluster stores it.
 */

import { create, fromJsonString, toJsonString } from "@bufbuild/protobuf";
import type { DescMessage, MessageInitShape, MessageShape } from "@bufbuild/protobuf";
import { Webhook } from "standardwebhooks";
import * as v1 from "./v1.js";

const SECRET_PREFIX = "whsec_";
/** The minimum of the nodes, which reject a shorter secret because it can be guessed. */
const SECRET_BYTES_MIN = 16;

/** The headers of a request of `node:http` or of the Fetch API. */
export type WebhookHeaders = Headers | Record<string, string | string[] | undefined>;

/** A request is forged, stale or malformed. Respond with 401, so that a node retries it. */
export class WebhookError extends Error {
  override readonly name = "WebhookError";

  constructor(cause: unknown) {
    super(`the webhook request is invalid: ${cause instanceof Error ? cause.message : cause}`, {
      cause,
    });
  }
}

/** Reads a secret as the nodes do: base64 after `whsec_`, and otherwise the bytes of the text. */
function decodeSecret(secret: string): Uint8Array {
  // `atob` throws for invalid base64, whereas `Buffer.from` would skip the bad characters.
  const key = secret.startsWith(SECRET_PREFIX)
    ? Buffer.from(atob(secret.slice(SECRET_PREFIX.length)), "latin1")
    : Buffer.from(secret);
  if (key.length < SECRET_BYTES_MIN) {
    throw new TypeError("the webhook secret has fewer than 16 bytes; pass that of the nodes");
  }
  return key;
}

/** Verifies and parses requests. Their timestamp may differ from the clock by 5 minutes. */
export class WebhookVerifier {
  readonly #verifiers: Webhook[];

  /**
   * Takes the text of `webhooks.secret_file`; during a rotation, the old and the new one.
   * Throws if there is no secret, or if one is malformed.
   */
  constructor(...secrets: string[]) {
    if (secrets.length === 0)
      throw new TypeError("there is no webhook secret; pass that of the nodes");
    // The nodes trim the text of the file, too. "raw" makes the library use the decoded bytes as the key.
    this.#verifiers = secrets.map(
      (secret) => new Webhook(decodeSecret(secret.trim()), { format: "raw" }),
    );
  }

  /** Returns the events of a request, or throws a `WebhookError`. Pass the body unchanged. */
  events(body: Uint8Array | string, headers: WebhookHeaders): v1.WebhookEvent[] {
    return this.#parse(body, headers, v1.WebhookBatchSchema).events;
  }

  /** Returns the texts to review, or throws a `WebhookError`. Pass the body unchanged. */
  review(body: Uint8Array | string, headers: WebhookHeaders): v1.ReviewRequest {
    return this.#parse(body, headers, v1.ReviewRequestSchema);
  }

  #parse<Schema extends DescMessage>(
    body: Uint8Array | string,
    headers: WebhookHeaders,
    schema: Schema,
  ): MessageShape<Schema> {
    try {
      this.#verify(body, headers);
      const text = typeof body === "string" ? body : new TextDecoder().decode(body);
      // A newer node may send more fields.
      return fromJsonString(schema, text, { ignoreUnknownFields: true });
    } catch (cause) {
      throw new WebhookError(cause);
    }
  }

  /** Throws unless one of the secrets verifies the request. */
  #verify(body: Uint8Array | string, headers: WebhookHeaders): void {
    // The library takes a plain object of strings. Only the `Headers` of the Fetch API are iterable.
    const entries = Symbol.iterator in headers ? [...headers] : Object.entries(headers);
    const plain = Object.fromEntries(entries.map(([name, value]) => [name, String(value ?? "")]));
    let failure: unknown;
    for (const verifier of this.#verifiers) {
      try {
        verifier.verify(body, plain, { jsonParse: false });
        return;
      } catch (error) {
        failure = error;
      }
    }
    throw failure;
  }
}

function reviewResponse(fields: MessageInitShape<typeof v1.ReviewResponseSchema>): string {
  return toJsonString(v1.ReviewResponseSchema, create(v1.ReviewResponseSchema, fields));
}

/** Returns the response body of a review that accepts the message. */
export function acceptMessage(): string {
  return reviewResponse({});
}

/** Returns the response body of a review that rejects the message. The sender gets `reason`. */
export function rejectMessage(reason: string): string {
  if (!reason)
    throw new TypeError("the reason is empty, which would accept the message; name a reason");
  return reviewResponse({ rejectionReason: reason });
}

/** Returns the response body of a review that accepts the message with this content instead. */
export function replaceContent(content: MessageInitShape<typeof v1.ContentSchema>): string {
  return reviewResponse({ content });
}
