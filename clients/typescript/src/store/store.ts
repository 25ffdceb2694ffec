// The key-value interface on which the SDK keeps its data. IndexedDB, SQLite and memory implement it, and
// records.ts defines the keys.
/** The keys from `from` through `to`. */
export type KeyRange = readonly [from: string, to: string];

/** A transaction's work may await only the transaction's own functions: IndexedDB commits otherwise. */
export interface Transaction {
  get<Value>(key: string): Promise<Value | undefined>;
  /** The first `limit` values of the range in the order of their keys, or with `reverse` the last ones. */
  scan<Value>(range: KeyRange, limit: number, reverse?: boolean): Promise<Value[]>;
  /** Stores JSON data or a `Uint8Array`. Later reads of the transaction see it. */
  put(key: string, value: unknown): void;
  delete(range: KeyRange): void;
}

/** `write` survives the end of the process. `durable` survives a power failure, too. */
export type TransactionMode = "read" | "write" | "durable";

/** The data of one user on one device: values under sorted ASCII keys. */
export interface Store {
  /** Set if other tabs can open the store. Chats with the same name share one connection. */
  readonly sharedName?: string;
  /** Runs `work` in isolation from other transactions. If it throws, nothing changes. */
  transaction<Result>(
    mode: TransactionMode,
    work: (transaction: Transaction) => Promise<Result>,
  ): Promise<Result>;
  /** Closes the store after its running transactions. */
  close(): Promise<void>;
  /** Deletes all data after the running transactions. Only `close` follows. */
  erase(): Promise<unknown>;
}
