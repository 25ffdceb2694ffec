/**
 * The client of an application backend. The generated services get a transport that adds the
 * headers, and retries each call on the nodes in turn. All attempts have the same message id or
 * idempotency key, so a change takes effect once if the cluster supports such keys.
 */

import { setTimeout } from "node:timers/promises";
import { create, toBinary } from "@bufbuild/protobuf";
import * as connect from "@connectrpc/connect";
import { createGrpcTransport, Http2SessionManager } from "@connectrpc/connect-node";
import { CarillonError } from "./errors.js";
import { KEY_HEADER, KeySource, TAKES_NO_KEY } from "./idempotency.js";
import { checkUserId, withRetryId } from "./ids.js";
import { Attempts } from "./retry.js";
import * as v1 from "./v1.js";

const TIMEOUT_MS = 10_000;
/** Longer texts are cut. This is more than the audit log keeps, and less than a node rejects. */
const AUDIT_TEXT_BYTES_MAX = 1_024;
const ENDPOINT = /^https?:\/\/[^/@?#\s]+:\d+\/?$/;

export interface ClientOptions {
  /** The client ports of some nodes, as `https://HOST:PORT`. Development mode has `http://`. */
  endpoints: readonly string[];
  /** Development mode needs no API key. */
  apiKey?: string | undefined;
  /** The CAs to trust, in PEM. The default is the public CAs that Node.js trusts. */
  ca?: string | Buffer | undefined;
  /** The time for a call with all its retries, unless the call sets `timeoutMs`. Default: 10,000. */
  timeoutMs?: number | undefined;
}

/** The calls of `carillon.v1.Backend`. */
export type BackendCalls = connect.Client<typeof v1.Backend>;
/** The calls of `carillon.v1.Moderation`. */
export type ModerationCalls = connect.Client<typeof v1.Moderation>;
/** The calls of `carillon.v1.Chat`, without its stream. */
export type ChatCalls = Omit<connect.Client<typeof v1.Chat>, "connect">;

/** All calls of a client. */
export type Calls = Pick<Client, "backend" | "moderation" | "asUser">;

/** What the audit log records with a call. */
export interface Audit {
  /** Why the call is made. */
  reason?: string | undefined;
  /** The person for whom it is made. */
  actor?: string | undefined;
}

/** A header must be ASCII. Escapes `%`, spaces and each byte that is not printable. */
function percentEncode(text: string): string {
  // In latin1, each byte of the UTF-8 becomes one character for the pattern.
  const bytes = Buffer.from(text).subarray(0, AUDIT_TEXT_BYTES_MAX).toString("latin1");
  return bytes.replace(/[^!-$&-~]/g, (byte) => `%${Buffer.from(byte, "latin1").toString("hex")}`);
}

interface Node {
  endpoint: string;
  session: Http2SessionManager;
  transport: connect.Transport;
}

/**
 * Calls a cluster, and retries on other nodes. A call that fails rejects with a `CarillonError`,
 * and one whose `signal` aborts with the signal's reason.
 */
export class Client {
  /** The calls that manage users. They need the scope `users`. */
  readonly backend: BackendCalls;
  /** The calls for moderators. They need the scope `moderation`. */
  readonly moderation: ModerationCalls;
  readonly #nodes: Node[];
  readonly #headers: Record<string, string> = {};
  readonly #timeoutMs: number;
  readonly #keys = new KeySource();
  #closed = false;
  /** Calls stay with one node until it fails. */
  #current = 0;

  /** Connects at the first call. Throws a `TypeError` if an endpoint or the API key is malformed. */
  constructor({ endpoints, apiKey, ca, timeoutMs = TIMEOUT_MS }: ClientOptions) {
    if (endpoints.length === 0 || !endpoints.every((endpoint) => ENDPOINT.test(endpoint))) {
      throw new TypeError(`the endpoints [${endpoints}] are invalid; list https://HOST:PORT`);
    }
    if (apiKey !== undefined) {
      if (!/^[!-~]+$/.test(apiKey.trim())) {
        throw new TypeError("the API key is malformed; create one with `carillon api-key`");
      }
      this.#headers.authorization = `Bearer ${apiKey.trim()}`;
    }
    this.#timeoutMs = timeoutMs;
    this.#nodes = endpoints.map((endpoint) => {
      const session = new Http2SessionManager(endpoint, {}, { ca });
      const transport = createGrpcTransport({ baseUrl: endpoint, sessionManager: session });
      return { endpoint, session, transport };
    });
    this.backend = connect.createClient(v1.Backend, this.#transport(this.#headers));
    this.moderation = connect.createClient(v1.Moderation, this.#transport(this.#headers));
  }

  /** Returns the calls of a user. Throws a `TypeError` if the id is invalid. */
  asUser(userId: string): ChatCalls {
    return this.#chat(this.#headers, userId);
  }

  /** Returns calls that the audit log records with these texts. They use the same connections. */
  withAudit({ reason, actor }: Audit): Calls {
    const headers = { ...this.#headers };
    if (reason) headers["carillon-reason"] = percentEncode(reason);
    if (actor) headers["carillon-actor"] = percentEncode(actor);
    return {
      backend: connect.createClient(v1.Backend, this.#transport(headers)),
      moderation: connect.createClient(v1.Moderation, this.#transport(headers)),
      asUser: (userId) => this.#chat(headers, userId),
    };
  }

  /** Closes the connections. Calls that are running fail. */
  close(): void {
    this.#closed = true;
    for (const node of this.#nodes) node.session.abort();
  }

  #chat(ownHeaders: Record<string, string>, userId: string): ChatCalls {
    const headers = { ...ownHeaders, "carillon-user": checkUserId(userId) };
    return connect.createClient(v1.Chat, this.#transport(headers));
  }

  #transport(ownHeaders: Record<string, string>): connect.Transport {
    return {
      unary: async (method, signal, timeoutMs, callHeaders, input, values) => {
        const headers = new Headers(callHeaders);
        for (const [name, value] of Object.entries(ownHeaders)) headers.set(name, value);
        const request = withRetryId(method.input, input);
        // Throws here for a request that cannot be encoded. Within an attempt, that error would
        // look like a broken connection, and be retried.
        toBinary(method.input, create(method.input, request));
        const path = `/${method.parent.typeName}/${method.name}`;
        const attempts = new Attempts(timeoutMs ?? this.#timeoutMs);
        return this.#retry(path, attempts, signal, async ({ transport }) => {
          // A new key may need the cluster's time from a node, which can fail like any attempt.
          // Later attempts find the key in `headers`. Reads, sends and read marks need none, because a
          // repetition changes nothing. A cluster without the feature `idempotency_keys` gets none either.
          if (!headers.has(KEY_HEADER) && !TAKES_NO_KEY.test(method.name)) {
            const key = await this.#newKey(transport, signal, attempts.timeoutMs());
            if (key !== undefined) headers.set(KEY_HEADER, key);
          }
          return transport.unary(method, signal, attempts.timeoutMs(), headers, request, values);
        });
      },
      stream: () =>
        Promise.reject(new Error("this package opens no streams; use webhooks or Sync")),
    };
  }

  /** Asks with only the API key, so that the audit log does not record a call of the user. */
  #newKey(transport: connect.Transport, signal: AbortSignal | undefined, timeoutMs: number) {
    const options = { headers: this.#headers, timeoutMs, ...(signal && { signal }) };
    return this.#keys.newKey(() =>
      connect.createClient(v1.Chat, transport).getServerInfo({}, options),
    );
  }

  async #retry<Response>(
    path: string,
    attempts: Attempts,
    signal: AbortSignal | undefined,
    attempt: (node: Node) => Promise<Response>,
  ): Promise<Response> {
    for (;;) {
      signal?.throwIfAborted();
      if (this.#closed) throw new Error(`cannot call ${path}: the client is closed`);
      const index = this.#current;
      const node = this.#nodes[index]!;
      try {
        return await attempt(node);
      } catch (cause) {
        signal?.throwIfAborted();
        const error = new CarillonError(connect.ConnectError.from(cause), path, node.endpoint);
        // Changes to the next node, unless another call has done so.
        if (error.retryable && this.#current === index) {
          this.#current = (index + 1) % this.#nodes.length;
        }
        const waitMs = attempts.waitMs(error);
        if (waitMs === undefined) throw error;
        // An aborted timer has its own error, but the caller expects the signal's reason.
        await setTimeout(waitMs, undefined, { signal }).catch(() => signal?.throwIfAborted());
      }
    }
  }
}
