import type { Chat } from "./api.ts";
import type { Device } from "./device.ts";

/** The device behind a chat, for the entry points that extend it. It is the context of the chat's views. */
export function deviceOf(chat: Chat) {
  const device = (chat.status as { context?: Device } | undefined)?.context;
  if (device) return device;
  throw new TypeError("invalid chat: pass the result of `openChat`");
}
