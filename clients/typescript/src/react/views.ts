// Hooks for live views. A view is open while its component is mounted.
//
// A view is a value of the SDK that updates itself, and its snapshot is the present, immutable value.
// Creating a view costs nothing until it has a subscriber, so the hooks may create one while they render.
import { useMemo, useState, useSyncExternalStore } from "react";
import type {
  Chat,
  ConversationList,
  ConversationListSnapshot,
  ListOptions,
  Status,
  Timeline,
  TimelineSnapshot,
  View,
} from "../api.ts";
import type { Conversation, Presence, Profile } from "../contract.ts";
import { OUTBOX_SCHEME } from "../core/model.ts";
import { sendFiles, type FileSource, type FilesOptions } from "../messenger/files.ts";
import { mediaUrl } from "../messenger/media-urls.ts";
import type { WebPush, WebPushSnapshot } from "../push/web.ts";

/** A view's snapshot together with its functions. The functions keep their identity. */
type Live<Source, Snapshot> = Snapshot & Omit<Source, keyof View<Snapshot>>;
export type LiveConversationList = Live<ConversationList, ConversationListSnapshot>;
export type LiveTimeline = Live<Timeline, TimelineSnapshot> & {
  /** Like `sendFiles` of @carillon/client/messenger. It moves the window to the end, as `send` does. */
  sendFiles(files: ArrayLike<FileSource>, options?: FilesOptions): Promise<string>;
  /** Set while `ConversationView` shows a public group that the user has not joined. It has no `row` then. */
  readonly preview?: Conversation;
};

type Source<Snapshot> = Pick<View<Snapshot>, "subscribe" | "getSnapshot">;
const NO_VIEW: Source<undefined> = { subscribe: () => () => {}, getSnapshot: () => undefined };

/** Returns the snapshot of any view, and renders again when it changes. */
export function useView<Snapshot>(view: Source<Snapshot>): Snapshot {
  return useSyncExternalStore(view.subscribe, view.getSnapshot, view.getSnapshot);
}

/** Returns the state of the connection. */
export function useStatus(chat: Chat): Status {
  return useView(chat.status);
}

/** Returns whether this browser notifies the user, and the functions that change it. */
export function usePush(push: WebPush): Live<WebPush, WebPushSnapshot> {
  return { ...useView(push), enable: push.enable, disable: push.disable };
}

/** Returns the conversation list, or a part of it. */
export function useConversations(
  chat: Chat,
  { archived = false, filter }: ListOptions = {},
): LiveConversationList {
  const list = useMemo(() => chat.conversations({ archived, filter }), [chat, archived, filter]);
  const snapshot = useView(list);
  return useMemo(() => ({ ...list, ...snapshot }), [list, snapshot]);
}

/** Returns a conversation's timeline, at its end or around a `seq`. `@bob` is the direct one with bob. */
export function useTimeline(chat: Chat, id: string, { around }: { around?: number } = {}): LiveTimeline {
  const timeline = useMemo(() => {
    const view = chat.timeline(id, { around });
    // `chat.timeline` returns a new view each time, so this changes no view of another component.
    return Object.assign(view, {
      async sendFiles(files: ArrayLike<FileSource>, options?: FilesOptions) {
        const itemId = await sendFiles(chat, id, files, options);
        if (view.getSnapshot().hasNewer) view.jumpTo();
        return itemId;
      },
    });
  }, [chat, id, around]);
  const snapshot = useView(timeline);
  return useMemo(() => ({ ...timeline, ...snapshot }), [timeline, snapshot]);
}

/** Returns a user's profile. It is unset without an id, and until it is known. */
export function useProfile(chat: Chat, userId: string | undefined): Profile | undefined {
  return useView(useMemo(() => (userId ? chat.profile(userId) : NO_VIEW), [chat, userId]));
}

/** Returns the names of users. The id stands for a name that is empty or not known yet. */
export function useNames(chat: Chat, userIds: readonly string[]): string[] {
  // Callers may pass a new array in each render. Depending on its text keeps the subscriptions.
  const key = JSON.stringify(userIds);
  const names = useMemo((): Source<string> => {
    const ids: string[] = JSON.parse(key);
    const views = ids.map(id => chat.profile(id));
    return {
      subscribe(listener) {
        const subscriptions = views.map(view => view.subscribe(() => listener(names.getSnapshot())));
        return () => subscriptions.forEach(unsubscribe => unsubscribe());
      },
      // React compares snapshots by identity, which equal strings have.
      getSnapshot: () => JSON.stringify(views.map((view, index) => view.getSnapshot()?.name || ids[index])),
    };
  }, [chat, key]);
  return JSON.parse(useView(names));
}

/** Returns whether a user is online. It is unset without an id, and while this device is offline. */
export function usePresence(chat: Chat, userId: string | undefined): Presence | undefined {
  return useView(useMemo(() => (userId ? chat.presence(userId) : NO_VIEW), [chat, userId]));
}

/**
 * Returns the URL from which to load a `Media.url` or an `avatar_url`. It is unset until it is known, and for
 * schemes other than `https:`, `http:` and `blob:`, because senders choose the address. When an unsent file
 * gets its address in the cluster, the local URL stays until the signed one is known.
 */
export function useMediaUrl(chat: Chat, address: string | undefined): string | undefined {
  const url = useView(useMemo(() => (address ? mediaUrl(chat, address) : NO_VIEW), [chat, address]));
  const [local, setLocal] = useState<string>();
  // A new address of the cluster keeps the local URL of the previous one, until it has a URL of its own. An
  // `outbox:` address names a file of an unsent message, and `media:` an upload. This avoids a flicker.
  const kept = address?.startsWith(OUTBOX_SCHEME)
    ? url
    : !url && address?.startsWith("media:")
      ? local
      : undefined;
  // React allows setting state during a render, and renders again at once. The condition ends that loop.
  if (kept !== local) setLocal(kept);
  const shown = url ?? kept;
  return shown && /^(https?|blob):/i.test(shown) ? shown : undefined;
}
