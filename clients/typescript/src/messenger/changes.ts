// Changes that need a network, and fail like `Chat.call`. `id` is a conversation; `@bob` works, too.
//
// These are the typed shortcuts of @carillon/client/messenger. Each wraps one call, and the cluster checks
// the permissions. Open views learn of the call through `Chat.call`, and read again. A `seq` is a message's
// position in its conversation.
//
// `forwardMessages` and the two functions for links make no call. The cluster has no calls to leave or to
// decline: for both, users remove themselves.
import type { Chat, TimelineItem } from "../api.ts";
import type * as contract from "../contract.ts";
import { CarillonError } from "../errors.ts";
import { randomId } from "../ids.ts";

type Ids = readonly string[];

export interface NewConversation {
  name?: string;
  /** The members besides this user, who becomes the owner. At most 499. */
  memberIds?: Ids;
  /** Default: a group. */
  kind?: contract.ConversationKind;
  /** Default: the cluster chooses one. */
  id?: string;
  /** Further fields and rules. */
  update?: contract.ConversationUpdate;
  /** Calls with the same one create one conversation, such as the tries of one form. Default: a new one. */
  requestId?: string;
}

/** Creates a group, a channel, a room or a support team. `invitedIds` are the users who must accept first. */
export async function createConversation(
  chat: Chat,
  { name, memberIds = [], kind, id, update, requestId }: NewConversation,
) {
  const request = { conversation_id: id, name, member_ids: [...memberIds], kind, update };
  const { conversation = {}, invited_ids = [] } = await chat.call("CreateConversation", {
    ...request,
    request_id: requestId ?? randomId(),
  });
  return { id: conversation.conversation_id!, conversation, invitedIds: invited_ids };
}

/** Changes a group's profile and rules. Fields that are left out do not change. */
export async function updateConversation(chat: Chat, id: string, update: contract.ConversationUpdate) {
  await chat.call("UpdateConversation", { conversation_id: id, update });
}

/** Deletes a group for all members. */
export async function deleteConversation(chat: Chat, id: string) {
  await chat.call("DeleteConversation", { conversation_id: id });
}

/** Leaves a group. The owner of a large group must first transfer the ownership (`OWNER_REQUIRED`). */
export const leaveConversation = (chat: Chat, id: string) => removeMembers(chat, id, [chat.user]);

/** Hides the present messages from this user, and the conversation until its next message. */
export async function hideConversation(chat: Chat, id: string) {
  await chat.call("HideConversation", { conversation_id: id });
}

/** Hides up to 100 messages from this user, on all devices. */
export async function hideMessages(chat: Chat, id: string, seqs: readonly number[]) {
  await chat.call("HideMessages", { conversation_id: id, seqs: [...seqs] });
}

/** Adds up to 500 users to a group. Those who have not consented, or have left it, are invited instead. */
export async function addMembers(chat: Chat, id: string, userIds: Ids) {
  const response = await chat.call("AddMembers", { conversation_id: id, member_ids: [...userIds] });
  return { addedIds: response.added_ids ?? [], invitedIds: response.invited_ids ?? [] };
}

/** Removes members, or withdraws their invitations. They cannot join for `banSeconds`, at least for a day. */
export async function removeMembers(chat: Chat, id: string, userIds: Ids, options?: { banSeconds?: number }) {
  const request = { conversation_id: id, member_ids: [...userIds], ban_seconds: options?.banSeconds };
  await chat.call("RemoveMembers", request);
}

/** Changes a member's role. The owner's role transfers the ownership, and makes this user an admin. */
export async function setRole(chat: Chat, id: string, userId: string, role: contract.MemberRole) {
  await chat.call("UpdateMember", { conversation_id: id, member_id: userId, role });
}

/** Mutes a member for some time. 0 seconds unmute. */
export async function muteMember(chat: Chat, id: string, userId: string, seconds: number) {
  await chat.call("UpdateMember", { conversation_id: id, member_id: userId, mute_seconds: seconds });
}

/** Joins a group. Resolves with false if a member must approve the request, which has `message`. */
export async function joinConversation(
  chat: Chat,
  id: string,
  { inviteCode, message }: { inviteCode?: string; message?: string } = {},
) {
  const request = { conversation_id: id, invite_code: inviteCode, message };
  // The response has the conversation only if the user is now a member.
  return Boolean((await chat.call("JoinConversation", request)).conversation);
}

/** Joins a group to which this user is invited. */
export async function acceptInvitation(chat: Chat, id: string) {
  await joinConversation(chat, id);
}

/** Ends this user's invitation to a group. */
export const declineInvitation = (chat: Chat, id: string) => leaveConversation(chat, id);

/** Gives a group a new invite code. The former one stops working. */
export async function createInviteCode(chat: Chat, id: string) {
  return (await chat.call("CreateInviteCode", { conversation_id: id })).invite_code!;
}

/** Deletes a group's invite code, so that its links stop working. */
export async function deleteInviteCode(chat: Chat, id: string) {
  await chat.call("DeleteInviteCode", { conversation_id: id });
}

/** Adds the users who have asked to join. */
export async function approveJoinRequests(chat: Chat, id: string, userIds: Ids) {
  await addMembers(chat, id, userIds);
}

/** Rejects join requests. The users are not told, and can ask again after a day. */
export async function rejectJoinRequests(chat: Chat, id: string, userIds: Ids) {
  await chat.call("RejectJoinRequests", { conversation_id: id, user_ids: [...userIds] });
}

/** Sends a contact request, or accepts the request of that user. */
export async function addContact(chat: Chat, userId: string, options?: { message?: string }) {
  await chat.call("AddContact", { user_id: userId, message: options?.message });
}

/** Deletes a contact, rejects a contact request, or withdraws one. */
export async function deleteContact(chat: Chat, userId: string) {
  await chat.call("DeleteContact", { user_id: userId });
}

/** Changes this user's own name and tags for a contact. */
export async function updateContact(chat: Chat, userId: string, update: { nickname?: string; tags?: Ids }) {
  const { nickname, tags } = update;
  await chat.call("UpdateContact", { user_id: userId, nickname, tags: tags && { tags: [...tags] } });
}

/** Blocks a user. With `shadow`, the user is not told that their messages are not delivered. */
export async function blockUser(chat: Chat, userId: string, options?: { shadow?: boolean }) {
  const block_mode = options?.shadow ? "BLOCK_MODE_SHADOW" : "BLOCK_MODE_REJECT";
  await chat.call("BlockUser", { user_id: userId, block_mode });
}

/** Lets a blocked user write again. */
export async function unblockUser(chat: Chat, userId: string) {
  await chat.call("UnblockUser", { user_id: userId });
}

/** Pins a message for all members. */
export async function pinMessage(chat: Chat, id: string, seq: number) {
  await chat.call("PinMessage", { conversation_id: id, seq });
}

/** Unpins a message for all members. */
export async function unpinMessage(chat: Chat, id: string, seq: number) {
  await chat.call("UnpinMessage", { conversation_id: id, seq });
}

/**
 * Sends copies of up to 100 sent messages as one message, with `text` as a comment. It goes through the
 * outbox, like `Timeline.send`, so it needs no network. Resolves with the item's id.
 * The cluster marks each copy that still equals its original as `verified`.
 */
export async function forwardMessages(
  chat: Chat,
  toId: string,
  items: readonly Pick<TimelineItem, "conversation" | "seq" | "sender" | "sentAtMs" | "content">[],
  { text, title }: { text?: string; title?: string } = {},
) {
  if (!items.length || items.some(item => !item.seq || !item.content)) {
    const message = "cannot forward the messages: pass sent messages that have a content";
    throw new CarillonError("invalid_argument", message, "INVALID_CONTENT");
  }
  const messages = items.map(({ conversation, seq, sender, sentAtMs, content }) => {
    // These fields name a message and members of the other conversation.
    const { reply_to_seq, mentioned_user_ids, mentions_all, ...copy } = content!;
    // The cluster compares the copy with this original, and removes the field before readers get it.
    const source = { conversation_id: conversation, seq };
    return { sender_id: sender, sent_at_ms: sentAtMs, content: copy, source };
  });
  const first = messages[0]!.content;
  // The fallback has no styles, so it would reveal a spoiler in lists and in search hits.
  const units = (first.text ?? "").split("");
  for (const { start = 0, length = 0, emphasis } of first.styles ?? [])
    if (emphasis === "EMPHASIS_SPOILER") units.fill("░", start, start + length);
  const summary = units.join("") || first.attachments?.[0]?.fallback || title || "↪";
  // The fallback is the text for clients that cannot show the attachment. Spreading cuts between characters.
  const fallback = [...summary].slice(0, FALLBACK_CHARACTERS_MAX).join("");
  return chat.timeline(toId).send({ text, attachments: [{ fallback, forwarded: { title, messages } }] });
}

/** Lists show the fallback of a forwarded message as its preview. */
const FALLBACK_CHARACTERS_MAX = 200;

/** Lets the cluster send a message later. Resolves with its id. With `options.id` it replaces that message. */
export async function scheduleMessage(
  chat: Chat,
  id: string,
  content: string | contract.Content,
  sendAtMs: number,
  options: { id?: string; expiry?: contract.Expiry } = {},
) {
  const client_message_id = options.id ?? randomId();
  await chat.call("ScheduleMessage", {
    conversation_id: id,
    client_message_id,
    content: typeof content === "string" ? { text: content } : content,
    expiry: options.expiry,
    send_at_ms: Math.round(sendAtMs),
  });
  return client_message_id;
}

/** Cancels a scheduled message, or deletes one that could not be sent. */
export async function cancelScheduledMessage(chat: Chat, messageId: string) {
  await chat.call("CancelScheduledMessage", { client_message_id: messageId });
}

/** Disconnects another device of this user, and deletes its push target. This device calls `signOut`. */
export async function deleteDevice(chat: Chat, deviceId: string) {
  await chat.call("DeleteDevice", { device_id: deviceId });
}

/** Changes this user's profile. Fields that are left out do not change. */
export async function updateProfile(chat: Chat, update: contract.ProfileUpdate) {
  await chat.call("UpdateProfile", { update });
}

/** Changes this user's settings, for all devices. Fields that are left out do not change. */
export async function updateSettings(chat: Chat, update: contract.UserSettings) {
  await chat.call("UpdateSettings", { update });
}
