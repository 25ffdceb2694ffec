// Reads a public group before the user joins it.
//
// A preview is an ordinary timeline on a store of its own, in memory. So its messages never reach the device's
// store, the list or the unread counts.
import type { Chat, Timeline } from "../api.ts";
import type { Context, Signal } from "../context.ts";
import { newDeviceRecord } from "../device.ts";
import { CarillonError } from "../errors.ts";
import { deviceOf } from "../internals.ts";
import { memoryStore } from "../store/memory.ts";
import { Records } from "../store/records.ts";
import { TimelineView } from "../views/timeline.ts";

/**
 * The messages of a group that has `allow_preview`, or of one of its threads, for a user who has not joined.
 * It needs a network, and is not live. Its functions that write fail with `NOT_ALLOWED`.
 */
export function openPreview(chat: Chat, id: string, { around }: { around?: number } = {}): Timeline {
  return new TimelineView(previewContext(deviceOf(chat)), id, around);
}

function previewContext(device: Context): Context {
  const { user, limits, listedIds, report } = device;
  const store = memoryStore();
  const record = newDeviceRecord(user);
  const run = <Result>(work: (records: Records) => Promise<Result>, isWriting: boolean) =>
    store.transaction("write", transaction => Records.run(transaction, record, work, isWriting));
  /** The listener of the one timeline that has this context. */
  let onSignal: ((signal: Signal) => void) | undefined;

  return {
    ...{ user, limits, listedIds, report },
    get status() {
      return device.status;
    },
    // A timeline without a row calls only `ListMessages`.
    call: (method, request, ...rest) => device.call(method, { ...request, preview: true }, ...rest),
    read: async work => (await run(work, false))[0],
    async write(work) {
      const [result, changes] = await run(work, true);
      onSignal?.({ type: "changed", changes });
      return result;
    },
    async inOrder(id) {
      throw new CarillonError("permission_denied", `cannot write to ${id}: join it first`, "NOT_ALLOWED");
    },
    listen(listener) {
      onSignal = listener;
      const unlisten = device.listen(signal => signal.type === "statusChanged" && listener(signal));
      return () => ((onSignal = undefined), unlisten());
    },
    post() {},
    watch: () => () => {},
    // Each page has the profiles of its senders.
    async fetchProfile() {},
  };
}
