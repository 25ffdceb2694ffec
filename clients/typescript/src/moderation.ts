// Reports and slow mode. docs/sdks/moderation.md is the guide.
//
// The cluster copies reported messages into the report. Slow mode is a rule of a group: each ordinary member
// must wait between two messages.
import type { Chat, Delivery } from "./api.ts";
import type { ReportReason, UnverifiedText } from "./contract.ts";
import { randomId } from "./ids.ts";
import { deviceOf } from "./internals.ts";

/** The contract's limit for all unverified texts of a report. */
const UNVERIFIED_BYTES_MAX = 16_384;

/** What a report is about: messages of a user, a user, or a conversation. */
export interface ReportSubject {
  /** The reported user. Unset only to report a conversation. */
  userId?: string;
  /** The conversation. `@bob` is the direct one with bob. Unset only to report a user. */
  conversationId?: string;
  /** Up to 20 sent messages with the texts that the user has seen, such as items of a timeline. */
  messages?: readonly { readonly seq: number | undefined; readonly text: string }[];
}

export interface NewReport extends ReportSubject {
  reason: Exclude<ReportReason, "REPORT_REASON_UNSPECIFIED" | "REPORT_REASON_FILTER">;
  /** The user's explanation, at most 1,024 bytes. */
  comment?: string;
}

/**
 * Reports messages, a user or a conversation to the moderators. Needs a network, and fails like `Chat.call`.
 * A text that the cluster may not have, as that of an encrypted or deleted message, is sent as unverified.
 */
export async function createReport(chat: Chat, report: NewReport): Promise<void> {
  const { userId, conversationId, messages = [], reason, comment } = report;
  const conversation_id = conversationId && chat.timeline(conversationId).id;
  const texts = new Map(messages.map(({ seq, text }) => [seq!, text]));
  const seqs = [...texts.keys()];
  if (!seqs.every(seq => Number.isSafeInteger(seq)))
    throw new TypeError("cannot report an unsent message: pass messages with a `seq`");
  const stored = await deviceOf(chat).read(records =>
    Promise.all(seqs.map(seq => records.message(conversation_id ?? "", seq))),
  );
  const unverified_texts: UnverifiedText[] = [];
  let room = UNVERIFIED_BYTES_MAX;
  for (const [index, seq] of seqs.entries()) {
    const [text, message] = [texts.get(seq)!, stored[index]];
    // The cluster can copy this text: it equals the stored message, which will not expire.
    if (message?.content?.text === text && !message.expires_at_ms) continue;
    // Texts beyond the limit are cut, because the cluster would reject the whole report.
    const part = startOf(text, room);
    room -= new TextEncoder().encode(part).length;
    if (part) unverified_texts.push({ seq, text: part });
  }
  const request = { conversation_id, user_id: userId, seqs, reason, comment, unverified_texts };
  await chat.call("CreateReport", { request_id: randomId(), ...request });
}

/** The whole characters in the first `bytesMax` bytes of a text. */
function startOf(text: string, bytesMax: number) {
  const bytes = new TextEncoder().encode(text).subarray(0, bytesMax);
  // A streaming decoder holds back an incomplete character.
  return new TextDecoder().decode(bytes, { stream: true });
}

/** If slow mode has rejected a message: when the user may send again, by this device's clock. */
export async function slowModeEndMs(chat: Chat, delivery: Delivery): Promise<number | undefined> {
  if (delivery.state !== "rejected" || delivery.reason !== "SLOW_MODE") return;
  const offsetMs = await deviceOf(chat).read(async records => records.device.clockOffsetMs ?? 0);
  // `until_ms` is by the cluster's clock, which is `offsetMs` ahead.
  return Number(delivery.metadata?.until_ms ?? 0) - offsetMs;
}
