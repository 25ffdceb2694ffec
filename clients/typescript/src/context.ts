// What the parts of a chat share.
//
// `Device` implements `Context`, and the views and the synchronization use only this interface. All tabs with
// the same store are one device. One of them leads: it holds the stream to the cluster, and writes its events
// into the store. The tabs tell each other of changes with signals, and each view then reads the store again.
import type { Delivery, Limits, Status } from "./api.ts";
import type { Call, ConnectionEvent } from "./connection/api.ts";
import type * as contract from "./contract.ts";
import type { Changes, Records } from "./store/records.ts";

/**
 * A status whose error can pass between tabs. Copying would lose its class, so it has the
 * constructor's arguments.
 */
export type PlainStatus = Omit<Status, "error"> & {
  error?: [
    code: string,
    message: string,
    reason: string,
    metadata: Record<string, string>,
    retryDelayMs?: number,
  ];
};

/** What the parts of a device tell each other, in all its tabs. The leading tab has the stream. */
export type Signal =
  | { type: "changed"; changes: Changes }
  /** To the leading tab: what a tab has on its screen, and whether it is in use. The answer is the status. */
  | {
      type: "watch";
      tab: string;
      conversations: string[];
      users: string[];
      feed: string[];
      isActive: boolean;
    }
  /** To the leading tab: a frame for the stream. */
  | { type: "frame"; frame: contract.ClientFrame }
  /** A tab has begun to lead, and needs the others' `watch`. */
  | { type: "leading" }
  | { type: "status"; status: PlainStatus }
  | { type: "ephemeral"; event: contract.EphemeralEvent }
  | { type: "presence"; presence: contract.Presence }
  /** An event of the stream, after the store has it. */
  | { type: "event"; event: ConnectionEvent }
  /** The application has made a call that changes something, for these users if it names any. */
  | { type: "called"; method: string; users: string[] | undefined }
  /** To the leading tab, which answers with the status unless the browser has paused it. */
  | { type: "ping" }
  /** What the store does not tell about a message in flight: its upload's progress, or that it waits. */
  | { type: "delivery"; conversation: string; id: string; delivery: Delivery }
  /** The store has a rejected edit as a draft. */
  | { type: "editRejected" }
  /** Only within a tab: `Context.status` has changed. */
  | { type: "statusChanged" };

export interface Context {
  readonly user: string;
  readonly limits: Limits;
  readonly status: Status;
  /** The ids that lists have shown. A newer cluster may list a kind that this SDK does not know. */
  readonly listedIds: Set<string>;
  call: Call;
  read<Result>(work: (records: Records) => Promise<Result>): Promise<Result>;
  /** Runs a transaction, and then signals its changes. With "durable" it resolves when the disk has them. */
  write<Result>(work: (records: Records) => Promise<Result>, mode?: "durable"): Promise<Result>;
  /** Runs the writes of a conversation in the order of the calls, although files take time to read. */
  inOrder<Result>(conversation: string, write: () => Promise<Result>): Promise<Result>;
  /** Gives a signal to the listeners of all tabs. */
  post(signal: Signal): void;
  /** Returns the function that removes the listener. */
  listen(listener: (signal: Signal) => void): () => void;
  /** Watches a conversation, a user, or the user's feed until the returned function is called. */
  watch(kind: "conversations" | "users" | "feed", id: string): () => void;
  /** Reads a profile from the cluster into the store. */
  fetchProfile(userId: string): Promise<unknown>;
  /** Gives an error to the application, unless the chat is closed. */
  report(error: unknown): void;
}
