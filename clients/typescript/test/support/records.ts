import { memoryStore } from "../../src/memory.ts";
import { Records } from "../../src/store/records.ts";

const COUNTS = { unreadTotal: 0, epoch: 0, outboxCount: 0, outboxPlace: 0, storedSincePrune: 0 };

/** Returns the function that runs a transaction in a new store of alice. */
export function newStore() {
  const store = memoryStore();
  const device = { user: "alice", device: "phone", ...COUNTS };
  return async <Result>(work: (records: Records) => Promise<Result>) =>
    (await store.transaction("write", transaction => Records.run(transaction, device, work, true)))[0];
}
