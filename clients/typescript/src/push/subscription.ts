// The browser's subscription, for pages and for service workers.
//
// A Web Push subscription is bound to the cluster's public key, the VAPID key. Its URL and its own keys form
// the push target, which tells the cluster where to send this device's notifications.
import type { Chat } from "../api.ts";
import { deviceOf } from "../internals.ts";
import { fromBase64, toBase64 } from "./base64.ts";
import { TargetSync, type Target } from "./target.ts";

/** Returns the target of a subscription for the cluster's key. It replaces a subscription for another key. */
export async function subscribe(pushManager: PushManager, vapidKey: string): Promise<Target> {
  let subscription = await pushManager.getSubscription();
  const oldKey = subscription?.options.applicationServerKey;
  if (!subscription || !oldKey || toBase64(oldKey) !== vapidKey) {
    await subscription?.unsubscribe();
    const applicationServerKey = fromBase64(vapidKey);
    subscription = await pushManager.subscribe({ userVisibleOnly: true, applicationServerKey });
  }
  return {
    web_push_url: subscription.endpoint,
    public_key: toBase64(subscription.getKey("p256dh")!),
    auth_secret: toBase64(subscription.getKey("auth")!),
  };
}

/**
 * Subscribes again and sets the target, unless the user has turned notifications off. Closes the chat. A
 * service worker calls it when the browser has changed the subscription.
 */
export async function resubscribe(chat: Chat, pushManager: PushManager) {
  try {
    // With a stream the device would be active, and get no notifications.
    await chat.suspend();
    const device = deviceOf(chat);
    const sync = new TargetSync(device);
    if (!(await sync.wanted())) return;
    const { web_push_public_key: vapidKey } = await device.call("GetServerInfo", {});
    if (!vapidKey) return;
    const target = await subscribe(pushManager, vapidKey);
    // A suspended chat only stores the target, so the call must follow here.
    await sync.set(target);
    await device.call("SetPushTarget", { ...target, device_id: device.id });
  } finally {
    await chat.close();
  }
}
