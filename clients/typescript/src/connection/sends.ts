// The queue of messages of a `Connection`. It calls `start` when a node has welcomed a stream, `stop` when
// the stream ends, and resolves a send when its acknowledgement arrives. Sending again is safe, because the
// cluster stores each `client_message_id` once.
//
// The npm package leaves out the statements with the label `STANDALONE`. There the outbox retries rejected
// sends.
import type { SendMessageRequest, SendMessageResponse } from "../contract.ts";
import { closedError, retryMs, transientError, type CarillonError } from "../errors.ts";
import type { Call, SendOptions } from "./api.ts";
import type { Stream } from "./stream.ts";
import { sizeOf } from "./wire.ts";

/** A larger message is sent as a call, whose error names the exceeded limit. */
const FRAME_BYTES_MAX = 128 << 10;

interface Send {
  message: SendMessageRequest;
  bytes: number;
  retriesErrors: boolean;
  /** `sent` awaits the node's answer. `delayed` waits for its retry after a transient error. */
  state: "queued" | "sent" | "delayed";
  /** The number of its transient rejections. */
  tried: number;
  resolve(response: SendMessageResponse): void;
  reject(error: unknown): void;
}

/** What a node's welcome means for sends. */
interface Session {
  stream: Stream;
  inFlightMax: number;
  /** The cluster's time minus this device's time. */
  clockOffsetMs: number;
}

/** The messages that no node has acknowledged yet. Each new stream sends them again, in their order. */
export class Sends {
  /** By request id. */
  readonly pending = new Map<number, Send>();
  readonly #call: Call;
  readonly #timeoutMs: number;
  #session: Session | undefined;

  constructor(call: Call, timeoutMs = 30_000) {
    this.#call = call;
    this.#timeoutMs = timeoutMs;
  }

  get inFlight() {
    return [...this.pending.values()].filter(send => send.state === "sent");
  }

  add(requestId: number, { signal, retriesErrors = true, ...message }: SendOptions) {
    return new Promise<SendMessageResponse>((resolve, reject) => {
      const remove = () => {
        clearTimeout(timer);
        this.pending.delete(requestId);
        this.#flush();
      };
      const send: Send = {
        message,
        bytes: sizeOf(message),
        retriesErrors,
        state: "queued",
        tried: 0,
        resolve: response => (resolve(response), remove()),
        reject: error => (reject(error), remove()),
      };
      const onTimeout = () =>
        send.reject(transientError("deadline_exceeded", "the message was not acknowledged in time"));
      const timer = setTimeout(onTimeout, this.#timeoutMs);
      signal?.addEventListener("abort", () => send.reject(closedError()));
      this.pending.set(requestId, send);
      this.#flush();
    });
  }

  start(session: Session) {
    this.#session = session;
    this.#flush();
  }

  /** The stream has ended, so its answers never arrive. The next stream sends everything again. */
  stop() {
    this.#session = undefined;
    for (const send of this.pending.values()) send.state = "queued";
  }

  /** Fails a send that the node has rejected, or retries it after a delay. */
  onRejected(send: Send, error: CarillonError) {
    STANDALONE: if (error.isTransient && send.retriesErrors) {
      send.state = "delayed";
      const retry = () => {
        // A new stream may have sent it again meanwhile.
        if (send.state === "delayed") send.state = "queued";
        this.#flush();
      };
      setTimeout(retry, retryMs(send.tried++, error));
      return this.#flush();
    }
    send.reject(error);
  }

  /** Sends as many messages as the node's limit allows, in order. */
  #flush() {
    if (!this.#session) return;
    const { stream, inFlightMax, clockOffsetMs } = this.#session;
    let room = inFlightMax - this.inFlight.length;
    // A rejected message delays the later ones of its conversation until it is answered, because
    // the node may reject it again.
    const delayed = new Set();
    for (const [request_id, send] of this.pending) {
      const { message, state } = send;
      if (room <= 0) return;
      STANDALONE: if (delayed.has(message.conversation_id)) continue;
      STANDALONE: if (send.tried > 0) delayed.add(message.conversation_id);
      if (state !== "queued") continue;
      room--;
      send.state = "sent";
      // The cluster rejects a retry that is too old to be recognised, so this time must be by its clock.
      // `Connection` or the outbox has set `first_attempt_ms`, by the device's clock.
      const request = { ...message, first_attempt_ms: message.first_attempt_ms! + clockOffsetMs };
      if (send.bytes > FRAME_BYTES_MAX) this.#sendAsCall(send, request);
      else stream.request({ request_id, send: request });
    }
  }

  async #sendAsCall(send: Send, request: SendMessageRequest) {
    try {
      send.resolve(await this.#call("SendMessage", request));
    } catch (error) {
      if (!(error as CarillonError).isTransient) return send.reject(error);
      // The call has retried with delays already. The timeout of `add` ends these repetitions.
      send.state = "queued";
      this.#flush();
    }
  }
}
