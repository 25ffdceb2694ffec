import { durationMs } from "@bufbuild/protobuf/wkt";
import { Code, type ConnectError } from "@connectrpc/connect";
import { ErrorInfoSchema, RetryInfoSchema } from "./generated/error_details_pb.js";

/** A call failed. After retries, this is the error of the last attempt. */
export class CarillonError extends Error {
  override readonly name = "CarillonError";
  readonly code: Code;
  /** A stable name such as `CONVERSATION_NOT_FOUND`. Empty if no node answered. */
  readonly reason: string;
  /** The values that belong to the reason, such as `limit` and `max`. */
  readonly metadata: Readonly<Record<string, string>>;
  /** Whether the same request can succeed later. It may also have succeeded already. */
  readonly retryable: boolean;
  /** The time to wait before a retry, if the node named one. */
  readonly retryDelayMs: number | undefined;
  /** The id of the call in the node's log. Empty if no node answered. */
  readonly requestId: string;

  constructor(cause: ConnectError, path: string, endpoint: string) {
    const [info] = cause.findDetails(ErrorInfoSchema);
    const [retry] = cause.findDetails(RetryInfoSchema);
    super(`${path} at ${endpoint}: ${info?.reason ?? Code[cause.code]}: ${cause.rawMessage}`, {
      cause,
    });
    this.code = cause.code;
    this.reason = info?.reason ?? "";
    this.metadata = info?.metadata ?? {};

    // Each error of a node has details, and a temporary one has a RetryInfo among them. An error
    // without details comes from the connection, so another attempt may succeed.
    this.retryable = cause.details.length === 0 || retry !== undefined;
    this.retryDelayMs = retry?.retryDelay && durationMs(retry.retryDelay);
    this.requestId = cause.metadata.get("x-request-id") ?? "";
  }
}
