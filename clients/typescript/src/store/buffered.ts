import type { KeyRange, Transaction } from "./store.ts";

export interface BufferedTransaction extends Transaction {
  flush(): void;
  /** Says that the store lacks a key, so that deleting it again needs no request. */
  noteAbsent(key: string): void;
}

/**
 * Wraps a transaction for many changes of the same keys: it reads each key once, and writes its last value at
 * `flush`. Readers share the values, so a reader that changes one must put it.
 */
export function buffered(inner: Transaction): BufferedTransaction {
  const known = new Map<string, unknown>();
  const unwritten = new Set<string>();
  const absent = new Set<string>();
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
      flush(range);
      return inner.scan(range, limit, reverse);
    },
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
