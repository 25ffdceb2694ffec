// Shows notifications, and keeps a copy of the page, so that it opens without a network.
import { openChat } from "@carillon/client";
import { handleNotifications } from "@carillon/client/push/worker";
import { fetchToken } from "./src/token.ts";

const CACHE = "carillon-web-chat";
/** After this time without an answer, the copy is shown. */
const NETWORK_WAIT_MS_MAX = 3000;
const PAGE = new URL(".", location.href).href;

/** Returns the present page, and stores it. Returns the copy if the node does not answer. */
async function loadPage() {
  const cache = await caches.open(CACHE);
  const copy = await cache.match(PAGE);
  try {
    const response = await fetch(PAGE, { signal: copy && AbortSignal.timeout(NETWORK_WAIT_MS_MAX) });
    if (response.ok) await cache.put(PAGE, response.clone());
    // A proxy answers with 502 or 503 for a node that is down.
    return response.status >= 500 && copy ? copy : response;
  } catch (error) {
    if (copy) return copy;
    throw error;
  }
}

self.addEventListener("install", event => event.waitUntil(loadPage().then(() => self.skipWaiting())));

handleNotifications({
  icon: "icon.png",
  url({ user_id, conversation_id: conversation, seq }) {
    const route = new URLSearchParams({ ...(conversation && { conversation }), ...(seq && { seq }) });
    return user_id ? `.?${new URLSearchParams({ as: user_id })}#${route}` : ".?last";
  },
  openChat() {
    const { user, tokenUrl } = Object.fromEntries(new URLSearchParams(location.search));
    const token = tokenUrl ? () => fetchToken(tokenUrl, user) : undefined;
    return openChat({ endpoints: [PAGE], user, token });
  },
});

self.addEventListener("fetch", event => {
  const { origin, pathname } = new URL(event.request.url);
  if (event.request.mode === "navigate" && origin + pathname === PAGE) event.respondWith(loadPage());
});
