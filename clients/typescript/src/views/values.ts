// The views of single values.
import type { Context, Signal } from "../context.ts";
import type { Presence, Profile } from "../contract.ts";
import { LiveView } from "./view.ts";

/** A value that is known without the store, so it is current also without a subscriber. */
export class KnownView<Value> extends LiveView<Value> {
  constructor(context: Context, get: () => Value) {
    super(context, get());
    // `emptied` gives the snapshot after a sign-out. The value stays readable then.
    this.getSnapshot = this.emptied = get;
  }

  protected onSignal = (signal: Signal) => signal.type === "statusChanged" || signal.type === "watch";
  protected compute = async () => this.getSnapshot();
}

/** A user's stored profile. The cluster announces no changes, so each opening and reconnect fetches it. */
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

/** Whether a user is online. Only the stream tells, for watched users, so it is unknown while offline. */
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
