// Links to the app's page. Their data is in the fragment, which no server sees.
import { GROUP } from "../ids.ts";

const withFields = (pageUrl: string, fields: Record<string, string>) =>
  `${pageUrl.replace(/#.*/s, "")}#${new URLSearchParams(fields)}`;

const fieldsOf = (url: string) => new URLSearchParams(/#(.*)/s.exec(url)?.[1]);

/** A link to a page that joins a group. */
export const inviteLink = (pageUrl: string, id: string, code: string) =>
  withFields(pageUrl, { join: id, code });

/** The group and the code of an `inviteLink`, or of its fragment. Unset for other links. */
export function parseInviteLink(url: string) {
  const fields = fieldsOf(url);
  const [id, inviteCode] = [fields.get("join"), fields.get("code")];
  return id && inviteCode && new RegExp(`^${GROUP}$`).test(id) ? { id, inviteCode } : undefined;
}

/** A link to a page that opens a conversation or a thread, and with `seq` one of its messages. It gives no access. */
export const conversationLink = (pageUrl: string, id: string, seq?: number) =>
  withFields(pageUrl, { conversation: id, ...(seq && { seq: String(seq) }) });

/** The conversation and the message of a `conversationLink`, or of its fragment. Unset for other links. */
export function parseConversationLink(url: string): { id: string; seq: number | undefined } | undefined {
  const fields = fieldsOf(url);
  const [id, seq] = [fields.get("conversation"), Number(fields.get("seq"))];
  return id ? { id, seq: Number.isSafeInteger(seq) && seq > 0 ? seq : undefined } : undefined;
}
