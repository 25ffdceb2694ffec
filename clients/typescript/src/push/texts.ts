// Turns the payload of a notification into a title and a body, for service workers and native apps. The
// cluster sends facts instead of sentences, so that each device can use its own language.
import type { Notification } from "../contract.ts";

const ATTACHMENTS: Record<string, string> = {
  image: "Picture",
  file: "File",
  audio: "Audio",
  video: "Video",
  sticker: "Sticker",
  location: "Location",
  contact: "Contact",
};

/** The default texts of notifications. */
export const ENGLISH = {
  /** Stands for a message without a text, and for a payload that this version does not know. */
  newMessage: "New message",
  /** `kind` is a field of `Attachment`, such as "image". */
  attachment: (kind: string) => ATTACHMENTS[kind] ?? "Attachment",
  inGroup: (sender: string, text: string) => `${sender}: ${text}`,
  mention: (sender: string, text: string) => `${sender} mentioned you: ${text}`,
  /** A message in a thread. */
  reply: (sender: string, text: string) => `${sender} replied: ${text}`,
  followRequest: "Wants to follow you",
  contactRequest: "Wants to add you as a contact",
  invitation: (sender: string) => `${sender} invites you`,
  joinRequest: (sender: string) => `${sender} asks to join`,
  support: (customer: string) => `${customer} is waiting for an agent`,
};

export type NotificationTexts = typeof ENGLISH;

/**
 * Words a notification. Those with the same `tag` replace each other. Returns `undefined` for the kind `CLEAR`,
 * and for kinds of newer releases.
 */
export function describeNotification(notification: Notification, replacements?: Partial<NotificationTexts>) {
  const texts = { ...ENGLISH, ...replacements };
  const { kind, conversation_name: name, text, attachment_kind, conversation_kind } = notification;
  const sender = notification.sender_name || notification.sender_id || "";
  const content = text || (attachment_kind ? texts.attachment(attachment_kind) : texts.newMessage);
  const isDirect = conversation_kind === "CONVERSATION_KIND_DIRECT";
  const isThread = conversation_kind === "CONVERSATION_KIND_THREAD";
  // Without a conversation's name the title is the sender, so the body need not name them. A `REQUEST` is a
  // contact request in a direct conversation, and otherwise an invitation. To join a user's posts is to
  // follow them.
  const bodies: Record<string, string | undefined> = {
    MESSAGE: isThread ? texts.reply(sender, content) : name ? texts.inGroup(sender, content) : content,
    MENTION: name || isThread ? texts.mention(sender, content) : content,
    REQUEST: isDirect ? texts.contactRequest : texts.invitation(sender),
    JOIN_REQUEST:
      conversation_kind === "CONVERSATION_KIND_POSTS" ? texts.followRequest : texts.joinRequest(sender),
    SUPPORT: texts.support(sender),
    CUSTOM: text ?? "",
  };
  const body = bodies[kind!];
  return body === undefined ? undefined : { title: name || sender, body, tag: tagOf(notification) };
}

/** Names the subject of a notification. Ids have no spaces, so different subjects have different tags. */
export const tagOf = ({ user_id = "", conversation_id = "", notification_id = "" }: Notification) =>
  `carillon ${user_id} ${conversation_id} ${notification_id}`;
