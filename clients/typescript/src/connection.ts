// The types of clients/javascript/carillon.js, which is this package's connection. The build includes it.
// @ts-expect-error: the file has no declarations.
import * as library from "../../javascript/carillon.js";
import type * as contract from "./contract.ts";

/** The error of a call, of the connection, or of the SDK itself. */
export interface CarillonError extends Error {
  /** The gRPC code, such as `not_found`. */
  readonly code: string;
  /** The stable reason, such as `CONVERSATION_NOT_FOUND`. Empty if the network failed. */
  readonly reason: string;
  readonly metadata: Record<string, string>;
  readonly retryDelayMs: number | undefined;
  /** Whether a retry can succeed. */
  readonly isTransient: boolean;
}

export const CarillonError: new (
  code: string,
  message: string,
  reason?: string,
  metadata?: Record<string, string>,
  retryDelayMs?: number,
) => CarillonError = library.CarillonError;

/** The full id of the direct conversation of two users. */
export const direct: (one: string, other: string) => string = library.direct;

/** 32 random hex digits. */
export const randomId: () => string = library.randomId;

/** The delay before a retry, with exponential backoff and jitter. */
export const retryMs: (tried: number) => number = library.retryMs;

export type ConnectionEvent =
  | { type: "message" | "state" | "contact"; data: contract.InboxEntry }
  | { type: "timeline_message"; data: contract.Message }
  | { type: "timeline_head"; data: contract.TimelineHead }
  | { type: "messages_updated"; data: contract.MessagesUpdated }
  | { type: "watch_ack"; data: contract.WatchAck }
  | { type: "presence"; data: contract.Presence }
  | { type: "inbox_expired"; data: { through: number } }
  | {
      type: "connected";
      data: {
        endpoint: string;
        features: string[];
        inbox_cursor: number;
        clock_offset_ms: number;
        history_generation?: string;
      };
    }
  | { type: "history_changed"; data: { history_generation: string } }
  | { type: "disconnected" | "error"; data: CarillonError };

/** Makes a call. `generation` is the history generation to which a `seq` in the request belongs. */
export type Call = <Method extends keyof contract.Calls>(
  method: Method,
  request: contract.Calls[Method]["request"],
  generation?: string,
) => Promise<contract.Calls[Method]["response"]>;

export interface Connection extends AsyncIterable<ConnectionEvent> {
  call: Call;
  send(
    conversation: string,
    content: contract.Content,
    more: contract.SendMessageRequest & { signal: AbortSignal; retriesErrors: boolean },
  ): Promise<contract.SendMessageResponse>;
  watch(lists: contract.Watch): void;
  sendFrame(frame: contract.ClientFrame): boolean;
  close(): void;
  readonly isClosed: boolean;
}

export interface ConnectionOptions {
  endpoints?: string[];
  user: string;
  device: string;
  token?: () => Promise<string>;
  onTokenRejected?: () => void;
  platform?: string;
  app?: string;
  stream?: boolean;
  cursor?: number | "now";
  historyGeneration?: string;
  catchUpEntriesMax?: number;
  onEphemeralEvent?: (event: contract.EphemeralEvent) => void;
}

export const Connection: new (options: ConnectionOptions) => Connection = library.Chat;
