import type { History, StoredMessage } from "../core/model.ts";
import { addSpan, spanAt, type Span } from "../core/spans.ts";
import type { Records } from "./records.ts";

const NOTHING: Span = [0, -1];

/** The messages that a timeline has read last. It reads again only those that a tab has written since. */
export class MessageCache {
  readonly #id: string;
  #epoch: number | undefined;
  #writes = 0;
  /** `#messages` are all stored messages of this range, oldest first. */
  #range = NOTHING;
  #messages: StoredMessage[] = [];
  #picked = new Map<number, StoredMessage | undefined>();

  constructor(id: string) {
    this.#id = id;
  }

  /**
   * Reads the ranges again that the history lists as written since the last call. Call it first in each
   * transaction. The signal `changed` cannot replace it, because a signal may come after the next read.
   */
  async update(records: Records, { writes = 0, written = [] }: History) {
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
    const [before, after] = await Promise.all([
      records.messages(this.#id, from, Math.min(to, first - 1), limit, true),
      records.messages(this.#id, Math.max(from, last + 1), to, limit, true),
    ]);
    const kept = this.#messages.filter(({ seq }) => from <= seq && seq <= to);
    const messages = (this.#messages = [...before.reverse(), ...kept, ...after.reverse()].slice(-limit));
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
