// One tab's part of a device: its store, its status, and its turn to lead.
import { watchActivity } from "./activity.ts";
import type { ChatOptions, Limits, Status, Unsent } from "./api.ts";
import type { ConnectionOptions } from "./connection/api.ts";
import { Connection } from "./connection/connection.ts";
import type { Context, Signal } from "./context.ts";
import type { DeviceRecord } from "./core/model.ts";
import { CarillonError, closedError } from "./errors.ts";
import { randomId } from "./ids.ts";
import { noChanges, Records } from "./store/records.ts";
import type { Store } from "./store/store.ts";
import { Leader } from "./sync/leader.ts";
import { Tabs } from "./tabs.ts";
import { batched } from "./tasks.ts";
import { isEqual } from "./views/view.ts";

const PROFILES_BATCH_MAX = 100;
const TOKEN_TIMEOUT_MS = 10_000;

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

export class Device implements Context {
  readonly user: string;
  readonly limits: Limits;
  status: Status = { state: "connecting", features: [] };
  readonly store: Store;
  readonly #record: DeviceRecord;
  readonly #options: ConnectionOptions;
  readonly #onError: (error: Error) => void;
  /** Makes this tab's calls. It has no stream. */
  readonly #calls: Connection;
  readonly #tabs: Tabs;
  readonly #listeners = new Set<(signal: Signal) => void>();
  /** What the open views watch, oldest first. */
  readonly #watched = new Set<{ kind: string; id: string }>();
  #isWatchPending = false;
  /** Set while this tab leads, or waits for its turn. */
  #turn: AbortController | undefined;
  #turnEnded: Promise<void> = Promise.resolve();
  /** Once it is set, reads, writes and calls fail. */
  closing: Promise<Unsent[]> | undefined;
  /** Aborts when the status becomes `closed`. */
  readonly ended = new AbortController();
  #isInUse = true;
  #chosenActive: boolean | undefined;

  /** Opens the store, and connects in the background. */
  static async open(options: ChatOptions, store: Store, limits: Limits) {
    const { user } = options;
    const counts = { unreadTotal: 0, epoch: 0, outboxCount: 0, outboxPlace: 0, storedSincePrune: 0 };
    const initial = { user, device: randomId(), ...counts };
    const load = async (mode: "read" | "durable") =>
      store.transaction(mode, transaction =>
        Records.run(transaction, initial, async records => records.device, mode !== "read"),
      );
    let [record] = await load("read");
    if (record.device === initial.device) [record] = await load("durable");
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
    this.#tabs = new Tabs(store.sharedName, signal => this.#receive(signal));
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

  call: Context["call"] = (method, request, generation) =>
    this.closing ? Promise.reject(closedError()) : this.#calls.call(method, request, generation);

  read: Context["read"] = async work => {
    if (this.closing) throw closedError();
    return (
      await this.store.transaction("read", transaction => Records.run(transaction, this.#record, work, false))
    )[0];
  };

  write: Context["write"] = async (work, mode) => {
    if (this.closing) throw closedError();
    const [result, changes] = await this.store.transaction(mode ?? "write", transaction =>
      Records.run(transaction, this.#record, work, true),
    );
    if (Object.values(changes).some(ids => ids === true || ids.size)) this.post({ type: "changed", changes });
    return result;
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
    // A suspended tab follows only a sign-out.
    if (signal.type === "status" && (this.#turn || signal.status.error?.[2] === "SIGNED_OUT")) {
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

  #start() {
    const { signal } = (this.#turn = new AbortController());
    const onTabClosed = (tab: string, callback: () => void) => this.#tabs.onClosed(tab, signal, callback);
    this.#setStatus({ state: "connecting", features: this.status.features });
    this.#postWatch();
    this.#turnEnded = this.#turnEnded
      .then(() =>
        this.#tabs.lead(signal, async () => {
          if (signal.aborted) return;
          // The previous leader may have ended between a transaction and its signal.
          if (this.store.sharedName) this.post({ type: "changed", changes: { ...noChanges(), all: true } });
          await new Leader(this, this.#options, signal, onTabClosed).run();
        }),
      )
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
