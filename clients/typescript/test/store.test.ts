import { DatabaseSync } from "node:sqlite";
import { setImmediate } from "node:timers/promises";
import { expect, test } from "vitest";
import { memoryStore } from "../src/memory.ts";
import { sqliteStore } from "../src/node.ts";
import * as reactNative from "../src/react-native.ts";
import { EXERCISED, exerciseStore } from "./support/store-promises.ts";

/** A database with the asynchronous functions of expo-sqlite. */
function asynchronousDatabase(): reactNative.ExpoDatabase {
  const database = new DatabaseSync(":memory:");
  return {
    getAllAsync: (sql, parameters) => setImmediate().then(() => database.prepare(sql).all(...parameters)),
    closeAsync: async () => database.close(),
  };
}

test.each([
  ["memory", memoryStore],
  ["node:sqlite", () => sqliteStore(":memory:")],
  ["an asynchronous SQLite driver", () => reactNative.sqliteStore(asynchronousDatabase())],
])("%s sorts keys, isolates transactions and rolls back", async (_name, open) => {
  expect(await exerciseStore(open())).toEqual(EXERCISED);
});
