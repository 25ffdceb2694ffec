// One tab's part of a device. All tabs with the same store are one device, and one leads: it holds the
// stream, and stores the events. The others read the store, and get signals. A tab's turn lasts from when it
// asks to lead until it is suspended, closes, or loses the lock to another tab.
//
// `openChat` creates the `Device`, and the views use it as their `Context`. A lock elects the leading tab. A
// browser may pause that tab while it holds the lock, so waiting tabs ping it, and steal the lock if it does
// not answer. The store names the last leader, which stops the writes of a paused one when it wakes.
import { watchActivity } from "./activity.ts";
import type { ChatOptions, Limits, Status, Unsent } from "./api.ts";
import type { ConnectionOptions } from "./connection/api.ts";
import { Connection } from "./connection/connection.ts";
import type { Context, Signal } from "./context.ts";
import type { DeviceRecord } from "./core/model.ts";
import { CarillonError, closedError } from "./errors.ts";
import { randomId } from "./ids.ts";
import { noChanges, Records } from "./store/records.ts";
import type { Store, TransactionMode } from "./store/store.ts";
import { migrate, newestVersion } from "./store/versions.ts";
import { Leader } from "./sync/leader.ts";
import { Tabs } from "./tabs.ts";
import { batched } from "./tasks.ts";
import { isEqual } from "./views/view.ts";

/** The cluster's limit for one call of `GetProfiles`. */
const PROFILES_BATCH_MAX = 100;
/** After this time a pending token callback is no longer shared, and the next attempt calls it again. */
const TOKEN_TIMEOUT_MS = 10_000;
/** A waiting tab pings the leading one this often. After some pings without an answer it takes over. */
const PING_MS = 1_000;
const UNANSWERED_PINGS_MAX = 3;

/** The options that keep a token until a node rejects it. */
function cachedToken(fetchToken: ChatOptions["token"]): Partial<ConnectionOptions> {
  let cached: Promise<string> | undefined;
  const onTokenRejected = () => (cached = undefined);
  function token() {
    const asked = (cached ??= Promise.resolve().then(fetchToken!));
    // A callback that fails or hangs must not block the next attempt.
    const timer = setTimeout(onTokenRejected, TOKEN_TIMEOUT_MS);
    asked.then(text => text || onTokenRejected(), onTokenRejected).finally(() => clearTimeout(timer));
    return asked;
  }
  return fetchToken ? { token, onTokenRejected } : {};
}

/** The record of a device whose store is empty. */
export function newDeviceRecord(user: string): DeviceRecord {
  const counts = { unreadTotal: 0, epoch: 0, outboxCount: 0, outboxPlace: 0, storedSincePrune: 0 };
  return { version: newestVersion(), user, device: randomId(), ...counts };
}

export class Device implements Context {
  readonly user: string;
  readonly limits: Limits;
  status: Status = { state: "connecting", features: [] };
  readonly listedIds = new Set<string>();
  readonly store: Store;
  /**
   * The values with which a transaction starts if the store has no record of the device. It is never updated.
   */
  readonly #record: DeviceRecord;
  readonly #options: ConnectionOptions;
  readonly #onError: (error: Error) => void;
  /** Makes this tab's calls. It has no stream. */
  readonly #calls: Connection;
  readonly #tabs: Tabs;
  readonly #listeners = new Set<(signal: Signal) => void>();
  /** What the open views watch, oldest first. */
  readonly #watched = new Set<{ kind: string; id: string }>();
  /** The last write of each conversation that has unfinished ones. */
  readonly #writes = new Map<string, Promise<unknown>>();
  #unansweredPings = 0;
  #isWatchPending = false;
  /** Set while this tab leads, or waits for its turn. */
  #turn: AbortController | undefined;
  #turnEnded: Promise<void> = Promise.resolve();
  /** Once it is set, reads, writes and calls fail. */
  closing: Promise<Unsent[]> | undefined;
  /** Aborts when the status becomes `closed`. */
  readonly ended = new AbortController();
  /** Whether the page is in use, and the value with which the application has replaced that. */
  #isInUse = true;
  #chosenActive: boolean | undefined;

  /** Opens the store, and connects in the background. */
  static async open(options: ChatOptions, store: Store, limits: Limits) {
    const { user } = options;
    const initial = newDeviceRecord(user);
    const load = async (mode: "read" | "durable") =>
      store.transaction(mode, transaction => {
        const isWriting = mode !== "read";
        const work = async ({ device }: Records) => (isWriting ? migrate(transaction, device) : device);
        return Records.run(transaction, initial, work, isWriting);
      });

    // Only a new or an older store needs a write.
    let [record] = await load("read");
    // A read returns `initial` if the store has no record, so the random id shows a new store.
    if (record.device === initial.device || record.version !== initial.version)
      [record] = await load("durable");
    if (record.user !== user) {
      const message = `cannot open the chat of ${user}: the store belongs to ${record.user}; use one store for each user`;
      throw new CarillonError("failed_precondition", message, "STORE_OF_OTHER_USER");
    }

    const device = new Device(options, store, limits, { ...initial, device: record.device });
    await device.#tabs.ready;
    if (globalThis.document)
      watchActivity(isInUse => device.#setActivity(isInUse, device.#chosenActive), device.ended.signal);
    device.#start();
    return device;
  }

  private constructor(options: ChatOptions, store: Store, limits: Limits, record: DeviceRecord) {
    this.user = options.user;
    this.limits = limits;
    this.store = store;
    this.#record = record;
    this.#onError = options.onError ?? console.error;
    this.#options = { ...options, device: record.device, ...cachedToken(options.token) };
    this.#calls = new Connection({ ...this.#options, stream: false });
    this.#tabs = new Tabs(store.sharedName, signal => {
      this.#receive(signal);
      if (this.status.error?.reason === "SIGNED_OUT") this.closeAfter(Promise.resolve([]));
    });
  }

  get id() {
    return this.#record.device;
  }

  get isActive() {
    return this.#chosenActive ?? this.#isInUse;
  }

  setActive = (active: boolean | undefined) => this.#setActivity(this.#isInUse, active);

  #setActivity(isInUse: boolean, chosen: boolean | undefined) {
    const before = this.isActive;
    this.#isInUse = isInUse;
    this.#chosenActive = chosen;
    if (before !== this.isActive) this.#postWatch();
  }

  call: Context["call"] = (...call) =>
    this.closing ? Promise.reject(closedError()) : this.#calls.call(...call);

  async #run<Result>(mode: TransactionMode, work: (records: Records) => Promise<Result>) {
    if (this.closing) throw closedError();
    try {
      return await this.store.transaction(mode, transaction =>
        Records.run(transaction, this.#record, work, mode !== "read"),
      );
    } catch (error) {
      // The tab with the newer SDK must become the leading one.
      if (error instanceof CarillonError && error.reason === "STORE_TOO_NEW") this.#stop("closed", error);
      throw error;
    }
  }

  read: Context["read"] = async work => (await this.#run("read", work))[0];

  write: Context["write"] = async (work, mode) => {
    const [result, changes] = await this.#run(mode ?? "write", work);
    // `changes` has the flag `all`, and sets of ids.
    if (Object.values(changes).some(ids => ids === true || ids.size)) this.post({ type: "changed", changes });
    return result;
  };

  inOrder: Context["inOrder"] = (id, write) => {
    const done = Promise.resolve(this.#writes.get(id)).then(write);
    const remove = (): unknown => this.#writes.get(id) === last && this.#writes.delete(id);
    const last = done.then(remove, remove);
    this.#writes.set(id, last);
    return done;
  };

  post = (signal: Signal) => {
    this.#tabs.post(signal);
    this.#receive(signal);
  };

  listen = (listener: (signal: Signal) => void) => {
    this.#listeners.add(listener);
    return () => void this.#listeners.delete(listener);
  };

  watch: Context["watch"] = (kind, id) => {
    const watched = { kind, id };
    this.#watched.add(watched);
    this.#postWatch();
    return () => {
      this.#watched.delete(watched);
      this.#postWatch();
    };
  };

  readonly #fetchProfile = batched(PROFILES_BATCH_MAX, async user_ids => {
    const { profiles = [] } = await this.call("GetProfiles", { user_ids });
    // `true`: these profiles are complete. Those in pages and rows lack their attributes.
    await this.write(records => records.putProfiles(profiles, true));
    return [];
  });

  // After a failure the views show the stored profile or the id, and ask again after the next reconnect.
  fetchProfile = async (userId: string) =>
    this.status.state === "online" && this.#fetchProfile(userId).catch(() => {});

  report = (error: unknown) => {
    try {
      if (!this.closing) this.#onError(error as Error);
    } catch (thrown) {
      // The callers are loops that must continue.
      console.error(thrown);
    }
  };

  suspend = async () => {
    if (this.status.state !== "closed") this.#stop("suspended");
    await this.#turnEnded;
  };

  resume = () => {
    if (this.status.state === "suspended") this.#start();
  };

  close = () => this.closeAfter(this.read(records => records.outbox()).catch(() => []));

  /** Rejects further work at once, and ends the running calls and the store after `last`. */
  closeAfter(last: Promise<Unsent[]>) {
    if (this.status.state !== "closed") this.#stop("closed");
    return (this.closing ??= last
      .finally(() => (this.#calls.close(), this.store.close()))
      .finally(() => this.#tabs.close()));
  }

  #receive(signal: Signal) {
    if (signal.type === "leading") this.#postWatch();
    // A suspended tab has no turn, and follows only a sign-out. Element 2 of the error is its reason.
    if (signal.type === "status" && (this.#turn || signal.status.error?.[2] === "SIGNED_OUT")) {
      this.#unansweredPings = 0;
      const { error } = signal.status;
      const status = { ...signal.status, error: error && new CarillonError(...error) };
      if (status.state === "closed") this.#stop("closed", status.error);
      else this.#setStatus(status);
    }
    for (const listener of [...this.#listeners]) listener(signal);
  }

  #setStatus(status: Status) {
    const comparable = ({ error, ...rest }: Status) => ({ ...rest, reason: error?.reason });
    if (isEqual(comparable(status), comparable(this.status))) return;
    this.status = status;
    if (status.endpoint) this.#calls.prefer(status.endpoint);
    this.#receive({ type: "statusChanged" });
  }

  /** Tells the leading tab what this one watches, once for all views that open or close together. */
  #postWatch() {
    if (this.#isWatchPending) return;
    this.#isWatchPending = true;
    queueMicrotask(() => {
      this.#isWatchPending = false;
      // Without a turn the lists are empty, so the leading tab stops watching for this one.
      const ids = (kind: string) =>
        [...this.#watched].flatMap(one => (one.kind === kind && this.#turn ? one.id : []));
      this.post({
        type: "watch",
        tab: this.#tabs.id,
        conversations: ids("conversations"),
        users: ids("users"),
        feed: ids("feed"),
        isActive: Boolean(this.#turn) && this.isActive,
      });
    });
  }

  /**
   * Waits for this tab's turn, and leads. With `steal` it takes the turn of a tab that the browser has
   * paused.
   */
  #start(steal = false) {
    const turn = (this.#turn = new AbortController());
    const { signal } = turn;
    // Ends this turn and asks for a new one, unless the turn has ended already.
    const restart = (steals?: boolean) => signal.aborted || (turn.abort(), this.#start(steals));
    const onTabClosed = (tab: string, callback: () => void) => this.#tabs.onClosed(tab, signal, callback);
    const ping = () =>
      this.#unansweredPings++ < UNANSWERED_PINGS_MAX ? this.#tabs.post({ type: "ping" }) : restart(true);

    let hasWritten = false;
    // A tab that wakes gets the frames of its old stream, maybe before it learns that it no longer leads. So
    // the first write of a turn records this tab as the leader, and later ones fail if another tab has done
    // so.
    const write: Context["write"] = async (work, mode) => {
      const result = await this.write(async records => {
        if (hasWritten && records.device.leader !== this.#tabs.id) throw (restart(), closedError());
        if (!signal.aborted) records.device.leader = this.#tabs.id;
        return work(records);
      }, mode);
      hasWritten = true;
      return result;
    };

    this.#setStatus({ state: "connecting", features: this.status.features });
    this.#postWatch();
    // A turn begins only after the previous one has ended, so one tab never runs two leaders.
    this.#turnEnded = this.#turnEnded
      .then(async () => {
        this.#unansweredPings = 0;
        const timer = setInterval(ping, PING_MS);
        const leading = this.#tabs.lead(signal, steal, async () => {
          clearInterval(timer);
          if (signal.aborted) return;
          // The previous leader may have ended between a transaction and its signal.
          if (this.store.sharedName) this.post({ type: "changed", changes: { ...noChanges(), all: true } });
          // The leader gets this device, but with the guarded `write`.
          const context = Object.assign(Object.create(this), { write });
          await new Leader(context, this.#options, signal, onTabClosed).run();
        });
        await leading.finally(() => clearInterval(timer));
        // Unless the turn has ended, another tab has stolen it.
        restart();
      })
      .catch(this.report);
  }

  #stop(state: "suspended" | "closed", error?: CarillonError) {
    this.#turn?.abort();
    this.#turn = undefined;
    if (state === "closed") this.ended.abort();
    this.#postWatch();
    this.#setStatus({ state, error, features: this.status.features });
  }
}
