// The SDK's error type, and the delays of its retries. An error is transient if it has a retry delay, even
// one of 0. All retry loops of the SDK decide by this rule, and not by the code.

/** The shortest and the longest delay before a retry. */
const RETRY_MS = 100;
const RETRY_MS_MAX = 5_000;

/** The error of a call, of the connection, or of the SDK itself. */
export class CarillonError extends Error {
  override name = "CarillonError";
  /** The gRPC code, such as `not_found`. */
  declare readonly code: string;
  /** The stable reason, such as `CONVERSATION_NOT_FOUND`. Empty if the network failed. */
  declare readonly reason: string;
  /** Details by name, such as the exceeded limit or the invalid id. */
  declare readonly metadata: Record<string, string>;
  /** How long to wait before a retry. Unset if a retry fails, too. */
  declare readonly retryDelayMs: number | undefined;
  /** The id of the call in the node's log. The error of a frame has none. */
  declare requestId?: string;

  constructor(
    code: string,
    message?: string,
    reason = "",
    metadata: Record<string, string> = {},
    retryDelayMs?: number,
  ) {
    super(message || reason || code);
    this.code = code;
    this.reason = reason;
    this.metadata = metadata;
    // `&&` keeps both `undefined` (final) and 0 (retry at once).
    this.retryDelayMs = retryDelayMs && Math.min(retryDelayMs, RETRY_MS_MAX);
  }

  /** Whether a retry can succeed. */
  get isTransient() {
    // After these reasons a retry has a new token. A key rotation makes a token invalid before it expires.
    return this.retryDelayMs !== undefined || ["TOKEN_EXPIRED", "CREDENTIAL_INVALID"].includes(this.reason);
  }
}

export const closedError = () => new CarillonError("canceled", "the chat is closed", "CLOSED");

/** An error after which each request can be repeated at once. */
export const transientError = (code: string, message?: string) => new CarillonError(code, message, "", {}, 0);

/** The delay before a retry, with exponential backoff and jitter. It is at least the delay that `error` asks for. */
export function retryMs(tried: number, error?: CarillonError) {
  const backoffMs = Math.min(RETRY_MS_MAX, RETRY_MS * 2 ** tried) * (0.5 + Math.random() / 2);
  return Math.max(backoffMs, error?.retryDelayMs ?? 0);
}

/**
 * The delay after this number of rounds in which no endpoint accepted a stream. It is uniformly random from
 * the nodes' `delayMs` on, so that clients that have failed together do not return together. The upper end
 * doubles with each round, is at least twice `delayMs`, and at most `RETRY_MS_MAX`. A round is one attempt at
 * each endpoint.
 */
export const reconnectMs = (rounds: number, delayMs: number) =>
  delayMs +
  Math.random() * (Math.min(RETRY_MS_MAX, Math.max(RETRY_MS * 2 ** (rounds - 1), 2 * delayMs)) - delayMs);

/**
 * The error of an unsent message to a thread. A thread's id has the position of its root, the message that it
 * replies to. After a restore from a backup, that position may name another message.
 */
export function lostRootError() {
  const message = "cannot send the reply: the cluster was restored from a backup; check its root, and retry";
  return new CarillonError("failed_precondition", message, "HISTORY_CHANGED");
}
