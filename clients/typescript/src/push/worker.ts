// Shows notifications in a service worker. It opens no chat and no store.
import type { Notification as Payload } from "../contract.ts";
import { serial } from "../tasks.ts";
import { payloadOf, type Click } from "./click.ts";
import { describeNotification, ENGLISH, tagOf, type NotificationTexts } from "./texts.ts";

export { ENGLISH, type NotificationTexts } from "./texts.ts";

/** Firefox lets a worker focus or open a window only for one second after the click. */
const ANSWER_MS_MAX = 400;

export interface WorkerOptions {
  /** The address of the page that shows a notification's message. It may be relative to the worker's. */
  url(notification: Payload): string;
  /** Replacements for the English texts, or a function that returns them for each notification. */
  texts?: Partial<NotificationTexts> | (() => Promise<Partial<NotificationTexts>>);
  /** The URL of the notifications' picture. */
  icon?: string;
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

function read(event: WorkerEvent): Payload {
  try {
    return event.data?.json() ?? {};
  } catch {
    return {};
  }
}

/** Shows each push, and opens its message after a click. Call it once, at the top level of the service worker. */
export function handleNotifications(options: WorkerOptions) {
  const inTurn = serial();
  /** The time of the newest payload that has set the badge. */
  let badgeAtMs = 0;

  async function show(received: Payload) {
    const { registration } = worker;
    const all = (await registration.getNotifications().catch(() => [])).flatMap(one => payloadOf(one) ?? []);
    const tag = tagOf(received);
    const shown = all.findLast(one => tagOf(one) === tag);
    // Browsers punish a push that shows nothing, so an outdated one shows the newer notification again.
    const isOutdated = shown && timeOf(received) <= timeOf(shown);
    const payload = isOutdated ? shown : received;
    // The node has repeated the message, or it replaces a deleted one.
    const isRepeated = isOutdated || Boolean(received.seq && received.seq <= (shown?.seq ?? 0));
    const silent = isRepeated || Boolean(payload.quiet);
    const { texts } = options;
    const chosen = typeof texts === "function" ? await texts().catch(() => undefined) : texts;
    const { title, body } = describeNotification(payload, chosen) ?? {};
    await registration.showNotification(title || (chosen?.newMessage ?? ENGLISH.newMessage), {
      body,
      tag,
      silent,
      icon: options.icon,
      data: { carillon: payload },
      ...{ renotify: !silent, timestamp: payload.created_at_ms },
    });
    // Safari does not replace a notification by its tag.
    for (const older of (await registration.getNotifications({ tag })).slice(0, -1)) older.close();
    if (received.badge === undefined || timeOf(received) < Math.max(badgeAtMs, ...all.map(timeOf))) return;
    badgeAtMs = timeOf(received);
    await navigator.setAppBadge?.(received.badge).catch(() => {});
  }

  async function open(notification: Payload) {
    const url = new URL(options.url(notification), location.href).href;
    const click: Click = { type: "carillon-click", notification, url };
    // The page that had the focus last comes first.
    const pages = await worker.clients.matchAll({ type: "window", includeUncontrolled: true });
    const late = new Promise(resolve => setTimeout(resolve, ANSWER_MS_MAX));
    const answers = pages.map(page => {
      const { port1, port2 } = new MessageChannel();
      page.postMessage(click, [port2]);
      return Promise.race([new Promise(resolve => (port1.onmessage = resolve)), late]);
    });
    for (const [index, page] of pages.entries()) {
      if (!(await answers[index])) continue;
      page.postMessage(click);
      return page.focus();
    }
    return worker.clients.openWindow(url);
  }

  worker.addEventListener("push", event => {
    const payload = read(event);
    event.waitUntil(inTurn(() => show(payload)));
  });
  worker.addEventListener("notificationclick", event => {
    const payload = payloadOf(event.notification);
    if (!payload) return;
    event.notification.close();
    event.waitUntil(open(payload));
  });
}
