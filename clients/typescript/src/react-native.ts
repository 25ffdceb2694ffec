// What only React Native needs. Import all else from @carillon/client. Never run on a phone.
import { sqliteDriverStore, type SqliteValue } from "./store/sqlite.ts";
import type { Store } from "./store/store.ts";

export { sqliteDriverStore, type SqliteDriver, type SqliteValue } from "./store/sqlite.ts";

/** The part of expo-sqlite's `SQLiteDatabase` that the store uses. */
export interface ExpoDatabase {
  getAllAsync(sql: string, parameters: SqliteValue[]): Promise<unknown[]>;
  closeAsync(): Promise<void>;
}

/** A store in a database of expo-sqlite. For another library, use `sqliteDriverStore`. */
export const sqliteStore = (database: ExpoDatabase): Store =>
  sqliteDriverStore({
    query: (sql, parameters) => database.getAllAsync(sql, parameters),
    close: () => database.closeAsync(),
  });
