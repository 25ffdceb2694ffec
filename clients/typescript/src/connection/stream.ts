// One WebSocket to one node, from the client's hello until its end. The node answers the hello with a
// welcome. The owner, a `Connection`, opens the next stream. A browser may not notice a dead connection for
// minutes, so heartbeats find it: soon while a message awaits its acknowledgement, and otherwise at the
// node's interval.
import type { ClientFrame, Disconnect, Hello, RequestError, ServerFrame } from "../contract.ts";
import { CarillonError, closedError, transientError } from "../errors.ts";
import type { Timer } from "../tasks.ts";
import { ATTEMPT_MS, toJson, uploadMs, urlOf } from "./wire.ts";

/** If a node owes a response: the time until a heartbeat, and then until the client leaves the node. */
const HEARTBEAT_AFTER_MS = 1_000;
const GONE_AFTER_MS = 3_000;
/** The reasons of a `disconnect` after which the client does not reconnect. */
const FINAL_DISCONNECTS = ["REPLACED", "DEVICE_REMOVED", "PROTOCOL_ERROR"];
/** The names of the gRPC codes, by number. */
// prettier-ignore
const CODES = ["ok", "canceled", "unknown", "invalid_argument", "deadline_exceeded", "not_found",
  "already_exists", "permission_denied", "resource_exhausted", "failed_precondition", "aborted",
  "out_of_range", "unimplemented", "internal", "unavailable", "data_loss", "unauthenticated"];

/** The error in an `error` frame. */
export const errorOf = ({ code = 0, reason, message, metadata, retry_delay_ms }: RequestError) =>
  new CarillonError(CODES[code]!, message, reason, metadata, retry_delay_ms);

/** The message of a stream that has ended without a reason. */
export const noConnection = (endpoint: string) => `no connection to ${endpoint}`;

export interface StreamEnd {
  error: CarillonError;
  /** The node's last frame, if it has ended the stream. */
  disconnect?: Disconnect;
  /** The time of the welcome, if there was one. */
  welcomedAt?: number;
}

interface StreamOwner {
  hello(): Hello;
  /** The size of the largest message that awaits its acknowledgement, or 0. */
  unacknowledgedBytes(): number;
  /** Gets the welcome and the later frames, except those that end the stream. */
  onFrame(frame: ServerFrame): void;
  onEnd(end: StreamEnd): void;
}

export type Stream = ReturnType<typeof openStream>;

/** Opens one WebSocket to a node. It sends heartbeats, and ends if the node does not respond. */
export function openStream(endpoint: string, token: string | undefined, owner: StreamOwner) {
  const url = urlOf(endpoint, "Connect");
  url.protocol = url.protocol.replace("http", "ws");
  // A page cannot set headers for a WebSocket, so the token is a protocol.
  const socket = new WebSocket(url, ["carillon.v1.json", ...(token ? [`bearer.${token}`] : [])]);
  // One timer for the next heartbeat, or for the end of an unresponsive stream. Received frames restart it.
  // A chain of timers would not work: browsers throttle those in background tabs.
  let timer: Timer;
  let heartbeatMs: number | undefined;
  let welcomedAt: number | undefined;
  /** The last `error` frame without a request id. It is about the whole stream, and a close follows it. */
  let lastError: CarillonError | undefined;
  let sentAt = Date.now();
  /** Whether the timer runs for a response already. A further request must not postpone it. */
  let awaitsResponse = false;
  let hasEnded = false;

  function send(frame: ClientFrame) {
    if (socket.readyState !== WebSocket.OPEN) return;
    sentAt = Date.now();
    socket.send(toJson(frame));
  }

  function after(ms: number, action: () => void) {
    clearTimeout(timer);
    timer = setTimeout(action, ms);
  }

  function end(error: CarillonError, disconnect?: Disconnect) {
    if (hasEnded) return;
    hasEnded = true;
    clearTimeout(timer);
    socket.close();
    owner.onEnd({ error, disconnect, welcomedAt });
  }

  function sendHeartbeat() {
    send({ heartbeat: {} });
    awaitsResponse = true;
    // The heartbeat waits behind the messages.
    after(GONE_AFTER_MS + uploadMs(owner.unacknowledgedBytes()), onTimeout);
  }

  const onTimeout = () => end(transientError("unavailable", `${endpoint} does not respond`));
  // The last frame before a close code from 4000 on is an `error` with the reason. 1006 is the code of a
  // connection that has ended without a close frame.
  const onClose = ({ code = 1006, reason = "" } = {}) =>
    end((code >= 4_000 && lastError) || transientError("unavailable", reason || noConnection(endpoint)));

  // The time limit for the welcome. The first frame from the welcome on replaces this timer.
  after(ATTEMPT_MS, onTimeout);
  socket.onopen = () => send({ hello: owner.hello() });
  socket.onclose = onClose;
  // Node.js may emit only this if no server answers. Elsewhere a close event follows, which may have a reason.
  socket.onerror = () => setTimeout(onClose, 10);
  socket.onmessage = ({ data }) => {
    if (hasEnded) return;
    const frame: ServerFrame = JSON.parse(data);

    if (frame.disconnect) {
      const { reason = "", message } = frame.disconnect;
      // An error with a retry delay counts as transient, so the owner reconnects.
      const retryDelayMs = FINAL_DISCONNECTS.includes(reason) ? undefined : 0;
      return end(new CarillonError("unavailable", message, reason, {}, retryDelayMs), frame.disconnect);
    }
    if (frame.error && !frame.error.request_id) return void (lastError = errorOf(frame.error));

    // Frames before the welcome are ignored.
    if (frame.welcome) {
      heartbeatMs = frame.welcome.heartbeat_interval_ms;
      welcomedAt = Date.now();
    }
    if (heartbeatMs === undefined) return;
    owner.onFrame(frame);
    // Any frame shows that the node lives, so it counts as the response to a heartbeat or a request. Only an
    // unacknowledged message keeps the short interval.
    awaitsResponse = owner.unacknowledgedBytes() > 0;
    // The node expects frames, too, however many it sends.
    if (Date.now() - sentAt >= heartbeatMs) sendHeartbeat();
    else after(awaitsResponse ? HEARTBEAT_AFTER_MS : heartbeatMs, sendHeartbeat);
  };

  return {
    send,
    /** Sends a frame to which the node must respond soon. */
    request(frame: ClientFrame) {
      send(frame);
      if (!awaitsResponse) after(HEARTBEAT_AFTER_MS, sendHeartbeat);
      awaitsResponse = true;
    },
    close: () => end(closedError()),
  };
}
