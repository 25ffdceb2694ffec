// Lets the components that ask for the same data share one view, and so one call.
import { useMemo } from "react";
import type { Chat, View } from "../api.ts";

/** The views that each chat keeps, so that components share their reads, and show the last value at once. */
const SHARED_VIEWS_MAX = 100;

type Open<Keys extends unknown[], Opened> = (chat: Chat, ...keys: Keys) => Opened;
type Optional<Keys> = { [Index in keyof Keys]: Keys[Index] | undefined };

const shared = new WeakMap<Chat, Map<string, View<unknown>>>();

/**
 * The view with this name and these keys. Unset if a key is. The cache does not compare `open`, so each
 * `open` needs its own name. Callers write `id || undefined`, so that an empty id reads nothing either.
 */
export function useShared<Keys extends unknown[], Opened extends View<unknown>>(
  chat: Chat,
  name: string,
  open: Open<Keys, Opened>,
  keys: Optional<Keys>,
) {
  const key = keys.includes(undefined) ? undefined : JSON.stringify([name, ...keys]);
  return useMemo(() => {
    if (!key) return;
    const views = shared.get(chat) ?? new Map<string, View<unknown>>();
    const view = views.get(key) ?? open(chat, ...(keys as Keys));
    // Inserting again makes this view the newest. An evicted view keeps working for its present subscribers.
    views.delete(key);
    if (views.set(key, view).size > SHARED_VIEWS_MAX) views.delete(views.keys().next().value!);
    shared.set(chat, views);
    return view as Opened;
  }, [chat, key]);
}
