// The views of single values.
import type { Context, Signal } from "../context.ts";
import type { Presence, Profile } from "../contract.ts";
import { OUTBOX_SCHEME } from "../core/model.ts";
import { retryMs } from "../errors.ts";
import { batched, isRejection } from "../tasks.ts";
import { LiveView } from "./view.ts";

const MEDIA_SCHEME = "media:";
const MEDIA_BATCH_MAX = 100;
const SIGNED_URLS_MAX = 2_000;
/** A URL is renewed after this part of its life. */
const RENEWAL_FRACTION = 0.8;
/** The default life of a URL. It also applies if this device's clock makes the life longer, or negative. */
const URL_LIFE_MS_MAX = 15 * 60_000;

/** A value that is known without the store, so it is current also without a subscriber. */
export class KnownView<Value> extends LiveView<Value> {
  constructor(context: Context, get: () => Value) {
    super(context, get());
    this.getSnapshot = get;
  }

  protected onSignal = (signal: Signal) => signal.type === "statusChanged" || signal.type === "watch";
  protected compute = async () => this.getSnapshot();
}

export class ProfileView extends LiveView<Profile | undefined> {
  readonly #userId: string;

  constructor(context: Context, userId: string) {
    super(context, undefined);
    this.#userId = userId;
  }

  protected override onOpen() {
    this.context.fetchProfile(this.#userId);
  }

  protected onSignal(signal: Signal) {
    if (signal.type === "statusChanged") this.onOpen();
    return signal.type === "changed" && signal.changes.profiles.has(this.#userId);
  }

  protected compute() {
    return this.context.read(records => records.profile(this.#userId));
  }
}

export class PresenceView extends LiveView<Presence | undefined> {
  readonly #userId: string;
  #presence: Presence | undefined;

  constructor(context: Context, userId: string) {
    super(context, undefined);
    this.#userId = userId;
  }

  protected override onOpen() {
    this.#presence = undefined;
    return this.context.watch("users", this.#userId);
  }

  protected onSignal(signal: Signal) {
    if (signal.type === "presence" && signal.presence.user_id === this.#userId)
      this.#presence = signal.presence;
    else if (signal.type === "statusChanged" && this.context.status.state !== "online")
      this.#presence = undefined;
    else return false;
    return true;
  }

  protected compute = async () => this.#presence;
}

/** The signed URLs of a chat. A cached one keeps the browser's cache of the file useful. */
export class SignedUrls {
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
    this.#cache.delete(address);
    if (this.#cache.set(address, signed).size > SIGNED_URLS_MAX)
      this.#cache.delete(this.#cache.keys().next().value!);
    return signed;
  }
}

export class MediaUrlView extends LiveView<string | undefined> {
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

  protected onSignal = (signal: Signal) => signal.type === "statusChanged";

  protected async compute(previous: string | undefined) {
    const address = this.#address;
    if (address.startsWith(OUTBOX_SCHEME)) {
      const id = address.slice(OUTBOX_SCHEME.length);
      const bytes = !this.#objectUrl && (await this.context.read(records => records.file(id)));
      if (bytes && this.isOpen) this.#objectUrl = URL.createObjectURL(new Blob([bytes]));
      return this.#objectUrl;
    }
    // One malformed address would fail the call for all others.
    if (!/^media:[0-9a-f]{32}$/.test(address)) return previous;
    try {
      const isOnline = this.context.status.state === "online";
      const signed = this.#urls.cached(address) ?? (isOnline ? await this.#urls.fetch(address) : undefined);
      this.#failed = 0;
      this.refreshAt([signed?.renewAtMs], 0);
      return signed?.url ?? previous;
    } catch (error) {
      if (isRejection(error)) throw error;
      this.refreshAt([Date.now() + retryMs(++this.#failed)], 0);
      return previous;
    }
  }
}
