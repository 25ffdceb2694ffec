// What a closed app reserves for its backend: docs/chat/closed-apps.md.
import type { Chat } from "../api.ts";
import type { Calls, ConversationKind } from "../contract.ts";
import { deviceOf } from "../internals.ts";
import { remote } from "./remote.ts";

/** A call, the beginning of a conversation of a kind, or an attribute with its name in lower case. */
export type Reservable = keyof Calls | ConversationKind | `attribute:${string}`;

export const reservableAttribute = (name: string): Reservable => `attribute:${name.toLowerCase()}`;

export async function readReservations(chat: Chat): Promise<readonly Reservable[]> {
  const { features } = deviceOf(chat).status;
  if (!features.includes("closed_app") && !features.includes("reserved_attributes")) return [];
  const server = await chat.call("GetServerInfo", {});
  const { reserved_calls = [], reserved_kinds = [], reserved_attributes = [] } = server;
  const attributes = reserved_attributes.map(reservableAttribute);
  return [...(reserved_calls as Reservable[]), ...reserved_kinds, ...attributes];
}

/** The calls, the kinds of conversations and the attributes that need an API key. */
export const openReservations = (chat: Chat) => remote(chat, { read: () => readReservations(chat) });
