// Makes the SDK's calls over HTTP, as JSON in the Connect protocol, and hides the failure of single nodes. A
// repeated change takes effect once, because all its attempts carry one idempotency key: a time and a random
// text.
//
// A `seq` is a message's position in its conversation. The history generation is an id that changes when a
// restore rewinds the cluster, after which a `seq` may name another message.
import type { GetServerInfoResponse, NodeAddress, RoundTrip } from "../contract.ts";
import { CarillonError, retryMs, transientError } from "../errors.ts";
import { randomId, threadRoot } from "../ids.ts";
import { pause, type Timer } from "../tasks.ts";
import type { ConnectionOptions, KeptKey } from "./api.ts";
import { ATTEMPT_MS, sizeOf, toJson, uploadMs, urlOf, urlOfNode, withoutReply, type Reply } from "./wire.ts";

/** Each part of a response restarts the timeout of an attempt, for at most this long. */
const TRANSFER_MS_MAX = 300_000;
/** The calls that change something at a `seq`. */
const CHANGES_AT_SEQ = /^((Edit|Delete|Pin|Unpin)Message|(Add|Delete)Reaction|HideMessages|MarkRead)$/;
/** The calls that are safe to repeat without a key: reads, read marks, and sends, which have their own id. */
const TAKES_NO_KEY = /^(Get|List|Search|Sync|MarkRead|Send(Partial)?Message)/;
/** How long an answer of `GetServerInfo` gives keys their time. After a larger jump of the clock it ends, too. */
const SERVER_INFO_KEPT_MS = 60_000;
/** The characters that a WebSocket protocol, and so a token, may have. */
const TOKEN = /^[\w.~+-]+$/;

/** A call that only explains an error must not delay the next attempt for long. */
const DIAGNOSIS_MS = 1_000;

/** Why `fetch` has failed. Node.js tells the cause, and browsers tell it only to their console. */
function causeOf({ cause, message }: Error) {
  const { code, reason, message: text } = (cause ?? {}) as Record<string, string>;
  return `${reason || text || code || message}; check the scheme, the host, the web port and web.origins`;
}

/** The body of a failed call in the Connect protocol. */
interface ErrorBody {
  code?: string;
  message?: string;
  details?: { type: string; debug?: ErrorDetail }[];
}
type ErrorDetail = { reason?: string; metadata?: Record<string, string>; retry_delay?: string };

/** Reads the JSON of a response, and reports each part of it. In React Native a response has no stream. */
async function readJson(response: Response, onProgress: () => void): Promise<object> {
  const reader = response.body?.getReader?.();
  if (!reader) return response.json();
  for (let json = "", decoder = new TextDecoder(); ;) {
    onProgress();
    const { value, done } = await reader.read();
    json += decoder.decode(value, { stream: !done });
    if (done) return JSON.parse(json);
  }
}

/** The endpoints of a cluster. Makes each call at one of them, and tries the others after transient errors. */
export class Endpoints {
  /** The configured endpoints, and after them at most one that a node has named. */
  urls: string[];
  /** The endpoint in use, modulo their number. */
  index = 0;
  /** Why the connection has ended permanently. Calls then make only one attempt. */
  endError: CarillonError | undefined;
  readonly #options: ConnectionOptions;
  readonly #configured: string[] = [];
  /** Whether a call has timed out. The next ones then give one node all their time, which a slow network needs. */
  #isSlow = false;
  #serverInfo: GetServerInfoResponse = {};
  #serverInfoAt = -Infinity;

  constructor(urls: string[], options: ConnectionOptions) {
    // Each client has its own order. Otherwise all clients of a lost node would go to the same next one.
    // Inserting each URL at a random place shuffles them.
    this.urls = this.#configured;
    urls.forEach((url, at) => this.urls.splice(options.preferFirst ? at : Math.random() * (at + 1), 0, url));
    this.#options = options;
  }

  /** Makes a URL the endpoint in use. */
  prefer(url: string) {
    this.urls = [...new Set([...this.#configured, url])];
    this.index = this.urls.indexOf(url);
  }

  /** Measures the round trips that a node asks for. The first call of each two opens the connection. */
  async measure(nodes: NodeAddress[], endpoint: string) {
    const zones: RoundTrip[] = [];
    for (const node of nodes) {
      const call = () => this.#attempt(urlOfNode(node, endpoint)!, "GetServerInfo", {}, ATTEMPT_MS);
      try {
        await call();
        const began = Date.now();
        await call();
        zones.push({ zone: node.zone, duration_ms: Date.now() - began });
      } catch {
        // The node decides without this zone.
      }
    }
    return zones;
  }

  /** Says why no stream opens at an endpoint. */
  diagnose(endpoint: string): Promise<string> {
    return this.#attempt(endpoint, "GetServerInfo", {}, DIAGNOSIS_MS).then(
      () => `only the WebSocket at ${endpoint} fails: check the proxy`,
      error => error.message,
    );
  }

  /**
   * Makes a call, and repeats it after transient errors until its deadline. All attempts of a change have one
   * idempotency key, which `kept` holds. A node rejects a `seq` if the cluster no longer has `generation`.
   */
  async call(method: string, request: Reply, generation?: string, kept: KeptKey = {}): Promise<object> {
    // Only a request that names a `seq` carries the generation: a change at one, or a reply to one. The id of a
    // thread names its root, so a message to it counts as a change.
    const isChange = CHANGES_AT_SEQ.test(method) || (request.content && threadRoot(request.conversation_id!));
    const isReply = (request.draft ?? request.content)?.reply_to_seq;
    const headers =
      generation && (isChange || isReply) ? { "carillon-history-generation": generation } : undefined;

    const { callTimeoutMs = 10_000, stream = true } = this.#options;
    const { urls, index: first } = this;
    const attemptMs = this.#isSlow ? callTimeoutMs : ATTEMPT_MS;
    // A large request gets time for its upload on top of the timeout.
    const extraMs = uploadMs(sizeOf(request));
    let deadline = Date.now() + callTimeoutMs;

    for (let tried = 1; ; tried++) {
      if (tried > 1 && this.endError) throw this.endError;
      const endpoint = urls[(first + tried - 1) % urls.length]!;
      const began = Date.now();
      // A late timer may have passed the deadline, and nodes reject a negative timeout.
      const timeoutMs = Math.max(1, Math.min(attemptMs, deadline - began));
      try {
        const key = !TAKES_NO_KEY.test(method) && (kept.key ??= await this.#newKey(endpoint, timeoutMs));
        const all = { ...headers, ...(key && { "idempotency-key": key }) };
        const response = await this.#attempt(endpoint, method, request, timeoutMs + extraMs, all);
        // The short timeout would have been enough, so later calls can try several nodes again.
        if (Date.now() - began < ATTEMPT_MS) this.#isSlow = false;
        return response;
      } catch (error) {
        if (!(error instanceof CarillonError)) throw error;

        // After a restore the `seq` may name another message, so the request goes again without the reply.
        if (headers && !isChange && error.reason === "HISTORY_CHANGED")
          return this.call(method, withoutReply(request));
        if (!error.isTransient) {
          // The cluster answers this key with the same error from now on.
          delete kept.key;
          // The key's time may have been wrong, so the next key asks for the cluster's time again.
          if (error.reason === "IDEMPOTENCY_KEY_EXPIRED") this.#serverInfoAt = -Infinity;
          throw error;
        }

        // The upload does not use up the time of later attempts.
        deadline += Math.min(extraMs, Math.max(0, Date.now() - began - timeoutMs));
        // With a stream, `Connection` moves `index` when the stream fails. Without one, only calls find a
        // node that responds.
        if (!stream) this.index = first + tried;
        // The other nodes are tried at once, a second round after a delay.
        const waitMs = tried % urls.length === 0 ? retryMs(tried / urls.length - 1, error) : 0;
        if (Date.now() + waitMs >= deadline) {
          this.#isSlow = error.code === "deadline_exceeded";
          throw error;
        }
        await pause(waitMs);
      }
    }
  }

  /**
   * Returns a new key. It has the cluster's time, because keys expire and this device's clock may be wrong.
   * Unset if the cluster lacks the feature: CORS would not allow the header, so a browser would block the
   * call.
   */
  async #newKey(endpoint: string, timeoutMs: number) {
    if (Math.abs(Date.now() - this.#serverInfoAt) >= SERVER_INFO_KEPT_MS) {
      this.#serverInfo = (await this.#attempt(endpoint, "GetServerInfo", {}, timeoutMs)) as object;
      this.#serverInfoAt = Date.now();
    }
    const { features, server_time_ms } = this.#serverInfo;
    if (features?.includes("idempotency_keys"))
      return `${server_time_ms! + Date.now() - this.#serverInfoAt}-${randomId()}`;
  }

  /** Sends one request to one endpoint. Throws a `CarillonError` for each failure. */
  async #attempt(endpoint: string, method: string, request: object, timeoutMs: number, headers?: object) {
    const token = await this.token();
    const json = toJson(request);
    const attempt = new AbortController();
    const endMax = Date.now() + TRANSFER_MS_MAX;
    let response: Response | undefined, body: ErrorBody, timer: Timer;
    const abortAfter = (ms: number) => {
      clearTimeout(timer);
      timer = setTimeout(() => attempt.abort(), Math.min(ms, endMax - Date.now()));
    };

    try {
      abortAfter(timeoutMs);
      response = await fetch(urlOf(endpoint, method), {
        method: "POST",
        headers: {
          "content-type": "application/json",
          "connect-timeout-ms": String(Math.ceil(timeoutMs)),
          // After another user has signed in, `token` may return theirs. With the name, the node rejects it.
          "carillon-user": this.#options.user,
          ...(token && { authorization: `Bearer ${token}` }),
          ...headers,
        },
        body: json,
        signal: attempt.signal,
      });
      body = await readJson(response, () => abortAfter(Math.max(timeoutMs, ATTEMPT_MS)));
    } catch (error) {
      // No response, or one of a proxy.
      const code = attempt.signal.aborted ? "deadline_exceeded" : "unavailable";
      const why = attempt.signal.aborted
        ? "timed out"
        : response
          ? `status ${response.status} is not from a web port`
          : causeOf(error as Error);
      throw transientError(code, `${method} at ${endpoint}: ${why}`);
    } finally {
      clearTimeout(timer);
    }
    if (response.ok) return body;

    const { code = "unknown", message, details } = body;
    // An error without details comes from a proxy.
    if (!details?.length) throw transientError(code, message);
    if (code === "unauthenticated") this.#options.onTokenRejected?.();

    const find = (type: string) => details.find(detail => detail.type === `google.rpc.${type}`)?.debug;
    const { reason, metadata } = find("ErrorInfo") ?? {};
    // In seconds, such as "1.5s".
    const delay = find("RetryInfo")?.retry_delay;
    const delayMs = delay ? parseFloat(delay) * 1_000 : undefined;
    const error = new CarillonError(code, message, reason, metadata, delayMs);
    error.requestId = response.headers.get("x-request-id") ?? undefined;
    throw error;
  }

  /** Returns the user's token, if the options have one. Throws a transient error if it is late or invalid. */
  async token() {
    if (!this.#options.token) return;
    let timer: Timer, why: string | undefined;
    const late = new Promise(resolve => (timer = setTimeout(resolve, ATTEMPT_MS)));
    // Called in a promise, so that synchronous exceptions are caught, too.
    const asked = Promise.resolve()
      .then(this.#options.token)
      .catch(error => void (why = error?.message));
    const token = String((await Promise.race([asked, late])) ?? "").trim();
    clearTimeout(timer);
    if (TOKEN.test(token)) return token;
    if (token) this.#options.onTokenRejected?.();
    why ??= token ? "it returned an invalid token" : "it returned nothing in time";
    throw transientError("unavailable", `cannot get a token from \`token()\`: ${why}`);
  }
}
