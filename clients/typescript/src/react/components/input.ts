// The state behind the composer's text field: the draft, the users to mention, and the content to send.
//
// The draft is the unsent text, which the cluster shares between the user's devices. A mention is `@` with a
// name or an id, and a link to a group is `#` with its name. Marks are the Markdown signs that a user types,
// such as `**`.
import { useCallback, useEffect, useRef, useState } from "react";
import type { Chat } from "../../api.ts";
import type { Content } from "../../contract.ts";
import { parentOf } from "../../ids.ts";
import type { Permissions } from "../../messenger/index.ts";
import { useMembers } from "../index.ts";
import type { LiveTimeline } from "../views.ts";
import { useChat } from "./context.tsx";
import { findGroups, useGroupSearch, useHasGroupLinks } from "./group-links.ts";
import { library } from "./hooks.ts";
import { ALL, groupLinkStarts, mentionStarts, NUMBER_OR_COLOUR, toContent } from "./markup.ts";
import { typedGroupLink, typedMention, type Mentionable } from "./markup.ts";
import { useDistinctNames } from "./names.ts";

/** The draft is stored when the text has not changed for this time. */
const DRAFT_DELAY_MS = 1000;
const SUGGESTIONS_MAX = 6;
/** The word after `@` or `#` in a finished text, without punctuation at its end: "bob" in "@bob.". */
const NAME_START = /^[\p{L}\p{M}\p{N}_.-]{0,63}[\p{L}\p{M}\p{N}]/u;
/** A message looks up this many unknown users, and as many groups. */
const LOOKUPS_MAX = 10;
/** A message waits this long for its styles and mentions. Then it goes without those that are missing. */
const PREPARE_MS_MAX = 3_000;

export const MARKDOWN = library(() => import("./markdown.ts"));
/** A cheap test for whether the parser is worth loading. */
export const hasMarks = (text: string) => /~~|\|\||[*_`]|^> /m.test(text);

/**
 * Whether a paste is text although it has a picture. Office programs copy a picture of the text beside the
 * text. A copied picture may come with its address as text, but its HTML then has an `<img>`.
 */
export const isCopiedText = (data: DataTransfer) =>
  data.types.includes("text/rtf") ||
  (data.types.includes("text/plain") &&
    data.types.includes("text/html") &&
    !/<img/i.test(data.getData("text/html")));

interface Typed {
  text: string;
  replyTo?: number;
}

const isSame = (one: Typed, other: Typed | undefined) =>
  one.text === other?.text && one.replyTo === other.replyTo;

/** Runs `work`, and ignores its errors: a browser may forbid the storage, or it may be full. */
function withSession(work: (session: Storage) => unknown) {
  try {
    work(sessionStorage);
  } catch {}
}

/** The message in the field. It follows the stored draft, also of another device, unless the user types here. */
export function useDraft({ id, draft, setDraft }: LiveTimeline, onError: (error: Error) => void) {
  const key = `carillon/${useChat().user}/${id}`;
  const stored: Typed = { text: draft?.text ?? "", replyTo: draft?.reply_to_seq };
  // What the user has typed here. While it is unset, the field shows the stored draft.
  const [typed, setTyped] = useState<Typed>();
  // What the next `save` must write, and what the last one has written.
  const unsaved = useRef<Typed>(undefined);
  const saved = useRef<Typed>(undefined);
  // The version of the last stored draft that the field has shown. A save replaces no later one.
  const shownAtMs = useRef(0);
  useEffect(() => {
    if (draft?.updated_at_ms && (!typed || isSame(stored, typed))) shownAtMs.current = draft.updated_at_ms;
  });
  const save = useCallback(() => {
    const next = unsaved.current && { replacesAtMs: shownAtMs.current, ...unsaved.current };
    unsaved.current = undefined;
    if (!next) return;
    saved.current = next;
    // A page that unloads cannot wait for the store. So the tab has a copy until the store has the draft.
    const copy = JSON.stringify(next);
    withSession(session => (session[key] = copy));
    setDraft(next.text, next)
      .catch(onError)
      .then(() => withSession(session => session[key] === copy && delete session[key]));
  }, [key, setDraft, onError]);

  useEffect(() => {
    // `stored` may not show the last save yet. So a text needs no save only if both agree with it.
    unsaved.current = isSame(stored, typed) && isSame(stored, saved.current ?? typed) ? undefined : typed;
    // Only typing starts a save. Else two devices would overwrite each other's draft without end. An emptied
    // field is saved at once, so that a sent text does not stay as a draft.
    const timer = setTimeout(save, typed?.text ? DRAFT_DELAY_MS : 0);
    return () => clearTimeout(timer);
  }, [typed, save]);

  // The user has gone on in another tab or on another device, and may have sent the text there.
  useEffect(() => {
    // A page without the focus drops its text, unless that is unsaved, or the change is its own save.
    if (document.hasFocus() || unsaved.current || isSame(stored, saved.current)) return;
    saved.current = undefined;
    setTyped(undefined);
  }, [stored.text, stored.replyTo]);

  useEffect(() => {
    // Saves the copy that the last page has left. Without one, `JSON.parse` throws.
    withSession(session => ((unsaved.current = JSON.parse(session[key])), save()));
    const controller = new AbortController();
    for (const type of ["beforeunload", "visibilitychange"]) {
      addEventListener(type, save, { capture: true, signal: controller.signal });
    }
    return () => (controller.abort(), save());
  }, [save]);

  const update = (change: Partial<Typed>) => setTyped((now = stored) => ({ ...now, ...change }));

  return [typed ?? stored, update] as const;
}

export interface Suggestion extends Mentionable {
  picture: string | undefined;
  isGroup?: boolean;
}

/** The suggestion `@all`. No user has an empty id. */
export const EVERYONE: Suggestion = { id: "", name: ALL, picture: undefined };

/** The other users who have written in the window, the latest first. */
export function sendersOf({ items }: LiveTimeline): Suggestion[] {
  const others = items.filter(({ sender, own }) => sender && !own).reverse();
  return distinct(
    others.map(item => ({ id: item.sender, name: item.senderName, picture: item.senderPicture })),
  );
}

const distinct = (users: Suggestion[]) => [...new Map(users.map(user => [user.id, user])).values()];

const startsAny = (parts: string[], word: string) =>
  parts.some(part => part.toLowerCase().startsWith(word.toLowerCase()));

/** Returns the users or groups that fit the `@word` or `#word` before the caret, and where that word starts. */
export function useSuggestions(timeline: LiveTimeline, beforeCaret: string, may: Permissions) {
  const users = useUserSuggestions(timeline, beforeCaret, may);
  return useGroupSuggestions(beforeCaret) ?? users;
}

/** Returns the names under which suggestions show. Only users get their ids added, if their names look alike. */
export function useSuggestionNames(suggestions: Suggestion[]) {
  const names = useDistinctNames(suggestions.filter(one => !one.isGroup));
  return suggestions.map((one, index) => (one.isGroup ? `#${one.name}` : names[index]));
}

function useGroupSuggestions(beforeCaret: string) {
  const typed = useHasGroupLinks() ? typedGroupLink(beforeCaret) : undefined;
  // The first pages answer each key at once, and the search adds the groups that they lack.
  const first = useGroupSearch(typed && "");
  const found = useGroupSearch(typed?.word || undefined);
  if (!typed) return;
  const fitting = [...first, ...found].filter(({ name }) =>
    startsAny([name, ...name.split(/[\s_-]+/)], typed.word),
  );
  // Enter picks the first suggestion, so a name that is typed in full comes first.
  const exact = fitting.filter(({ name }) => name.toLowerCase() === typed.word.toLowerCase());
  return { start: typed.start, suggestions: distinct([...exact, ...fitting]).slice(0, SUGGESTIONS_MAX) };
}

function useUserSuggestions(timeline: LiveTimeline, beforeCaret: string, may: Permissions) {
  const chat = useChat();
  const { start, word } = typedMention(beforeCaret) ?? {};
  // A thread has the members of its parent. Without an id, `useMembers` reads nothing.
  const id = word !== undefined && may.listMembers ? parentOf(timeline.id) : undefined;
  // The first page answers at once in a small group, and the cluster searches a large one.
  const first = useMembers(chat, id);
  const found = useMembers(chat, word && first.hasMore ? id : undefined, { query: word });
  if (word === undefined) return { start: beforeCaret.length, suggestions: [] };

  const toUser = ({ user_id: id, profile }: (typeof first.items)[number]) => ({
    id,
    name: profile?.name || id,
    picture: profile?.avatar_url,
  });
  const fits = ({ id, name }: Suggestion) => startsAny([id, ...name.split(/\s+/)], word);
  const known = [...sendersOf(timeline), ...first.items.map(toUser)].filter(fits);
  const users = distinct([...known, ...found.items.map(toUser)]).filter(({ id }) => id !== chat.user);
  const suggestions = users.slice(0, SUGGESTIONS_MAX);
  // Enter picks the first suggestion. So `@all` comes last, unless it is typed in full.
  if (may.mentionAll && fits(EVERYONE))
    suggestions[word.toLowerCase() === ALL ? "unshift" : "push"](EVERYONE);
  return { start: start!, suggestions };
}

/** Returns the content for a typed text. Looks for the members and groups that it names, and that are not `known`. */
export async function prepare(
  chat: Chat,
  id: string,
  text: string,
  known: Suggestion[],
  { mayMentionAll, hasGroupLinks }: { mayMentionAll: boolean; hasGroupLinks: boolean },
): Promise<Content> {
  const users: Mentionable[] = known.filter(one => !one.isGroup);
  const groups = known.filter(one => one.isGroup);
  // Without marks, the only styles are the known names.
  const named = toContent(text, [], users, false, groups).styles!.map(({ start }) => start);
  const isOnline = chat.status.getSnapshot().state === "online";
  function unknownAt(starts: number[], isName: (word: string) => boolean) {
    const words = starts
      .filter(start => isOnline && !named.includes(start))
      .flatMap(start => NAME_START.exec(text.slice(start + 1))?.[0] ?? []);
    return [...new Set(words.filter(isName))].slice(0, LOOKUPS_MAX);
  }

  const groupQueries = unknownAt(
    hasGroupLinks ? groupLinkStarts(text) : [],
    word => !NUMBER_OR_COLOUR.test(word),
  );
  const groupLookups = groupQueries.map(async query => groups.push(...(await findGroups(chat, query))));
  const userQueries = unknownAt(mentionStarts(text), word => !mayMentionAll || word.toLowerCase() !== ALL);
  const userLookups = userQueries.map(async query => {
    const { members = [], profiles = [] } = await chat.call("ListMembers", {
      conversation_id: parentOf(id),
      query,
    });
    for (const { user_id: id = "" } of members) {
      users.push({ id, name: profiles.find(profile => profile.user_id === id)?.name || id });
    }
  });

  // Wait for the lookups and the Markdown parser, but only for a limited time.
  let timer: ReturnType<typeof setTimeout> | undefined;
  await Promise.race([
    Promise.allSettled([...userLookups, ...groupLookups, hasMarks(text) && MARKDOWN.load()]),
    new Promise(resolve => (timer = setTimeout(resolve, PREPARE_MS_MAX))),
  ]);
  clearTimeout(timer);

  const others = users.filter(({ id }) => id !== chat.user);

  return toContent(text, MARKDOWN.module?.findStyles(text) ?? [], others, mayMentionAll, groups);
}
