// Signs a user out, so that the next user of the device sees nothing of them. Erasing the local data is what
// protects them, so it does not depend on the cluster's answer.
import type { Chat } from "../api.ts";
import type { PlainStatus } from "../context.ts";
import type { Device } from "../device.ts";
import { closedError } from "../errors.ts";
import { deviceOf } from "../internals.ts";
import { pause } from "../tasks.ts";

/** How long the cluster may take to delete the device. */
const TIMEOUT_MS = 3_000;

/** What each device has outside of its store. */
const erasers = new WeakMap<Device, (() => Promise<unknown>)[]>();

/** Registers what `signOut` must erase besides the store, such as a push key or a browser's subscription. */
export function onSignOut(device: Device, erase: () => Promise<unknown>) {
  erasers.set(device, [...(erasers.get(device) ?? []), erase]);
}

/**
 * Closes the chat in all tabs, and deletes the device with its push target, its key and its store, also the
 * unsent changes. Call it instead of `close`. It works without a network: the device can then no longer
 * decrypt its notifications. Resolves with whether the cluster has confirmed the deletion within 3 s.
 */
export async function signOut(chat: Chat): Promise<boolean> {
  const device = deviceOf(chat);
  if (device.closing) throw closedError();

  // This status closes the stream in all tabs. It comes first, or a stream could register the device again.
  const error = ["canceled", "the user has signed out", "SIGNED_OUT", {}] satisfies PlainStatus["error"];
  device.post({ type: "status", status: { state: "closed", features: [], error } });
  const isDeleted = device.call("DeleteDevice", { device_id: device.id }).then(Boolean, () => false);
  const late = new AbortController();
  const answer = Promise.race([isDeleted, pause(TIMEOUT_MS, late.signal)]);

  // The local data goes at once, because the user may not wait. A failure of one part stops no other.
  const erased = [device.store.erase(), ...(erasers.get(device) ?? []).map(erase => erase())];
  const settled = Promise.allSettled([...erased, answer]);
  // The connection for calls must stay open until `DeleteDevice` has its answer. No unsent changes remain.
  await device.closeAfter(settled.then(() => []));
  late.abort();

  const results = await settled;
  for (const result of results) if (result.status === "rejected") throw result.reason;
  return Boolean(await answer);
}
