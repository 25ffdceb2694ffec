// Typing and receipts of one open timeline. The stream brings both as ephemeral events, which may be lost,
// and the SDK keeps them only in memory. So typing ends by a timer, and a receipt only ever moves forward.
import type { Context } from "../context.ts";
import type { EphemeralEvent, Receipt } from "../contract.ts";

/** A user counts as typing for this long after an event. A typing user repeats the event sooner. */
const TYPING_SHOWN_MS = 6_000;
const TYPING_REPEAT_MS = 3_000;
/** All members of a group that is not large. */
const RECEIPTS_MAX = 500;

/** What the other members of an open conversation do: who types, and how far each has read. */
export class MemberActivity {
  readonly #context: Context;
  readonly #id: string;
  /** The end of each user's typing, and the conversation's last `seq` at their last event. */
  readonly #typing = new Map<string, { untilMs: number; afterSeq: number }>();
  readonly #receipts = new Map<string, Receipt>();
  #typingSentAtMs = 0;

  constructor(context: Context, id: string) {
    this.#context = context;
    this.#id = id;
  }

  get receipts() {
    return [...this.#receipts.values()];
  }

  get typingEndsMs() {
    return [...this.#typing.values()].map(typing => typing.untilMs);
  }

  /** The users who type. A user's message ends their typing. */
  typing(messages: readonly { seq: number; sender_id?: string }[], nowMs: number) {
    for (const [user, { untilMs, afterSeq }] of this.#typing) {
      const hasSent = messages.some(message => message.seq > afterSeq && message.sender_id === user);
      if (untilMs <= nowMs || hasSent) this.#typing.delete(user);
    }
    return [...this.#typing.keys()];
  }

  onEvent({ sender_id: user_id = "", typing, read_seq, delivered_seq }: EphemeralEvent, lastSeq: number) {
    if (user_id === this.#context.user) return;
    if (typing?.stopped) this.#typing.delete(user_id);
    else if (typing) this.#typing.set(user_id, { untilMs: Date.now() + TYPING_SHOWN_MS, afterSeq: lastSeq });
    else if (read_seq ?? delivered_seq) this.#addReceipt({ user_id, read_seq, delivered_seq });
  }

  #addReceipt({ user_id = "", read_seq = 0, delivered_seq = 0 }: Receipt) {
    const known = this.#receipts.get(user_id);
    if (!known && this.#receipts.size >= RECEIPTS_MAX) return;
    this.#receipts.set(user_id, {
      user_id,
      read_seq: Math.max(read_seq, known?.read_seq ?? 0),
      delivered_seq: Math.max(delivered_seq, known?.delivered_seq ?? 0),
    });
  }

  /** Reads the stored positions. After a failure the timeline has only the live ones. */
  async readReceipts() {
    const request = { conversation_id: this.#id, page_size: RECEIPTS_MAX };
    const page = await this.#context.call("ListReceipts", request).catch(() => undefined);
    for (const receipt of page?.receipts ?? []) this.#addReceipt(receipt);
  }

  setTyping(isTyping: boolean) {
    // Whether the others see this user typing. While the user types, that counts only for
    // `TYPING_REPEAT_MS`, so the event is repeated before it expires. A stop is sent only while it is shown.
    const isShown = Date.now() - this.#typingSentAtMs < (isTyping ? TYPING_REPEAT_MS : TYPING_SHOWN_MS);
    if (isShown === isTyping || this.#context.status.state !== "online") return;
    this.#typingSentAtMs = isTyping ? Date.now() : 0;
    const ephemeral_event = { conversation_id: this.#id, typing: isTyping ? {} : { stopped: true } };
    this.#context.post({ type: "frame", frame: { ephemeral_event } });
  }

  /** The user has sent a message, which ends their typing for the others. */
  onSend() {
    this.#typingSentAtMs = 0;
  }
}
