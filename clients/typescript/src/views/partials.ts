// The messages that their senders are still writing (docs/chat/partial-messages.md). Each timeline has its
// own, in memory. It compares them with the messages that it is about to show. So a message replaces its
// partial item in one snapshot, however it has reached the store.
//
// A bot streams its text in pieces: ephemeral events with an offset and a text, which may be lost or
// repeated. The cluster stores only the finished message, with the same `client_message_id`. A stop asks the
// bot to end.
import type { PartialProgress, TimelineItem } from "../api.ts";
import type { Context } from "../context.ts";
import type { EphemeralEvent, Message } from "../contract.ts";

/** The time without a piece after which an item is interrupted. */
const INTERRUPTION_MS = 30_000;
/** The shortest time between two repetitions of a stop. */
const STOP_INTERVAL_MS = 1_000;
/** Further messages show when they are finished. */
const PARTIALS_MAX = 20;
/** The finished messages that keep the id of their partial item. */
const FINISHED_MAX = 1_000;

interface Unfinished {
  readonly message: Message;
  status: string;
  /** The conversation's last entry at the time of the last piece. */
  afterSeq: number;
  interruptedAtMs: number;
  /** When to repeat the stop, if the user has asked for it. */
  stopDueMs?: number;
  /** Whether a snapshot had the item. The finished message then keeps its id, so the UI keeps its element. */
  wasShown?: boolean;
}

interface Window {
  messages: readonly Message[];
  hasOlder: boolean;
  position: { isAtEnd: boolean };
}

function stateOf({ interruptedAtMs, stopDueMs }: Unfinished): PartialProgress["state"] {
  if (Date.now() >= interruptedAtMs) return "interrupted";
  return stopDueMs ? "stopping" : "streaming";
}

export class Partials {
  readonly #context: Pick<Context, "post">;
  /** By item id, in the order of their first pieces. */
  readonly #unfinished = new Map<string, Unfinished>();
  /** The item ids of the messages that have replaced a partial item, by `seq`. */
  readonly #finished = new Map<number | undefined, string>();

  constructor(context: Pick<Context, "post">) {
    this.#context = context;
  }

  get senders() {
    return [...this.#unfinished.values()].map(({ message }) => message.sender_id!);
  }

  get interruptionsMs() {
    return [...this.#unfinished.values()].map(partial => partial.interruptedAtMs);
  }

  onEvent({ conversation_id, sender_id, partial: piece }: EphemeralEvent, lastSeq: number) {
    if (!piece) return;
    const { client_message_id, offset = 0, text = "", status = "", markdown } = piece;
    // No user id and no other item id contains the separator.
    const id = `${sender_id}/${client_message_id}`;
    // Only the first piece starts an item. Offsets count UTF-16 code units, as the indexes of strings do.
    if (!offset && !this.#unfinished.has(id))
      this.#begin(id, { conversation_id, sender_id, client_message_id, sent_at_ms: Date.now() });

    // A piece that starts beyond the known text follows a lost one, and is ignored.
    const partial = this.#unfinished.get(id);
    const known = partial?.message.content?.text ?? "";
    if (!partial || offset > known.length) return;
    // A stop from before an interruption is not repeated when the sender continues.
    if (stateOf(partial) === "interrupted") partial.stopDueMs = undefined;

    partial.message.content = {
      // A repeated piece changes nothing. Any other one replaces the text from its offset on.
      text: known.startsWith(text, offset) ? known : known.slice(0, offset) + text,
      markdown,
    };
    partial.status = status;
    partial.afterSeq = lastSeq;
    partial.interruptedAtMs = Date.now() + INTERRUPTION_MS;
    // A node or a new leader may have lost the last stop.
    if (partial.stopDueMs) this.stop(id);
  }

  /** Adds an item, unless its message is finished. At the limit it needs an interrupted one to replace. */
  #begin(id: string, message: Message) {
    if ([...this.#finished.values()].includes(id)) return;
    if (this.#unfinished.size === PARTIALS_MAX) {
      const interrupted = [...this.#unfinished].find(([, partial]) => stateOf(partial) === "interrupted");
      if (!interrupted) return;
      this.#unfinished.delete(interrupted[0]);
    }
    this.#unfinished.set(id, { message, status: "", afterSeq: 0, interruptedAtMs: 0 });
  }

  stop(id: string) {
    const partial = this.#unfinished.get(id);
    if (!partial || stateOf(partial) === "interrupted" || Date.now() < (partial.stopDueMs ?? 0)) return;
    partial.stopDueMs = Date.now() + STOP_INTERVAL_MS;
    const { conversation_id, client_message_id } = partial.message;
    const ephemeral_event = { conversation_id, stop_client_message_id: client_message_id };
    this.#context.post({ type: "frame", frame: { ephemeral_event } });
  }

  /** Ends the partial items whose messages are in the window, and the outdated ones. */
  #finish({ messages, hasOlder }: Window) {
    for (const [id, partial] of this.#unfinished) {
      const { sender_id, client_message_id } = partial.message;
      const ofSender = messages.filter(message => message.sender_id === sender_id);
      const finished = ofSender.findLast(message => message.client_message_id === client_message_id);
      const isLater = (message?: Message) => (message?.seq ?? 0) > partial.afterSeq;
      // An interrupted item goes once its sender has written another message. If the window starts after the
      // last piece, that message may be outside of it.
      const mayHaveWrittenAgain = ofSender.some(isLater) || (hasOlder && isLater(messages[0]));
      if (finished || (mayHaveWrittenAgain && stateOf(partial) === "interrupted"))
        this.#unfinished.delete(id);
      // A late piece must not change the id of a message that is on the screen.
      if (finished && partial.wasShown) this.#finished.set(finished.seq, id);
      if (this.#finished.size > FINISHED_MAX) this.#finished.delete(this.#finished.keys().next().value);
    }
  }

  /** Returns the other items of a window, followed by the partial ones. */
  addTo(items: readonly TimelineItem[], window: Window, toItem: (message: Message) => TimelineItem) {
    this.#finish(window);
    const all = items.map(item => {
      const id = this.#finished.get(item.seq);
      return id ? { ...item, id } : item;
    });
    // Partial items follow the newest message, so a window of older messages has none.
    for (const [id, partial] of window.position.isAtEnd ? this.#unfinished : []) {
      partial.wasShown = true;
      all.push({
        ...toItem(partial.message),
        id,
        partial: { state: stateOf(partial), status: partial.status },
      });
    }
    return all;
  }
}
