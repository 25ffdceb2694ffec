// Users choose their names, so a name that could be another user's gets its owner's id.
//
// That stops a user from posing as another one. Each component registers the names that it shows. When a
// second user with the same looks appears, both get their ids, as in "Ann (@ann7)". `\p{DI}` matches
// invisible characters.
import { useEffect, useMemo, useSyncExternalStore } from "react";
import type { Chat } from "../../api.ts";
import { useNames } from "../views.ts";
import { useEnvironment } from "./context.tsx";

/** Beyond this many names, a chat evicts the oldest. */
const SEEN_NAMES_MAX = 10_000;
/** The part of a name that counts. A longer one could push a difference, or the id, out of view. */
const NAME_CHARACTERS_MAX = 24;
/** Reversed text, an imitated id, or a word that mixes Latin letters with similar ones. */
const DECEPTIVE =
  /[\u202d\u202e]|\(@|\p{sc=Latn}[\p{sc=Cyrl}\p{sc=Grek}]|[\p{sc=Cyrl}\p{sc=Grek}]\p{sc=Latn}/u;

const startOf = (name: string) => [...name].slice(0, NAME_CHARACTERS_MAX).join("");

/** A form of a name in which similar ones are equal: "Bill", "B1ll" and "bill." all become "blll". */
function looksOf(name: string) {
  const letters = name
    .normalize("NFKD")
    .toLowerCase()
    .replace(/[^\p{L}\p{N}]|\p{DI}/gu, "");
  return startOf(letters.replace(/[i1]/g, "l").replaceAll("0", "o").replaceAll("rn", "m"));
}

/** The names that the components of a chat have met. */
class SeenNames {
  /** The one user with these looks, or null if there are several. */
  readonly #owners = new Map<string, string | null>();
  readonly #listeners = new Set<() => void>();

  subscribe = (listener: () => void) => {
    this.#listeners.add(listener);
    return () => void this.#listeners.delete(listener);
  };

  isShared = (id: string, looks: string) => this.#owners.has(looks) && this.#owners.get(looks) !== id;

  add(id: string, looks: string) {
    if (this.#owners.get(looks) === null) return;
    const isShared = this.isShared(id, looks);
    this.#owners.set(looks, isShared ? null : id);
    if (this.#owners.size > SEEN_NAMES_MAX) this.#owners.delete(this.#owners.keys().next().value!);
    if (isShared) this.#listeners.forEach(listener => listener());
  }
}

const seenByChat = new WeakMap<Chat, SeenNames>();

/** Like `useDistinctName`, for several users. */
export function useDistinctNames(users: readonly { id: string | undefined; name: string }[]): string[] {
  const { chat, texts } = useEnvironment();
  const seen = seenByChat.get(chat) ?? new SeenNames();
  seenByChat.set(chat, seen);
  const named = useMemo(
    () => users.map(user => ({ ...user, looks: looksOf(user.name) })),
    // Callers pass a new array in each render.
    [JSON.stringify(users)],
  );
  // The components show these words in place of a name, so no user may pose as them.
  const reserved = useMemo(() => [texts.you, texts.moderator].map(looksOf), [texts]);
  useEffect(() => named.forEach(({ id, looks }) => id && seen.add(id, looks)), [seen, named]);
  function label({ id, name, looks }: (typeof named)[number]) {
    // A name that equals its id already shows the id.
    const needsId =
      id && name !== id && (seen.isShared(id, looks) || reserved.includes(looks) || DECEPTIVE.test(name));
    return needsId ? `${startOf(name.replace(/\p{DI}/gu, "")).trim()} (@${id})` : name;
  }
  // React compares snapshots by identity, which equal strings have.
  const labels = () => JSON.stringify(named.map(label));
  return JSON.parse(useSyncExternalStore(seen.subscribe, labels, labels));
}

/** Returns "Ann", or "Ann (@ann7)" if this page has met another user whose name looks the same. */
export const useDistinctName = (id: string | undefined, name: string) => useDistinctNames([{ id, name }])[0]!;

/** Reads the names of users, and makes them distinct. */
export function useUserNames(chat: Chat, ids: readonly string[]): string[] {
  return useDistinctNames(useNames(chat, ids).map((name, index) => ({ id: ids[index], name })));
}
