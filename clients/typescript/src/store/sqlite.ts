// A `Store` on any SQLite driver. One table has all records: bytes as a blob, and other values as JSON text.
// The column `value` has no type, so SQLite keeps the two apart. Both ends of a `KeyRange` are included.
//
// Transactions share one connection, so they run one after the other. A `write` survives the end of the
// process, and a `durable` one also a power failure.
import { serial } from "../tasks.ts";
import type { KeyRange, Store, Transaction } from "./store.ts";

export type SqliteValue = string | number | Uint8Array;

/** One connection to a SQLite database, which only the store uses. Its functions may be asynchronous. */
export interface SqliteDriver {
  /** Runs one statement with `?` parameters, and returns its rows as objects. */
  query(sql: string, parameters: SqliteValue[]): unknown[] | Promise<unknown[]>;
  close(): void | Promise<void>;
}

/** A store in a SQLite database. Only one chat may use the database at a time. */
export function sqliteDriverStore(driver: SqliteDriver): Store {
  const inTurn = serial();
  const query = async (sql: string, ...parameters: SqliteValue[]) => driver.query(sql, parameters);
  let isReady = false;

  async function prepare() {
    await query("PRAGMA journal_mode = WAL");
    await query("CREATE TABLE IF NOT EXISTS records (key TEXT PRIMARY KEY, value NOT NULL)");
    isReady = true;
  }

  /** Returns the transaction, and a function that awaits its statements. A failed one fails the later ones. */
  function begin(): [Transaction, () => Promise<unknown>] {
    let last: Promise<unknown[]> = Promise.resolve([]);
    function next(sql: string, ...parameters: SqliteValue[]) {
      last = last.then(() => driver.query(sql, parameters));
      // `put` and `delete` are not awaited. Their errors surface before the commit, through `last`.
      last.catch(() => {});
      return last as Promise<{ value: string | Uint8Array }[]>;
    }

    async function scan<Value>(range: KeyRange, limit: number, reverse = false): Promise<Value[]> {
      const sql = `SELECT value FROM records WHERE key BETWEEN ? AND ? ORDER BY key ${reverse ? "DESC" : ""} LIMIT ?`;
      // SQLite takes a negative limit as no limit.
      const rows = await next(sql, ...range, Math.max(0, limit));
      return rows.map(({ value }) => (typeof value === "string" ? JSON.parse(value) : value));
    }

    const transaction: Transaction = {
      scan,
      get: async <Value>(key: string) => (await scan<Value>([key, key], 1))[0],
      put(key, value) {
        next(
          "REPLACE INTO records VALUES (?, ?)",
          key,
          value instanceof Uint8Array ? value : JSON.stringify(value),
        );
      },
      delete: range => void next("DELETE FROM records WHERE key BETWEEN ? AND ?", ...range),
    };
    return [transaction, () => last];
  }

  return {
    transaction: (mode, work) =>
      inTurn(async () => {
        if (!isReady) await prepare();
        // In WAL mode only FULL survives a power failure. SQLite allows the change only outside a
        // transaction.
        if (mode !== "read") await query(`PRAGMA synchronous = ${mode === "durable" ? "FULL" : "NORMAL"}`);
        await query(mode === "read" ? "BEGIN" : "BEGIN IMMEDIATE");

        const [transaction, statements] = begin();
        try {
          const result = await work(transaction);
          await statements();
          await query("COMMIT");
          return result;
        } catch (error) {
          // A queued statement must not run after the rollback.
          await statements().catch(() => {});
          // After some errors SQLite has rolled back already.
          await query("ROLLBACK").catch(() => {});
          throw error;
        }
      }),
    erase: () =>
      inTurn(async () => {
        await query("DROP TABLE IF EXISTS records");
        isReady = false;
        // Free pages and the log would keep the messages.
        await query("VACUUM");
        await query("PRAGMA wal_checkpoint(TRUNCATE)");
      }),
    close: () => inTurn(async () => driver.close()),
  };
}
