// The versions of the store's records. SDK 0.4.0 writes version 1.
import type { DeviceRecord, Summary } from "../core/model.ts";
import { withRepliesOf } from "../core/rows.ts";
import { CarillonError } from "../errors.ts";
import type { Transaction } from "./store.ts";

/**
 * Each function leads to the next version. Only append to the list. A new kind of outbox entry needs one too,
 * which may do nothing: an older SDK must reject the store.
 */
export const MIGRATIONS: ((transaction: Transaction, device: DeviceRecord) => Promise<void>)[] = [
  // Version 2: a thread's row in the list has its parent's notification level, and the badge follows it. The
  // range finds any such row. With the list marked incomplete, all rows are read again, and get the level.
  async (transaction, device) => {
    if ((await transaction.scan(["c thread:", "c thread;"], 1)).length) device.isListComplete = undefined;
  },
  // Version 3: the device has the number of unread replies of each parent.
  async (transaction, device) => {
    for (const key of await transaction.scan<string>(["c thread:", "c thread;"], 2 ** 31 - 1))
      device.unreadReplies = withRepliesOf(device.unreadReplies, (await transaction.get<Summary>(key))!);
  },
];

export const newestVersion = () => 1 + MIGRATIONS.length;

/** Fails if a newer SDK has written the store. */
export function checkVersion({ version = 1 }: DeviceRecord) {
  if (version <= newestVersion()) return;
  const message = `the store has version ${version}, but this SDK reads at most ${newestVersion()}; update the app, or reload the page`;
  throw new CarillonError("failed_precondition", message, "STORE_TOO_NEW");
}

/** Brings the records to the newest version. The caller stores `device` in the same transaction. */
export async function migrate(transaction: Transaction, device: DeviceRecord) {
  for (const step of MIGRATIONS.slice((device.version ?? 1) - 1)) await step(transaction, device);
  device.version = newestVersion();
  return device;
}
