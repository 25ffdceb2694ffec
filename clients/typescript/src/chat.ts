// `openChat`, the entry point of the SDK. It checks options and ids, and builds the public `Chat` around a
// `Device`, which owns the store and the connection. Changes go into the outbox, a queue on disk that the
// device sends later.
import type { Chat, ChatOptions, Limits } from "./api.ts";
import { areEndpoints } from "./connection/wire.ts";
import { Device } from "./device.ts";
import { CarillonError } from "./errors.ts";
import { direct, GROUP, threadId, threadRoot } from "./ids.ts";
import { indexedDbStore } from "./store/indexeddb.ts";
import { enqueue } from "./store/outbox.ts";
import { ListView } from "./views/list.ts";
import { TimelineView } from "./views/timeline.ts";
import { KnownView, PresenceView, ProfileView } from "./views/values.ts";

const DEFAULT_LIMITS: Limits = {
  syncEntriesMax: 2_000,
  outboxEntriesMax: 1_000,
  windowItemsMax: 500,
  storeMessagesMax: 200_000,
};

/**
 * The store's keys rely on these forms. All views share one `watch` frame, which one invalid id would fail.
 * A user's id has printable ASCII without spaces, commas and slashes.
 */
const USER = "(?:(?![,/])[!-~]){1,128}";
const USER_ID = new RegExp(`^${USER}$`);
const CONVERSATION_ID = new RegExp(`^(${GROUP}|(direct|support):${USER},${USER}|(broadcast|posts):${USER})$`);
/** The conversations that can have threads. */
const PARENT_ID = new RegExp(`^(${GROUP}|direct:${USER},${USER}|posts:${USER})$`);

/** A direct conversation has its users in byte order. Ids are ASCII, so `<=` fits. Other ids pass. */
function isInOrder(id: string) {
  const [, one = "", other = ""] = /^direct:(.*),(.*)/.exec(id) ?? [];
  return one <= other;
}

/** Returns the id, or throws `INVALID_ID`. */
function checked(id: string, form: RegExp) {
  if (typeof id === "string" && form.test(id) && isInOrder(id)) return id;
  throw new CarillonError(
    "invalid_argument",
    `invalid id "${id}": see "Ids" in docs/chat/ids.md`,
    "INVALID_ID",
  );
}

function limitsOf(options: ChatOptions) {
  const limits = { ...DEFAULT_LIMITS };
  for (const name of Object.keys(limits) as (keyof Limits)[]) {
    const limit = (limits[name] = options.limits?.[name] ?? limits[name]);
    if (!Number.isSafeInteger(limit) || limit < 1)
      throw new TypeError(`invalid limit ${name}: pass a positive integer`);
  }
  return limits;
}

/**
 * Opens the chat of a user from its store, without a network, and connects in the background.
 * Fails with `STORE_OF_OTHER_USER`, `STORE_TOO_NEW`, `INVALID_ID`, or the error of the store.
 */
export async function openChat(options: ChatOptions): Promise<Chat> {
  const user = checked(options.user, USER_ID);
  const limits = limitsOf(options);
  if (!options.store && !globalThis.indexedDB) {
    throw new TypeError("cannot open the chat: this platform has no IndexedDB; set `store` to a sqliteStore");
  }
  // Only a web page may omit `endpoints`, because it has an origin to connect to.
  if (!(options.endpoints ? areEndpoints(options.endpoints) : globalThis.location))
    throw new TypeError("cannot open the chat: set `endpoints` to http:// or https:// URLs");

  // The chat owns the store, so a failed start closes it. The start's error matters more than that of
  // closing.
  const store = options.store ?? indexedDbStore(`carillon/${user}`);
  const device = await Device.open(options, store, limits).catch(async error => {
    await store.close().catch(() => {});
    throw error;
  });

  const { call, suspend, resume, setActive, close } = device;
  /** Expands `@bob`, and checks the id. An id from the list needs no check: it may be of a newer kind. */
  function fullId(id: string) {
    if (device.listedIds.has(id)) return id;
    const expand = (short: string) => (short.startsWith("@") ? direct(user, short.slice(1)) : short);
    const root = threadRoot(id);
    if (root) return threadId(checked(expand(root.conversation), PARENT_ID), root.seq);
    return checked(expand(id), CONVERSATION_ID);
  }

  return {
    user,
    device: device.id,
    status: new KnownView(device, () => device.status),
    conversations: ({ archived, filter } = {}) =>
      new ListView(device, archived ? "archived" : "listed", filter),
    timeline: (id, { around } = {}) => new TimelineView(device, fullId(id), around),
    profile: userId => new ProfileView(device, checked(userId, USER_ID)),
    presence: userId => new PresenceView(device, checked(userId, USER_ID)),
    search: (query, more) =>
      call("Search", { time_zone: Intl.DateTimeFormat().resolvedOptions().timeZone, ...more, query }),
    updateConversationState: (id, update) =>
      device.write(
        records => enqueue(records, fullId(id), { kind: "state", update }, limits.outboxEntriesMax),
        "durable",
      ),
    async call(method, request) {
      // A `seq` in the request comes from the store. The history generation changes when a restore rewinds
      // the cluster, which then rejects a change instead of applying it to another message with that `seq`.
      const generation = await device.read(async records => records.device.historyGeneration);
      const response = await call(method, request, generation);
      // The cluster announces no changes of profiles, so the views would keep the old one.
      if (method === "UpdateProfile") await device.fetchProfile(user);

      // Not each change causes an event, so the views of all tabs learn of the call, and read again.
      if (/^(Get|List|Search|Sync)/.test(method)) return response;
      // With these ids, a list of users reads only their pages again.
      const { user_id, member_id, member_ids }: Record<string, string | string[]> = Object(request);
      const named = user_id ?? member_id ?? member_ids;
      device.post({ type: "called", method, users: named ? [named].flat() : undefined });
      return response;
    },
    suspend,
    resume,
    active: new KnownView(device, () => device.isActive),
    setActive,
    close,
  };
}
