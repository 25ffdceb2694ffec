// Shows notifications in a service worker. For that it opens no chat and no store.
//
// The browser decrypts each push, and starts the worker also while no page is open. A tag names the subject
// of a notification, usually a conversation, and each tag has one notification. Pushes may come twice or out
// of order, so a cache has the time of the newest one for each tag.
import type { Chat } from "../api.ts";
import type { Notification as Payload } from "../contract.ts";
import { serial } from "../tasks.ts";
import { payloadOf, type Click } from "./click.ts";
import { resubscribe } from "./subscription.ts";
import { describeNotification, ENGLISH, tagOf, type NotificationTexts } from "./texts.ts";
import { cacheNameOf, unlessOutdated } from "./times.ts";

export { ENGLISH, type NotificationTexts } from "./texts.ts";

/**
 * How long a click waits for the answers of the pages. Firefox lets a worker focus or open a window only for
 * one second after the click.
 */
const ANSWER_MS_MAX = 400;
/** The address of the times in their cache. */
const TIMES = "times";

export interface WorkerOptions {
  /** The address of the page that shows a notification's message. It may be relative to the worker's. */
  url(notification: Payload): string;
  /** Replacements for the English texts, or a function that returns them for each notification. */
  texts?: Partial<NotificationTexts> | (() => Promise<Partial<NotificationTexts>>);
  /** The URL of the notifications' picture. */
  icon?: string;
  /**
   * Opens the user's chat, with the store of its pages. The worker then renews the push target when the
   * browser changes the subscription. Without it, notifications stop until the user opens a page.
   */
  openChat?: () => Promise<Chat>;
}

// TypeScript cannot load the types of a worker beside those of a page. These are the parts in use.
interface Page {
  postMessage(click: Click, ports?: MessagePort[]): void;
  focus(): Promise<unknown>;
}
interface WorkerEvent {
  waitUntil(work: Promise<unknown>): void;
  data?: { json(): Payload };
  notification: Notification;
}
interface Worker {
  registration: ServiceWorkerRegistration;
  clients: { matchAll(options: object): Promise<Page[]>; openWindow(url: string): Promise<unknown> };
  addEventListener(type: string, listener: (event: WorkerEvent) => void): void;
}

const worker = globalThis as unknown as Worker;
const timeOf = (payload?: Payload) => payload?.created_at_ms ?? 0;

/** An unreadable push becomes an empty payload, because each push must show something. */
function read(event: WorkerEvent): Payload {
  try {
    return event.data?.json() ?? {};
  } catch {
    return {};
  }
}

// The browser ends an idle worker, and the user dismisses notifications. So a cache keeps the times.
const openCache = async () => caches.open(cacheNameOf(worker.registration));
const loadTimes = async () => (await (await openCache()).match(TIMES))?.text();
const saveTimes = async (text: string) => (await openCache()).put(TIMES, new Response(text));

/** Shows each push, and opens its message after a click. Call it once, at the top level of the service worker. */
export function handleNotifications(options: WorkerOptions) {
  // `show` reads and then writes the cached times, so the pushes must run one at a time.
  const inTurn = serial();

  async function show(received: Payload) {
    const { registration } = worker;
    const all = (await registration.getNotifications().catch(() => [])).flatMap(one => payloadOf(one) ?? []);
    const tag = tagOf(received);
    // `current` is unset if the push is older than the shown notification, or than the cached time.
    const shown = all.findLast(one => tagOf(one) === tag);
    const current =
      timeOf(received) < timeOf(shown) ? undefined : await unlessOutdated(received, loadTimes, saveTimes);
    // Browsers punish a push that shows nothing. So an outdated one shows the newer notification again, or
    // after its dismissal one without a text.
    const { user_id, conversation_id, notification_id, data } = received;
    const payload: Payload = current ?? shown ?? { user_id, conversation_id, notification_id, data };
    const silent = !current || Boolean(current.quiet);

    const { texts } = options;
    const chosen = typeof texts === "function" ? await texts().catch(() => undefined) : texts;
    const { title, body } = describeNotification(payload, chosen) ?? {};
    await registration.showNotification(title || (chosen?.newMessage ?? ENGLISH.newMessage), {
      body,
      tag,
      silent,
      icon: options.icon,
      data: { carillon: payload },
      // TypeScript's types lack these two options, and a spread avoids its check.
      ...{ renotify: !silent, timestamp: payload.created_at_ms },
    });

    // Safari does not replace a notification by its tag.
    for (const older of (await registration.getNotifications({ tag })).slice(0, -1)) older.close();
    if (current?.badge !== undefined) await navigator.setAppBadge?.(current.badge).catch(() => {});
  }

  async function open(notification: Payload) {
    const url = new URL(options.url(notification), location.href).href;
    const click: Click = { type: "carillon-click", notification, url };
    // The page that had the focus last comes first.
    const pages = await worker.clients.matchAll({ type: "window", includeUncontrolled: true });

    // Ask all pages at once whether they show this user's chat. The first one that does gets the click.
    const late = new Promise(resolve => setTimeout(resolve, ANSWER_MS_MAX));
    const answers = pages.map(page => {
      const { port1, port2 } = new MessageChannel();
      page.postMessage(click, [port2]);
      return Promise.race([new Promise(resolve => (port1.onmessage = resolve)), late]);
    });

    for (const [index, page] of pages.entries()) {
      if (!(await answers[index])) continue;
      // With a port, the message was only a question. Without one, the page opens the notification.
      page.postMessage(click);
      return page.focus();
    }
    return worker.clients.openWindow(url);
  }

  worker.addEventListener("push", event => {
    const payload = read(event);
    event.waitUntil(inTurn(() => show(payload)));
  });
  worker.addEventListener("pushsubscriptionchange", event => {
    const renewed = options.openChat?.().then(chat => resubscribe(chat, worker.registration.pushManager));
    if (renewed) event.waitUntil(renewed);
  });
  worker.addEventListener("notificationclick", event => {
    const payload = payloadOf(event.notification);
    if (!payload) return;
    event.notification.close();
    event.waitUntil(open(payload));
  });
}
