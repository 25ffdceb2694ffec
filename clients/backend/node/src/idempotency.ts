/** Idempotency keys, as in docs/sdks/protocol/idempotency.md. */

import { randomUUID } from "node:crypto";
import type * as v1 from "./v1.js";

export const KEY_HEADER = "idempotency-key";
/** Reads, sends and read marks need no key, because a repetition changes nothing. */
export const TAKES_NO_KEY =
  /^((Check|Explain|Get|Inspect|List|Search|Sync)\w*|MarkRead|Send(Partial)?Message)$/;
/** How long a client uses an answer of `GetServerInfo`. */
const SERVER_INFO_KEPT_MS = 60_000;

/** Makes keys with the cluster's time. */
export class KeySource {
  #info: v1.GetServerInfoResponse | undefined;
  #answeredAtMs = 0;

  /** Returns a new key, unless the cluster accepts none. */
  async newKey(ask: () => Promise<v1.GetServerInfoResponse>): Promise<string | undefined> {
    if (!this.#info || Math.abs(Date.now() - this.#answeredAtMs) >= SERVER_INFO_KEPT_MS) {
      this.#info = await ask();
      this.#answeredAtMs = Date.now();
    }
    if (!this.#info.features.includes("idempotency_keys")) return undefined;
    return `${Number(this.#info.serverTimeMs) + Date.now() - this.#answeredAtMs}-${randomUUID()}`;
  }
}
