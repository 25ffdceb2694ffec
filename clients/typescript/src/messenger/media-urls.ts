// Turns the addresses of files into URLs.
//
// A message names a file by an address, which has one of three forms:
// - `media:…` is an upload. The cluster signs a URL for it, which expires, so the view renews it.
// - `outbox:…` is a file of an unsent message in the local store. It gets an object URL while the view is
//   open.
// - Any other address is a URL already, and stays as it is.
import type { Chat, View } from "../api.ts";
import type { Context, Signal } from "../context.ts";
import { OUTBOX_SCHEME } from "../core/model.ts";
import { retryMs } from "../errors.ts";
import { deviceOf } from "../internals.ts";
import { batched, isRejection } from "../tasks.ts";
import { LiveView } from "../views/view.ts";

const MEDIA_SCHEME = "media:";
/** `GetMediaUrls` accepts no more addresses in one call. */
const MEDIA_BATCH_MAX = 100;
/** Bounds the memory of the cache. An evicted URL costs a call, and perhaps a second download. */
const SIGNED_URLS_MAX = 2_000;
/** A URL is renewed after this part of its life. */
const RENEWAL_FRACTION = 0.8;
/**
 * The default of the cluster's `media.url_ttl`. The device's clock may be wrong, so this life replaces a
 * longer or a negative one. A URL with a longer life is only renewed early.
 */
const URL_LIFE_MS_MAX = 15 * 60_000;

/** The signed URLs of a chat. A cached one keeps the browser's cache of the file useful. */
class SignedUrls {
  readonly #cache = new Map<string, { url: string; renewAtMs: number }>();
  readonly #fetch: (address: string) => Promise<{ url: string; renewAtMs: number }>;

  constructor(context: Context) {
    this.#fetch = batched(MEDIA_BATCH_MAX, async addresses => {
      const { urls = [], expires_at_ms = 0 } = await context.call("GetMediaUrls", { urls: addresses });
      const leftMs = expires_at_ms - Date.now();
      const lifeMs = leftMs > 0 ? Math.min(leftMs, URL_LIFE_MS_MAX) : URL_LIFE_MS_MAX;
      return urls.map(url => ({ url, renewAtMs: Date.now() + lifeMs * RENEWAL_FRACTION }));
    });
  }

  cached(address: string) {
    const signed = this.#cache.get(address);
    return signed && signed.renewAtMs > Date.now() ? signed : undefined;
  }

  async fetch(address: string) {
    const signed = await this.#fetch(address);
    // A map keeps the order of insertion, so the entry that was fetched longest ago is evicted first.
    this.#cache.delete(address);
    if (this.#cache.set(address, signed).size > SIGNED_URLS_MAX)
      this.#cache.delete(this.#cache.keys().next().value!);
    return signed;
  }
}

class MediaUrlView extends LiveView<string | undefined> {
  readonly #address: string;
  readonly #urls: SignedUrls;
  #objectUrl: string | undefined;
  #failed = 0;

  constructor(context: Context, urls: SignedUrls, address: string) {
    const isStored = address.startsWith(MEDIA_SCHEME) || address.startsWith(OUTBOX_SCHEME);
    super(context, isStored ? urls.cached(address)?.url : address || undefined);
    this.#address = address;
    this.#urls = urls;
  }

  protected override onOpen() {
    return () => {
      if (this.#objectUrl) URL.revokeObjectURL(this.#objectUrl);
      this.#objectUrl = undefined;
    };
  }

  // A view that found the device offline computes again when the connection's status changes.
  protected onSignal = (signal: Signal) => signal.type === "statusChanged";

  protected async compute(previous: string | undefined) {
    const address = this.#address;
    if (address.startsWith(OUTBOX_SCHEME)) {
      const id = address.slice(OUTBOX_SCHEME.length);
      const bytes = !this.#objectUrl && (await this.context.read(records => records.file(id)));
      if (bytes && this.isOpen) this.#objectUrl = URL.createObjectURL(new Blob([bytes]));
      return this.#objectUrl;
    }
    // Other addresses keep their first snapshot. A malformed one would fail the call for its whole batch.
    if (!/^media:[0-9a-f]{32}$/.test(address)) return previous;
    try {
      const isOnline = this.context.status.state === "online";
      const signed = this.#urls.cached(address) ?? (isOnline ? await this.#urls.fetch(address) : undefined);
      this.#failed = 0;

      // `refreshAt` ignores times up to its second argument. With 0, a time that has just passed counts, too.
      this.refreshAt([signed?.renewAtMs], 0);
      // Offline, the old URL is better than none: the browser may have the file in its cache.
      return signed?.url ?? previous;
    } catch (error) {
      if (isRejection(error)) throw error;
      this.refreshAt([Date.now() + retryMs(++this.#failed)], 0);
      return previous;
    }
  }
}

const signedUrls = new WeakMap<Context, SignedUrls>();

/**
 * The URL from which to load a `Media.url` or an `avatar_url`. Uploads get a signed URL, which is renewed
 * before it expires; it is unset until the cluster has answered. Files of unsent messages work, too.
 */
export function mediaUrl(chat: Chat, address: string): View<string | undefined> {
  const device = deviceOf(chat);
  if (!signedUrls.has(device)) signedUrls.set(device, new SignedUrls(device));
  return new MediaUrlView(device, signedUrls.get(device)!, address);
}
