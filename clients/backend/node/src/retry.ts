/**
 * The rule for retries, from "Errors" in docs/reference/errors.md.
 *
 * An attempt is repeated if the connection has failed, or if the node's error names a delay. The
 * wait is that delay, or else an exponential backoff with jitter. If the wait would pass the
 * deadline, the call fails at once with the real error.
 */

import type { CarillonError } from "./errors.js";

const ATTEMPTS_MAX = 20;
const BACKOFF_FIRST_MS = 100;
const BACKOFF_MAX_MS = 5_000;

/** The time and the attempts that one call has left. */
export class Attempts {
  readonly #deadlineMs: number;
  readonly #attemptMaxMs: number;
  #failures = 0;

  constructor(timeoutMs: number) {
    this.#deadlineMs = performance.now() + timeoutMs;
    // A node that never answers must leave time for another node.
    this.#attemptMaxMs = timeoutMs / 2;
  }

  /** Returns the timeout of the next attempt. It is never 0, which would mean no timeout. */
  timeoutMs(): number {
    const leftMs = this.#deadlineMs - performance.now();
    return Math.max(1, Math.ceil(Math.min(this.#attemptMaxMs, leftMs)));
  }

  /** Counts a failure. Returns the wait before the next attempt, if there is one. */
  waitMs(error: CarillonError): number | undefined {
    const backoffMs = Math.min(BACKOFF_FIRST_MS * 2 ** this.#failures++, BACKOFF_MAX_MS);
    const waitMs = error.retryDelayMs ?? (backoffMs * (1 + Math.random())) / 2;
    const hasTime = performance.now() + waitMs < this.#deadlineMs;
    return error.retryable && hasTime && this.#failures < ATTEMPTS_MAX ? waitMs : undefined;
  }
}
