// Saves an open timeline from reading its whole window of messages from the store for each snapshot.
//
// Any tab may write messages. So a conversation's stored `History` counts all writes in `writes`, and lists
// the `seq` ranges of the last ones in `written`. If the count has grown by 2, the last 2 ranges are stale.
import type { History, StoredMessage } from "../core/model.ts";
import { addSpan, spanAt, type Span } from "../core/spans.ts";
import type { Records } from "./records.ts";

/** An empty range. */
const NOTHING: Span = [0, -1];

/** The messages that a timeline has read last. It reads again only those that a tab has written since. */
export class MessageCache {
  readonly #id: string;
  /** The device's epoch at the last update. It grows when all stored messages become outdated. */
  #epoch: number | undefined;
  /** `History.writes` at the last update. */
  #writes = 0;
  /** `#messages` are all stored messages of this range, oldest first. */
  #range = NOTHING;
  #messages: StoredMessage[] = [];
  /** The result of the last `pick`. `undefined`: the store lacks the message. */
  #picked = new Map<number, StoredMessage | undefined>();

  constructor(id: string) {
    this.#id = id;
  }

  /**
   * Reads the ranges again that the history lists as written since the last call. Call it first in each
   * transaction. The signal `changed` cannot replace it, because a signal may come after the next read.
   */
  async update(records: Records, { writes = 0, written = [] }: History) {
    // The ranges at the start of `written` that were handled before. Negative: the list has dropped new ones.
    const seen = written.length - (writes - this.#writes);
    if (seen < 0 || records.device.epoch !== this.#epoch) {
      [this.#range, this.#messages] = [NOTHING, []];
      this.#picked.clear();
    } else {
      const changed = written.slice(seen).reduce<readonly Span[]>((all, span) => addSpan(all, ...span), []);
      const [first, last] = this.#range;
      const read = await Promise.all(
        changed.map(([from, to]) => records.messages(this.#id, Math.max(from, first), Math.min(to, last))),
      );
      const kept = this.#messages.filter(({ seq }) => !spanAt(changed, seq));
      this.#messages = kept.concat(...read).sort((one, other) => one.seq - other.seq);
      for (const seq of this.#picked.keys()) if (spanAt(changed, seq)) this.#picked.delete(seq);
    }
    [this.#epoch, this.#writes] = [records.device.epoch, writes];
  }

  /** The last `limit` messages from `from` through `to`, oldest first. */
  async last(records: Records, from: number, to: number, limit: number) {
    const [first, last] = this.#range;
    // Read only the parts on both sides of the cached range.
    const [before, after] = await Promise.all([
      records.messages(this.#id, from, Math.min(to, first - 1), limit, true),
      records.messages(this.#id, Math.max(from, last + 1), to, limit, true),
    ]);
    // The cache holds every stored message of its range, so the three parts join without a gap.
    const kept = this.#messages.filter(({ seq }) => from <= seq && seq <= to);
    const messages = (this.#messages = [...before.reverse(), ...kept, ...after.reverse()].slice(-limit));
    // If the limit has cut the result, the cache is complete only from its first message on.
    this.#range = from > to ? NOTHING : [messages.length < limit ? from : messages[0]!.seq, to];
    return messages;
  }

  /** Single messages, such as those to which the window's messages reply. */
  async pick(records: Records, seqs: number[]) {
    return (this.#picked = await readMissing(this.#picked, seqs, seq => records.message(this.#id, seq)));
  }
}

/** The values of `keys`. It reads only those that `known` lacks. */
export async function readMissing<Key, Value>(
  known: Map<Key, Value>,
  keys: Key[],
  read: (key: Key) => Promise<Value>,
) {
  const values = await Promise.all(keys.map(key => (known.has(key) ? known.get(key) : read(key))));
  return new Map(keys.map((key, index) => [key, values[index] as Value]));
}
