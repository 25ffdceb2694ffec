// A write-back cache for one transaction. A batch of stream events changes the same few keys many times, and
// each request to IndexedDB is slow. `Records.batch` uses it.
import type { KeyRange, Transaction } from "./store.ts";

export interface BufferedTransaction extends Transaction {
  /** Writes the buffered values. Call it before the transaction ends, or they are lost. */
  flush(): void;
  /** Says that the store lacks a key, so that deleting it again needs no request. */
  noteAbsent(key: string): void;
}

/**
 * Wraps a transaction for many changes of the same keys: it reads each key once, and writes its last value at
 * `flush`. Readers share the values, so a reader that changes one must put it.
 */
export function buffered(inner: Transaction): BufferedTransaction {
  /** By key: the last value that was put, the promise of a read, or `undefined` after a deletion. */
  const known = new Map<string, unknown>();
  const unwritten = new Set<string>();
  /** The keys that `inner` is known to lack, although `known` may have a value for them. */
  const absent = new Set<string>();
  // The default covers all keys: each begins with a letter, which sorts before "~".
  function flush([from, to]: KeyRange = ["", "~"]) {
    for (const key of unwritten) {
      if (key < from || key > to) continue;
      inner.put(key, known.get(key));
      absent.delete(key);
      unwritten.delete(key);
    }
  }
  return {
    flush,
    noteAbsent: key => void absent.add(key),
    async get<Value>(key: string) {
      if (!known.has(key)) known.set(key, inner.get(key));
      return known.get(key) as Value | undefined;
    },
    put(key, value) {
      known.set(key, value);
      unwritten.add(key);
    },
    scan(range, limit, reverse) {
      // Only `inner` can scan, so it first needs the buffered values of the range.
      flush(range);
      return inner.scan(range, limit, reverse);
    },
    // A deletion goes to `inner` at once, because its range may have keys that were never read here.
    delete([from, to]) {
      for (const key of from === to ? [from] : known.keys()) {
        if (key < from || key > to) continue;
        known.set(key, undefined);
        unwritten.delete(key);
      }
      if (from !== to || !absent.has(from)) inner.delete([from, to]);
    },
  };
}
