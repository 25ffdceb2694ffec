// Shows notifications, and keeps a copy of the app, so that it opens without a network.
import { openChat } from "@carillon/client";
import { handleNotifications } from "@carillon/client/push/worker";
import { endpoints } from "./src/endpoints.ts";
import { notificationTexts } from "./src/notification-texts.ts";
import { fetchToken } from "./src/token.ts";

const CACHE = "carillon-web-chat";
/** After this time without an answer, the copy is shown. */
const NETWORK_WAIT_MS_MAX = 3000;
const PAGE = new URL(".", location.href).href;
/** The app's code and styles. The build defines `CHUNKS`. Each name has a hash of the content, so a copy is never stale. */
const FILES = CHUNKS.map(name => PAGE + name);
/** The workers for notifications have scopes of their own, and serve no page. */
const SERVES_PAGE = self.registration.scope === PAGE;

/** Returns the present page, or the copy if the node does not answer. */
async function loadPage() {
  const copy = await caches.match(PAGE, { cacheName: CACHE });
  try {
    const response = await fetch(PAGE, { signal: copy && AbortSignal.timeout(NETWORK_WAIT_MS_MAX) });
    // A proxy answers with 502 or 503 for a node that is down.
    return response.status >= 500 && copy ? copy : response;
  } catch (error) {
    if (copy) return copy;
    throw error;
  }
}

/** Stores the page together with its chunks, or nothing. Then deletes the chunks of earlier builds. */
async function storeApp() {
  const cache = await caches.open(CACHE);
  await cache.addAll([PAGE, ...FILES]);
  const old = (await cache.keys()).filter(({ url }) => url !== PAGE && !FILES.includes(url));
  await Promise.all(old.map(request => cache.delete(request)));
}

self.addEventListener("install", event =>
  event.waitUntil(Promise.resolve(SERVES_PAGE && storeApp()).then(() => self.skipWaiting())),
);
// The page that has installed the worker needs its chunks without a network, too.
self.addEventListener("activate", event => event.waitUntil(self.clients.claim()));

handleNotifications({
  icon: "icon.png",
  texts: notificationTexts,
  url({ user_id, conversation_id: conversation, seq }) {
    const route = new URLSearchParams({ ...(conversation && { conversation }), ...(seq && { seq }) });
    return user_id ? `.?${new URLSearchParams({ as: user_id })}#${route}` : ".?last";
  },
  openChat() {
    const { user, tokenUrl } = Object.fromEntries(new URLSearchParams(location.search));
    const token = tokenUrl ? () => fetchToken(tokenUrl, user) : undefined;
    return openChat({ endpoints: endpoints(tokenUrl), preferFirst: true, user, token });
  },
});

self.addEventListener("fetch", event => {
  const { origin, pathname } = new URL(event.request.url);
  if (event.request.mode === "navigate" && origin + pathname === PAGE) event.respondWith(loadPage());
  else if (FILES.includes(event.request.url)) {
    event.respondWith(caches.match(event.request).then(copy => copy ?? fetch(event.request)));
  }
});
