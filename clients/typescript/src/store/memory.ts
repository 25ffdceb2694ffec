import { serial } from "../tasks.ts";
import type { KeyRange, Store } from "./store.ts";

/** Values are JSON text, so that each reader gets its own copy, as from the other stores. */
type Entry = [key: string, value: string | Uint8Array];

/** A store that lasts as long as this object: for shared computers, and for tests. */
export function memoryStore(): Store {
  // Transactions run one at a time, so none sees the writes of an unfinished one. The mode does not matter.
  const inTurn = serial();
  /** Sorted by key. */
  const entries: Entry[] = [];

  /** The number of entries whose key is less than `key`. */
  function rank(key: string) {
    let [low, high] = [0, entries.length];
    while (low < high) {
      const middle = (low + high) >> 1;
      if (entries[middle]![0] < key) low = middle + 1;
      else high = middle;
    }
    return low;
  }
  /** The start and the exclusive end of a range in `entries`. `to + "\0"` is the first key after `to`. */
  const indexes = ([from, to]: KeyRange) => [rank(from), Math.max(rank(from), rank(to + "\0"))] as const;

  async function scan<Value>(range: KeyRange, limit: number, reverse = false): Promise<Value[]> {
    const [start, end] = indexes(range);
    const count = Math.max(0, Math.min(limit, end - start));
    const found = reverse ? entries.slice(end - count, end).reverse() : entries.slice(start, start + count);
    return found.map(([, value]) => (typeof value === "string" ? JSON.parse(value) : value));
  }

  return {
    transaction: (_mode, work) =>
      inTurn(async () => {
        // Writes change the entries at once. If the work throws, these steps restore them in reverse order.
        const undo: (() => void)[] = [];
        function replace(range: KeyRange, ...added: Entry[]) {
          const [start, end] = indexes(range);
          const removed = entries.splice(start, end - start, ...added);
          undo.push(() => {
            // Cut off the tail, and append it with `removed` instead of `added`. A spread of many arguments
            // into `splice` could overflow the stack.
            for (const entry of [...removed, ...entries.splice(start).slice(added.length)])
              entries.push(entry);
          });
        }

        try {
          return await work({
            scan,
            get: async <Value>(key: string) => (await scan<Value>([key, key], 1))[0],
            put: (key, value) =>
              replace([key, key], [key, value instanceof Uint8Array ? value : JSON.stringify(value)]),
            delete: range => replace(range),
          });
        } catch (error) {
          for (const step of undo.reverse()) step();
          throw error;
        }
      }),
    erase: () => inTurn(async () => (entries.length = 0)),
    close: () => inTurn(async () => {}),
  };
}
