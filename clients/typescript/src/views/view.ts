// The base of all views. A view gives the app immutable snapshots, and computes a new one after a signal: a
// notice from any tab that the store or the connection has changed. Equal parts of two snapshots keep their
// identity, so a UI framework such as React renders only what has changed.
import type { View } from "../api.ts";
import type { Context, Signal } from "../context.ts";
import { CarillonError, retryMs } from "../errors.ts";
import { serial, type Timer } from "../tasks.ts";

/** The shortest time between two snapshots: one frame of a screen. */
const FRAME_MS = 16;
/** Timers overflow after 24 days. A longer wait ends after a day, and that refresh sets the next timer. */
const TIMER_MS_MAX = 86_400_000;

/** Whether two values of JSON data are equal. A missing field equals an undefined one. */
export function isEqual(one: any, other: any): boolean {
  if (one === other) return true;
  if (!one || !other || typeof one !== "object" || typeof other !== "object") return false;
  // An error's message is not enumerable, so two errors would look equal below.
  if (one instanceof Error || one.length !== other.length) return false;
  for (const key in one) if (!isEqual(one[key], other[key])) return false;
  for (const key in other) if (!(key in one) && other[key] !== undefined) return false;
  return true;
}

/** `next`, with the objects of `previous` that have the same id and are equal. */
export function reuse<Item extends { id: string }>(previous: readonly Item[], next: Item[]): Item[] {
  const byId = new Map(previous.map(item => [item.id, item]));
  return next.map(item => (isEqual(byId.get(item.id), item) ? byId.get(item.id)! : item));
}

/** `next`, with the fields of `previous` that are equal. */
export function reuseFields<Snapshot extends object>(previous: Snapshot, next: Snapshot): Snapshot {
  for (const key in next) if (isEqual(previous[key], next[key])) next[key] = previous[key];
  return next;
}

/** The life of a view: it opens with its first subscriber, and computes one snapshot at a time. */
export abstract class LiveView<Snapshot> implements View<Snapshot> {
  protected readonly context: Context;
  readonly #initial: Snapshot;
  #snapshot: Snapshot;
  readonly #listeners = new Set<{ listener: (snapshot: Snapshot) => void }>();
  readonly #inTurn = serial();
  #onClose: (() => void)[] = [];
  /** The refresh that has not begun yet. */
  #next: Promise<void> | undefined;
  #publishedAtMs = -Infinity;
  #timer: Timer;
  /** The failed refreshes in a row. Only the first one is reported. */
  #failures = 0;

  constructor(context: Context, initial: Snapshot) {
    this.context = context;
    this.#snapshot = this.#initial = initial;
  }

  /** Computes the next snapshot. */
  protected abstract compute(previous: Snapshot): Promise<Snapshot>;
  /** Returns whether the signal may have changed the view. */
  protected abstract onSignal(signal: Signal): boolean | undefined;
  /** Prepares for opening, after any number of missed signals. May return what to do on closing. */
  protected onOpen(): (() => void) | void {}

  /** The snapshot after a sign-out, which shows nothing of the user. */
  protected emptied() {
    return (typeof this.#initial === "object" ? { ...this.#initial, loading: false } : undefined) as Snapshot;
  }

  get #isSignedOut() {
    return this.context.status.error?.reason === "SIGNED_OUT";
  }

  protected get isOpen() {
    return this.#listeners.size > 0;
  }

  getSnapshot = () => this.#snapshot;

  subscribe = (listener: (snapshot: Snapshot) => void) => {
    // An object of its own lets the same function subscribe twice.
    const subscription = { listener };
    if (this.#listeners.add(subscription).size === 1) {
      const unlisten = this.context.listen(
        signal => (this.onSignal(signal) || this.#isSignedOut) && this.refresh(),
      );
      this.#onClose = [unlisten, this.onOpen() ?? (() => {})];
      this.refresh();
    }
    return () => {
      if (this.#listeners.delete(subscription) && !this.isOpen) this.close();
    };
  };

  close = () => {
    this.#listeners.clear();
    clearTimeout(this.#timer);
    for (const step of this.#onClose.splice(0)) step();
  };

  /** Resolves when a snapshot has all changes from before this call. */
  protected refresh(): Promise<void> {
    return (this.#next ??= this.#inTurn(async () => {
      const waitMs = this.#publishedAtMs + FRAME_MS - performance.now();
      if (waitMs > 0) await new Promise(resolve => setTimeout(resolve, waitMs));
      // Calls until here share this refresh. A later one may have a change that `compute` misses.
      this.#next = undefined;
      clearTimeout(this.#timer);
      const snapshot = this.#isSignedOut ? this.emptied() : await this.compute(this.#snapshot);
      this.#failures = 0;
      if (isEqual(snapshot, this.#snapshot)) return;
      this.#snapshot = snapshot;
      this.#publishedAtMs = performance.now();
      // A listener may add or remove others. The copy skips new ones, and `has` skips removed ones.
      for (const subscription of [...this.#listeners]) {
        try {
          if (this.#listeners.has(subscription)) subscription.listener(snapshot);
        } catch (error) {
          this.context.report(error);
        }
      }
    }).catch(error => this.#onFailure(error)));
  }

  /**
   * Retries after an error of the store, because no further signal may come. A `CarillonError`, such as that
   * of a closed chat, would only recur.
   */
  #onFailure(error: unknown) {
    if (!this.#failures) this.context.report(error);
    // With 0 as the present, `refreshAt` accepts the time even if it has already passed.
    if (!(error instanceof CarillonError)) this.refreshAt([Date.now() + retryMs(this.#failures++)], 0);
  }

  /** For `compute`: refreshes at the first of these times that is after `nowMs`. */
  protected refreshAt(timesMs: (number | undefined)[], nowMs: number) {
    const nextMs = timesMs.reduce<number>(
      (first, ms = 0) => (ms > nowMs ? Math.min(first, ms) : first),
      Infinity,
    );
    if (nextMs === Infinity || !this.isOpen || this.context.status.state === "closed") return;
    this.#timer = setTimeout(() => this.refresh(), Math.min(TIMER_MS_MAX, Math.max(0, nextMs - Date.now())));
    // A view alone does not keep a Node.js process alive.
    (this.#timer as { unref?(): void }).unref?.();
  }
}
