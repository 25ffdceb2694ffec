// What only Node.js has. Import all else from @carillon/client.
import { DatabaseSync, type StatementSync } from "node:sqlite";
import { sqliteDriverStore } from "./store/sqlite.ts";
import type { Store } from "./store/store.ts";

/** A store in a SQLite file, which is created if it is missing. Only one chat may use it at a time. */
export function sqliteStore(path: string): Store {
  const database = new DatabaseSync(path);
  const statements = new Map<string, StatementSync>();
  return sqliteDriverStore({
    query(sql, parameters) {
      if (!statements.has(sql)) statements.set(sql, database.prepare(sql));
      return statements.get(sql)!.all(...parameters);
    },
    close: () => database.close(),
  });
}
