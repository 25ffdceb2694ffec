// Typed calls to the node that serves the console.
//
// Pages read through the hooks here, which cache by method and request, and skip a call that the session's
// roles do not allow. The calls use the Connect protocol with JSON. A read of users' content has a `reason`,
// which the audit log records.
import {
  MutationCache,
  QueryCache,
  QueryClient,
  useInfiniteQuery,
  useQueries,
  useQuery,
} from "@tanstack/react-query";
import { createContext, use } from "react";
import type * as admin from "./contract/admin.ts";
import type * as v1 from "./contract/v1.ts";

type Calls = admin.Calls & v1.Calls;
export type Method = keyof Calls;
export type Request<M extends Method> = Calls[M]["request"];
export type Response<M extends Method> = Calls[M]["response"];

/** How often a live figure is fetched. */
export const LIVE_MS = 2_000;
/** The deadlines of a call at the node, and the time that the browser waits beyond them. */
const READ_MS = 8_000;
const CHANGE_MS = 30_000;
const NETWORK_MS = 2_000;
/** How long the name of a group counts as current. */
const NAME_MS = 300_000;

export interface Session {
  name: string;
  user_id?: string;
  roles: string[];
  /** The methods that the roles allow. This only hides controls: the node checks each call. */
  methods: string[];
  cluster_name: string;
  /** Whether the cluster has the feature `tenants`. */
  has_tenants?: boolean;
  node_id: number;
  expires_at_ms?: number;
  login: "development" | "oidc" | "api_key" | "link";
}

export const SessionContext = createContext<Session>(undefined!);
export const useSession = () => use(SessionContext);

/** Returns a function that says whether the session may call a method. */
export function useMay() {
  const { methods } = useSession();
  return (method: Method) => methods.includes(method);
}

/**
 * The error of a call. `reason` is the stable name of the error, and unrelated to the audit log's reason. It
 * is empty if the network failed.
 */
export class CallError extends Error {
  code = "unavailable";
  reason = "";
  metadata: Record<string, string> = {};
  requestId?: string;
}

declare module "@tanstack/react-query" {
  interface Register {
    defaultError: CallError;
  }
}

/** Asks the node whether the session has ended. If so, the login replaces all content. */
export function checkSession() {
  // Many calls may fail together. They share the check that is already running.
  void queries.invalidateQueries({ queryKey: ["session"] }, { cancelRefetch: false });
}
// This also gets the errors of an agent's calls, which the SDK makes.
function onError({ code }: CallError) {
  if (code === "unauthenticated") checkSession();
}

// A failed read shows its error at once, and a live one repeats anyway. The audit log records each read
// of content, so none repeats automatically. Calls go out also if the browser reports no network, because a
// forwarded port still works then.
export const queries = new QueryClient({
  queryCache: new QueryCache({ onError }),
  mutationCache: new MutationCache({ onError }),
  defaultOptions: {
    queries: { retry: false, refetchOnWindowFocus: false, refetchOnReconnect: false, networkMode: "always" },
    mutations: { networkMode: "always" },
  },
});

/** How far the node's clock is ahead of the browser's. */
let clockOffsetMs = 0;
/** The node's time. Compare the times in responses with it. */
export const now = () => Date.now() + clockOffsetMs;

/** Sends a request to the node. Throws only if no response arrives. */
export async function send(path: string, init: RequestInit = {}, timeoutMs = READ_MS) {
  const response = await fetch(path, {
    ...init,
    headers: { "content-type": "application/json", ...init.headers },
    signal: AbortSignal.timeout(timeoutMs + NETWORK_MS),
  }).catch(() => {
    throw new CallError(
      "The node that serves this console does not answer. Retry, or open another node's console.",
    );
  });
  // The header has whole seconds, and a response takes time, so a small difference means nothing.
  const offsetMs = Date.parse(response.headers.get("date") ?? "") - Date.now();
  clockOffsetMs = Math.abs(offsetMs) > READ_MS ? offsetMs : 0;
  return response;
}

/** The error in a response that is not OK. */
export async function errorOf(response: globalThis.Response) {
  const body: { code?: string; message?: string; details?: { debug?: Partial<CallError> }[] } = await response
    .json()
    .catch(() => ({}));
  // Connect sends each detail as protobuf, and again as JSON in `debug`. An answer that is not JSON, such as
  // a proxy's, has only its status.
  const { reason = "", metadata = {} } = body.details?.find(detail => detail.debug?.reason)?.debug ?? {};
  const error = new CallError(body.message ?? `The node answered with status ${response.status}.`);
  const requestId = response.headers.get("x-request-id") ?? undefined;
  return Object.assign(error, { code: body.code ?? "unknown", reason, metadata, requestId });
}

/** Makes a call. The audit log records `reason`. */
export async function call<M extends Method>(
  method: M,
  request: Request<M>,
  { reason = "", timeoutMs = CHANGE_MS } = {},
): Promise<Response<M>> {
  const path = `${method.startsWith("Admin.") ? "carillon.admin.v1" : "carillon.v1"}.${method.replace(".", "/")}`;
  const headers: Record<string, string> = { "connect-timeout-ms": String(timeoutMs) };
  // A header must be ASCII. `encodeURIComponent` would throw for half of a surrogate pair.
  if (reason) headers["carillon-reason"] = encodeURIComponent(reason.toWellFormed());
  const response = await send(path, { method: "POST", headers, body: JSON.stringify(request) }, timeoutMs);
  if (response.ok) return response.json();
  throw await errorOf(response);
}

interface Options {
  /** Repeats the call while the tab is visible: `true` for `LIVE_MS`, or milliseconds. */
  live?: boolean | number;
  enabled?: boolean;
  reason?: string;
}

function useOptions(method: Method, { live, enabled = true, reason }: Options) {
  return {
    enabled: useMay()(method) && enabled,
    refetchInterval: live === true ? LIVE_MS : live,
    // Only a read of users' content has a reason.
    // Content leaves the browser's memory with its page.
    ...(reason && { gcTime: 0 }),
  };
}

const readOf = <M extends Method>(method: M, request: Request<M>, reason?: string) => ({
  queryKey: [method, request, reason],
  queryFn: () => call(method, request, { reason, timeoutMs: READ_MS }),
});

/** Reads with a call, unless the session may not make it. Components with the same request share the call. */
export function useCall<M extends Method>(method: M, request: Request<M>, options: Options = {}) {
  return useQuery({ ...useOptions(method, options), ...readOf(method, request, options.reason) });
}

/** The name of a group, if the session may see it. The audit log records the read, so it is rarely repeated. */
export function useGroupName(conversation_id: string) {
  const method = "Backend.InspectConversation";
  return useQuery({
    // Only the id of a group has no ":". Others look like direct:alice,bob.
    ...useOptions(method, { enabled: /^[^:]+$/.test(conversation_id) }),
    // Only the name is used, so the call asks for the smallest page.
    ...readOf(method, { conversation_id, page_size: 1 }),
    // Its own key keeps this read out of the refreshes of a page and of an action.
    queryKey: ["name", conversation_id],
    staleTime: NAME_MS,
    retryOnMount: false,
  }).data?.conversation?.name;
}

/** Like `useCall`, for each of several requests. */
export function useCalls<M extends Method>(method: M, requests: Request<M>[], options: Options = {}) {
  const shared = useOptions(method, options);
  return useQueries({
    queries: requests.map(request => ({ ...shared, ...readOf(method, request, options.reason) })),
  });
}

/** Reads a list that has `page_token`. `data` has the responses so far, and `<More>` fetches the next. */
export function usePages<M extends Method>(method: M, request: Request<M>, options: Options = {}) {
  return useInfiniteQuery({
    ...useOptions(method, options),
    queryKey: [method, request, options.reason, "pages"],
    queryFn: ({ pageParam }) =>
      call(method, { ...request, page_token: pageParam }, { reason: options.reason, timeoutMs: READ_MS }),
    initialPageParam: undefined as string | undefined,
    getNextPageParam: page => (page as { next_page_token?: string }).next_page_token,
    select: data => data.pages,
  });
}
