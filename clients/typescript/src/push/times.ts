// Providers reorder notifications, and nodes repeat them. The times of the last ones reveal both.
//
// A provider is a push service, such as APNs. The service worker and native apps pass each notification
// through `unlessOutdated` before they show it. A tag names its subject, usually a conversation, and `seq` is
// the message's position there. The badge is one number for all conversations, so it has a time of its own.
import type { Notification } from "../contract.ts";
import { tagOf } from "./texts.ts";

/**
 * The oldest times are dropped beyond this length: the secure storage of a phone may reject more than 2 kB.
 */
const TEXT_LENGTH_MAX = 2_000;
/** The name of the time of the newest badge. All other names are tags. */
const BADGE = "badge";

type Times = Map<string, [atMs: number, seq: number]>;

/** The name of the cache in which a service worker keeps its times. */
export const cacheNameOf = ({ scope }: { scope: string }) => `carillon-push ${scope}`;

/**
 * Records a notification in the stored times. Returns `undefined` if it is older than the last one of its
 * conversation. Otherwise returns it without an outdated `badge`, and `quiet` if it must not ring again.
 */
export async function unlessOutdated(
  received: Notification,
  load: () => Promise<string | null | undefined>,
  save: (text: string) => Promise<unknown>,
): Promise<Notification | undefined> {
  // Without the times the app may show an outdated notification, which is better than none.
  const times: Times = await load()
    .then((text): Times => new Map(JSON.parse(text ?? "[]")))
    .catch(() => new Map());
  const { created_at_ms: atMs = 0, seq = 0 } = received;
  /** Stores the time under `name`, and returns the previous one. Returns `undefined` if that one is newer. */
  const advance = (name: string) => {
    const last = times.get(name) ?? [0, 0];
    if (atMs < last[0]) return undefined;
    // A map keeps the order of insertion.
    times.delete(name);
    times.set(name, [atMs, seq]);
    return last;
  };

  const last = advance(tagOf(received));
  if (!last) return undefined;
  const current = { ...received };
  // The same time means a repetition. A newer time without a newer `seq` replaces a deleted message's text.
  if ((atMs && atMs === last[0]) || (seq && seq <= last[1])) current.quiet = true;
  if (current.badge !== undefined && !advance(BADGE)) delete current.badge;

  const kept = [...times];
  while (JSON.stringify(kept).length > TEXT_LENGTH_MAX) kept.shift();
  // A failed save must not hide the notification either.
  await save(JSON.stringify(kept)).catch(() => {});
  return current;
}
