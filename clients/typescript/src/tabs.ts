// Makes the tabs with the same store one device. Web Locks elect the leading tab, and a BroadcastChannel
// carries the signals. A store that is not shared has one tab, which always leads.
//
// The leading tab holds the connection. There are two kinds of locks: the leader holds `NAME`, and each tab
// holds `NAME ID` while it is open. The browser releases the locks of a crashed tab, which the others notice.
import type { Signal } from "./context.ts";
import { randomId } from "./ids.ts";

export class Tabs {
  readonly id = randomId();
  readonly #name: string;
  readonly #locks: LockManager | undefined;
  readonly #channel: BroadcastChannel | undefined;
  /** The signals of one task go together, because each message passes through another process. */
  readonly #unsent: Signal[] = [];
  #release = () => {};
  #isClosed = false;
  /** Resolves when other tabs can tell that this one is open. */
  readonly ready: Promise<void>;

  constructor(sharedName: string | undefined, onSignal: (signal: Signal) => void) {
    this.#name = `carillon ${sharedName}`;
    // Pages without HTTPS have no Web Locks. Their newest tab replaces the others.
    const locks = (this.#locks = sharedName ? globalThis.navigator?.locks : undefined);
    if (locks) {
      this.#channel = new BroadcastChannel(this.#name);
      this.#channel.onmessage = event =>
        [event.data].flat().forEach(signal => this.#isClosed || onSignal(signal));
    }
    this.ready = new Promise(resolve => {
      if (!locks) return resolve();
      locks.request(`${this.#name} ${this.id}`, () => {
        resolve();
        return new Promise<void>(release => (this.#release = release));
      });
    });
  }

  post(signal: Signal) {
    // Only the first unsent signal schedules the flush.
    if (this.#channel && !this.#isClosed && this.#unsent.push(signal) === 1)
      queueMicrotask(() => this.#flush());
  }

  #flush() {
    if (this.#unsent.length) this.#channel?.postMessage(this.#unsent.splice(0));
  }

  /**
   * Runs `work` once no other tab leads, unless `signal` aborts before. With `steal` it takes the lock from
   * the other tab. Resolves also when another tab steals the lock.
   */
  async lead(signal: AbortSignal, steal: boolean, work: () => Promise<void>) {
    if (!this.#locks) return work();
    // Web Locks do not allow `steal` together with `signal`. A tab steals from a leader that the browser has
    // paused.
    await this.#locks
      .request(this.#name, steal ? { steal } : { signal }, work)
      // Both an aborted wait and a stolen lock reject the request. Neither is an error.
      .catch(error => signal.aborted || error.name === "AbortError" || Promise.reject(error));
  }

  /** Calls back when a tab has closed or crashed, unless `signal` aborts before. */
  onClosed(tab: string, signal: AbortSignal, callback: () => void) {
    // The tab's own lock is granted when the tab ends. An aborted signal rejects the request.
    this.#locks?.request(`${this.#name} ${tab}`, { signal }, callback).catch(() => {});
  }

  close() {
    this.#flush();
    this.#isClosed = true;
    this.#channel?.close();
    this.#release();
  }
}
