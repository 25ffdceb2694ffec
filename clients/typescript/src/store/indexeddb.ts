// The `Store` of browsers: one IndexedDB table, with the SDK's keys as its keys.
//
// IndexedDB commits a transaction as soon as it has no pending request. So the work of a transaction may
// await only the transaction's own functions.
import type { KeyRange, Store, Transaction } from "./store.ts";

const TABLE = "records";

/** Chromium's error for a full disk has no text, so an application would show nothing. */
const described = (error: DOMException | null) =>
  error && !error.message
    ? new DOMException(`cannot use the browser's storage: ${error.name}`, error.name)
    : error;

const result = <Value>(request: IDBRequest<Value>) =>
  new Promise<Value>((resolve, reject) => {
    request.onsuccess = () => resolve(request.result);
    request.onerror = () => reject(described(request.error));
  });

const bound = (range: KeyRange) => IDBKeyRange.bound(...range);

function wrap(table: IDBObjectStore): Transaction {
  return {
    get: key => result(table.get(key)),
    // Writes are not awaited. A failed one aborts the transaction, which rejects `committed` below.
    put: (key, value) => void table.put(value, key),
    delete: range => void (range[0] <= range[1] && table.delete(bound(range))),
    async scan<Value>(range: KeyRange, limit: number, reverse = false) {
      // IndexedDB throws for an inverted range, and takes a limit of 0 as no limit.
      if (range[0] > range[1] || limit <= 0) return [];
      if (!reverse) return result<Value[]>(table.getAll(bound(range), limit));
      // `getAll` reads only forwards. A cursor's request succeeds again after each `continue`.
      const values: Value[] = [];
      const request = table.openCursor(bound(range), "prev");
      for (let cursor; (cursor = await result(request)) && values.push(cursor.value) < limit;)
        cursor.continue();
      return values;
    },
  };
}

/** A store in the browser's IndexedDB. */
export function indexedDbStore(name: string): Store {
  /** Unset: the next transaction opens the database. Rejected: it must stay closed. */
  let database: Promise<IDBDatabase> | undefined;
  async function open() {
    const request = indexedDB.open(name, 1);
    request.onupgradeneeded = () => request.result.createObjectStore(TABLE);
    const opened = await result(request).catch(error => {
      database = undefined;
      throw error;
    });
    // Browsers close the databases of background pages, for example Safari under memory pressure.
    opened.onclose = () => (database = undefined);
    // Another tab erases the store, and waits for this one. To open it again would store the messages again.
    opened.onversionchange = () => {
      opened.close();
      database = Promise.reject(new Error(`another tab has deleted the store ${name}: close this chat`));
      database.catch(() => {});
    };
    return opened;
  }
  return {
    sharedName: name,
    async transaction(mode, work) {
      const transaction = (await (database ??= open())).transaction(
        TABLE,
        mode === "read" ? "readonly" : "readwrite",
        // Only "strict" waits for the disk, and so survives a power failure.
        { durability: mode === "durable" ? "strict" : "relaxed" },
      );
      const committed = new Promise((resolve, reject) => {
        transaction.oncomplete = resolve;
        transaction.onabort = () => reject(described(transaction.error));
      });
      const working = work(wrap(transaction.objectStore(TABLE)));
      // Failed work must change nothing. `abort` throws if the transaction has ended already.
      working.catch(() => transaction.abort()).catch(() => {});
      return (await Promise.all([working, committed]))[0];
    },
    // The deletion also runs `onversionchange` of this tab, which closes its database.
    erase: () => result(indexedDB.deleteDatabase(name)),
    async close() {
      (await database?.catch(() => undefined))?.close();
    },
  };
}
