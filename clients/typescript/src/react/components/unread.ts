// Tells a message how many replies in its thread are unread. Only a user who follows a thread has its row,
// and so a count.
import type { Chat } from "../../api.ts";
import type { Context, Signal } from "../../context.ts";
import { unreadOf, withOutbox } from "../../core/rows.ts";
import { deviceOf } from "../../internals.ts";
import { LiveView } from "../../views/view.ts";
import { useShared } from "../shared.ts";
import { useView } from "../views.ts";

/** Reads one row of the store. A timeline would also load the thread's messages, and watch it. */
class UnreadView extends LiveView<number> {
  readonly #id: string;

  constructor(context: Context, id: string) {
    super(context, 0);
    this.#id = id;
  }

  protected onSignal(signal: Signal) {
    if (signal.type !== "changed") return false;
    const { all, rows, outboxes } = signal.changes;
    return all || rows.has(this.#id) || outboxes.has(this.#id);
  }

  protected compute() {
    return this.context.read(async records => {
      const row = await records.row(this.#id);
      return unreadOf(row && withOutbox(row, await records.outbox(this.#id)));
    });
  }
}

const openUnread = (chat: Chat, id: string) => new UnreadView(deviceOf(chat), id);

export const useUnread = (chat: Chat, id: string) => useView(useShared(chat, "unread", openUnread, [id])!);
