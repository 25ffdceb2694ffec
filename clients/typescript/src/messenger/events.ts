// Events that the application defines. The cluster does not store them, and may drop them.
//
// They suit short-lived state, such as a cursor in a shared document. Only the leading tab has the stream to
// the cluster, so events pass between it and this tab as signals. `chat.timeline(id).id` only checks an id
// and expands `@bob`: it opens no view.
import type { Chat } from "../api.ts";
import { CarillonError } from "../errors.ts";
import { deviceOf } from "../internals.ts";

/** The cluster drops a larger event without an error. Its type and its data count, with their framing. */
const EVENT_BYTES_MAX = 1_024;
/** The Protobuf tags and lengths of the type (2 bytes) and of the data (3 bytes). */
const FRAMING_BYTES = 5;
const TYPE_BYTES_MAX = 64;

export interface ChatEvent {
  /** The id of the user who has sent it. */
  readonly sender: string;
  readonly type: string;
  /** Any JSON value. Another user has chosen it, so check it. */
  readonly data: unknown;
}

/**
 * Sends an event to the other users who have the conversation open, at most 5 a second. This device must have
 * it open, too. Returns false while the chat is not online. Throws `TOO_LARGE` beyond about 1,000 bytes.
 */
export function sendEvent(chat: Chat, id: string, type: string, data: unknown = null): boolean {
  const bytes = new TextEncoder().encode(JSON.stringify(data));
  const typeBytes = new TextEncoder().encode(type).length;
  if (!type || typeBytes > TYPE_BYTES_MAX || FRAMING_BYTES + typeBytes + bytes.length > EVENT_BYTES_MAX) {
    const message = `cannot send the event: use a type of 1 to ${TYPE_BYTES_MAX} bytes, and ${EVENT_BYTES_MAX - FRAMING_BYTES} bytes with the data`;
    throw new CarillonError("invalid_argument", message, "TOO_LARGE");
  }
  const device = deviceOf(chat);
  if (device.status.state !== "online") return false;
  const custom = { type, data: btoa(String.fromCharCode(...bytes)) };
  device.post({
    type: "frame",
    frame: { ephemeral_event: { conversation_id: chat.timeline(id).id, custom } },
  });
  return true;
}

/** Opens a conversation, and calls `listener` with the events of other users. Returns the function that stops. */
export function onEvent(chat: Chat, id: string, listener: (event: ChatEvent) => void): () => void {
  const device = deviceOf(chat);
  const fullId = chat.timeline(id).id;
  const unwatch = device.watch("conversations", fullId);
  const unlisten = device.listen(signal => {
    if (signal.type !== "ephemeral" || signal.event.conversation_id !== fullId) return;
    const { sender_id: sender = "", custom } = signal.event;
    const data = custom && parse(custom.data);
    try {
      if (data !== undefined) listener({ sender, type: custom!.type ?? "", data });
    } catch (error) {
      device.report(error);
    }
  });
  return () => (unlisten(), unwatch());
}

/** The JSON value in Base64. Unset if another client has sent something else. */
function parse(base64 = "") {
  try {
    const bytes = Uint8Array.from(atob(base64), character => character.charCodeAt(0));
    return bytes.length ? (JSON.parse(new TextDecoder().decode(bytes)) as unknown) : null;
  } catch {
    return undefined;
  }
}
