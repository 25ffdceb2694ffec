// Keeps a copy of the page, so that it opens without a network. The SDK's store has the messages.

const CACHE = "carillon-web-chat";
/** After this time without an answer, the copy is shown. */
const NETWORK_WAIT_MS_MAX = 3000;
const PAGE = self.registration.scope;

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

self.addEventListener("fetch", event => {
  const { origin, pathname } = new URL(event.request.url);
  if (event.request.mode === "navigate" && origin + pathname === PAGE) event.respondWith(loadPage());
});
