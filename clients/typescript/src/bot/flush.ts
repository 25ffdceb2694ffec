// Lets a bot or a script wait for its writes before it exits. A write resolves when it is in the outbox, the
// device's queue on disk, and the SDK sends it later. A rejected entry stays there, and a confirmed one goes.
import type { Chat, Unsent } from "../api.ts";
import { CarillonError, closedError } from "../errors.ts";
import { deviceOf } from "../internals.ts";
import { pause } from "../tasks.ts";

const TIMEOUT_MS = 30_000;

/**
 * Waits until the cluster has answered each change in the outbox, and resolves with the rejected ones. After
 * `timeoutMs`, by default 30 s, it fails with `FLUSH_TIMEOUT`, whose message names the cause. It fails at once
 * if the chat is closed. The changes then stay in the outbox.
 */
export async function flush(chat: Chat, timeoutMs = TIMEOUT_MS): Promise<Unsent[]> {
  const device = deviceOf(chat);
  const deadline = Date.now() + timeoutMs;
  // Each signal of the device ends the pause below. The controller is replaced before each read, so a change
  // during the read is not missed.
  let changed = new AbortController();
  const unlisten = device.listen(() => changed.abort());
  try {
    for (; ; changed = new AbortController()) {
      const outbox = await device.read(records => records.outbox());
      const { length } = outbox.filter(entry => !entry.rejection);
      const { state, error } = device.status;
      if (!length) return outbox;
      if (state === "closed") throw error ?? closedError();
      if (Date.now() >= deadline) {
        const message = `the outbox has ${length} unsent changes: ${error?.message ?? `the chat is ${state}`}`;
        throw new CarillonError("deadline_exceeded", message, "FLUSH_TIMEOUT", {}, 0);
      }
      // A timer cannot wait for `Infinity`.
      await pause(Math.min(deadline - Date.now(), TIMEOUT_MS), changed.signal);
    }
  } finally {
    unlisten();
  }
}
