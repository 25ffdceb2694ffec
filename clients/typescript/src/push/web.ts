// The page's part of Web Push. The service worker (worker.ts) shows the notifications. Three things must
// agree: the browser's permission, its subscription for the cluster's key, and the push target, which tells
// the cluster where to send. Each can change outside of this page, so each new stream and each focus compares
// them again.
import type { Chat, View } from "../api.ts";
import type { Signal } from "../context.ts";
import type { Notification as Payload } from "../contract.ts";
import { withOutbox } from "../core/rows.ts";
import type { Device } from "../device.ts";
import { CarillonError } from "../errors.ts";
import { threadRoot } from "../ids.ts";
import { deviceOf } from "../internals.ts";
import { serial, type Timer } from "../tasks.ts";
import { LiveView } from "../views/view.ts";
import { payloadOf, type Click } from "./click.ts";
import { onSignOut } from "./sign-out.ts";
import { subscribe } from "./subscription.ts";
import { notConfigured, TargetSync, whenOnline } from "./target.ts";
import { cacheNameOf } from "./times.ts";

/** The shortest time between two looks at the shown notifications and the badge. */
const TIDY_DELAY_MS = 1_000;
/** A browser that cannot reach its push service may never answer. */
const SUBSCRIBE_TIMEOUT_MS = 30_000;
const UNSUBSCRIBE_TIMEOUT_MS = 3_000;

export interface WebPushOptions {
  /** Shows the message of a clicked notification in this page. Default: `location.assign(url)`. */
  onClick?: (notification: Payload, url: string) => void;
}

export interface WebPushSnapshot {
  /**
   * `unavailable`: the browser or the cluster has no Web Push, or that is not known yet. `blocked`: the user has
   * denied the permission, which only the browser's settings can undo.
   */
  readonly state: "unavailable" | "blocked" | "off" | "enabling" | "on";
  /** Why the last attempt to subscribe has failed. */
  readonly error?: Error;
}

/** Whether this browser notifies the user. Neither function throws: the snapshot has the error. */
export interface WebPush extends View<WebPushSnapshot> {
  /** Asks for the permission, subscribes, and sets the push target. Call it in the handler of a click. */
  enable(): Promise<void>;
  /** Unsubscribes, and deletes the push target. It works without a network. */
  disable(): Promise<void>;
}

/** The registration of your service worker, or nothing on a page that has none. */
type Registration = ServiceWorkerRegistration | undefined;

/**
 * The notifications of a chat in a browser. Create it once for each chat, at each start. It renews the
 * subscription, closes the notifications of read messages, opens clicked ones, and lets `signOut` unsubscribe.
 * A registration has one subscription, so users who share a browser at the same time need one scope each.
 */
export function webPush(
  chat: Chat,
  registration: Registration | Promise<Registration>,
  options: WebPushOptions = {},
): WebPush {
  return new WebPushView(deviceOf(chat), registration, options);
}

function within<Value>(ms: number, work: Promise<Value>) {
  let timer: Timer;
  const late = new Promise<never>((_, reject) => {
    timer = setTimeout(() => reject(new Error("it does not respond")), ms);
  });
  return Promise.race([work, late]).finally(() => clearTimeout(timer));
}

/** Only a registration with an active worker can subscribe. */
async function activated(registration: Registration) {
  if (!registration?.pushManager || !globalThis.Notification) return undefined;
  for (let worker; !registration.active;) {
    worker = registration.installing ?? registration.waiting;
    if (!worker) throw new Error("cannot use notifications: the service worker has failed to install");
    await new Promise(resolve => worker!.addEventListener("statechange", resolve, { once: true }));
  }
  return registration;
}

class WebPushView extends LiveView<WebPushSnapshot> implements WebPush {
  readonly #device: Device;
  readonly #registration: Promise<Registration>;
  /** Stores the wanted target, and retries until the cluster has it. `set({})` turns notifications off. */
  readonly #sync: TargetSync;
  readonly #inTurn = serial();
  /** The cluster's key in Base64; empty if it has none. Unset until it has answered. */
  #vapidKey: string | undefined;
  #isEnabling = false;
  #error: Error | undefined;
  #tidyTimer: Timer;
  /**
   * The unread messages when the badge was last checked. It starts high, so that the first check sets the
   * badge.
   */
  #unreadTotal = Infinity;

  constructor(device: Device, registration: Registration | Promise<Registration>, options: WebPushOptions) {
    super(device, { state: "unavailable" });
    this.#device = device;
    this.#sync = new TargetSync(device);
    this.#registration = Promise.resolve(registration)
      .then(activated)
      .catch(error => void (this.#error = error));
    onSignOut(device, () => this.#unsubscribe());
    device.listen(signal => {
      if (signal.type === "changed") this.#tidyTimer ??= setTimeout(() => this.#tidy(), TIDY_DELAY_MS);
    });

    const renew = () => this.#run(() => this.#renew());
    whenOnline(device, () => {
      this.#vapidKey = undefined;
      renew();
    });
    const { signal } = device.ended;
    // The user may have changed the permission, or used another tab.
    addEventListener("focus", renew, { signal });

    const { onClick = (_, url) => location.assign(url) } = options;
    const onMessage = ({ data, ports: [port] }: MessageEvent<Click | undefined>) => {
      if (data?.type !== "carillon-click" || data.notification.user_id !== device.user) return;
      // The worker first asks all pages, with a port, whether they show this user. One of them then gets the
      // click.
      if (port) port.postMessage(true);
      else onClick(data.notification, data.url);
    };
    navigator.serviceWorker?.addEventListener("message", onMessage, { signal });
    navigator.serviceWorker?.startMessages();
  }

  enable = async () => {
    // Safari asks only if nothing was awaited since the click.
    const permission = globalThis.Notification?.requestPermission();
    this.#isEnabling = true;
    this.#error = undefined;
    this.refresh();
    const isGranted = (await permission) === "granted";
    await this.#run(async () => {
      try {
        if (isGranted) await this.#subscribe();
      } finally {
        this.#isEnabling = false;
      }
    });
  };

  disable = () =>
    this.#run(async () => {
      // The browser comes first: without its subscription no push arrives, even if the cluster is
      // unreachable.
      await this.#unsubscribe();
      await this.#sync.set({});
      this.#error = undefined;
    });

  protected onSignal = (signal: Signal) => signal.type === "statusChanged";

  protected async compute(): Promise<WebPushSnapshot> {
    const error = this.#error;
    if (!(await this.#registration) || this.#device.ended.signal.aborted)
      return { state: "unavailable", error };
    if (this.#isEnabling) return { state: "enabling" };
    const { permission } = Notification;
    const isOn = permission === "granted" && !error && (await this.#sync.wanted());
    // Nothing is offered until the cluster has named a key. But a subscription or an error is shown before
    // that.
    if (this.#vapidKey === "" || !(isOn || this.#vapidKey || error)) return { state: "unavailable", error };
    return { state: isOn ? "on" : permission === "denied" ? "blocked" : "off", error };
  }

  /** Runs the changes one at a time. An error goes into the snapshot instead of being thrown. */
  async #run(work: () => Promise<void>) {
    await this.#inTurn(work).catch(error => void (this.#error = error));
    await this.refresh();
  }

  async #fetchVapidKey() {
    return (this.#vapidKey ??= (await this.#device.call("GetServerInfo", {})).web_push_public_key ?? "");
  }

  /** Follows a change of the cluster's key, of the subscription, or of the permission. */
  async #renew() {
    if (!(await this.#registration) || this.#device.status.state !== "online") return;
    try {
      if (!(await this.#fetchVapidKey())) return;
    } catch (error) {
      // The next stream or focus asks again.
      if ((error as CarillonError).isTransient) return;
      throw error;
    }
    // If notifications are off, a deletion may still be unsent. If the permission is gone, the target must
    // go.
    if (!(await this.#sync.wanted())) this.#sync.send();
    else if (Notification.permission === "granted") await this.#subscribe();
    else await this.#sync.set({});
  }

  async #subscribe() {
    const { pushManager } = (await this.#registration) ?? {};
    if (!pushManager)
      throw new CarillonError("unimplemented", "this page has no Web Push: it needs HTTPS", "NOT_SUPPORTED");
    const vapidKey = await this.#fetchVapidKey();
    if (!vapidKey) throw notConfigured("key for Web Push");
    const target = await within(SUBSCRIBE_TIMEOUT_MS, subscribe(pushManager, vapidKey)).catch(error => {
      const message = `cannot subscribe at the browser's push service: ${error.message}; check the network and the browser's settings`;
      throw new CarillonError("unavailable", message, "SUBSCRIPTION_FAILED");
    });
    await this.#sync.set(target);
    this.#error = undefined;
  }

  async #shown() {
    const all = (await (await this.#registration)?.getNotifications()) ?? [];
    return all.filter(one => payloadOf(one)?.user_id === this.#device.user);
  }

  /** The browser deletes the key at once, and tells its push service when it has a network. */
  async #unsubscribe() {
    const unsubscribe = async () => {
      for (const one of await this.#shown()) one.close();
      navigator.clearAppBadge?.().catch(() => {});
      const registration = await this.#registration;
      if (!registration) return;
      globalThis.caches?.delete(cacheNameOf(registration)).catch(() => {});
      await (await registration.pushManager.getSubscription())?.unsubscribe();
    };
    await within(UNSUBSCRIBE_TIMEOUT_MS, unsubscribe()).catch(error => {
      const message = `cannot unsubscribe at the browser's push service: ${error.message}; block notifications in the browser's settings`;
      throw new CarillonError("unavailable", message, "SUBSCRIPTION_FAILED");
    });
  }

  /** Closes the notifications of read messages, and lowers the badge. Web Push has no `CLEAR` that would. */
  async #tidy() {
    const { read, call, report } = this.#device;
    this.#tidyTimer = undefined;
    try {
      if (!(await this.#registration) || !(await this.#sync.wanted())) return;
      for (const one of await this.#shown()) {
        const { conversation_id: id, seq = 0 } = payloadOf(one)!;
        const state = await read(async records => {
          const row = id ? await records.row(id) : undefined;
          return row && withOutbox(row, await records.outbox(id)).state;
        });
        // A mention in a post is no unread message: it marks the post's thread.
        if (state?.marked_unread && threadRoot(id!)) continue;
        // An invitation is never unread, but its notification must stay.
        if (state && !state.invited && (seq ? (state.read_seq ?? 0) >= seq : !state.unread)) one.close();
      }
      const total = await read(async records => records.device.unreadTotal);
      // Notifications raise the badge. So the page asks the cluster only when the unread total has fallen.
      if (total < this.#unreadTotal && navigator.setAppBadge) {
        // Each page has the badge for all conversations, so the smallest one is enough.
        const { badge = 0 } = await call("ListConversations", { page_size: 1 });
        await navigator.setAppBadge(badge).catch(() => {});
      }
      this.#unreadTotal = total;
    } catch (error) {
      // The next change tries again.
      if (!(error as CarillonError).isTransient) report(error);
    }
  }
}
