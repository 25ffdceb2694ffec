// The state behind the composer's text field: the draft, and the users to mention.
import { useCallback, useEffect, useMemo, useRef, useState } from "react";
import { useMembers } from "../pages.ts";
import type { LiveTimeline } from "../views.ts";
import { useChat } from "./context.tsx";
import type { Mentionable } from "./markup.ts";

/** The draft is stored when the text has not changed for this time. */
const DRAFT_DELAY_MS = 1000;
/** The contract's limit. A longer text can be sent, but is no draft. */
const DRAFT_BYTES_MAX = 4096;
const SUGGESTIONS_MAX = 6;

/** The text in the field. It is the stored draft, also of another device, until the user types. */
export function useDraft({ draft, setDraft }: LiveTimeline, onError: (error: Error) => void) {
  const stored = draft?.text ?? "";
  const [typed, setTyped] = useState<string>();
  const unsaved = useRef<string>(undefined);
  const saved = useRef<string>(undefined);
  const save = useCallback(() => {
    const text = unsaved.current;
    unsaved.current = undefined;
    if (text === undefined || new Blob([text]).size > DRAFT_BYTES_MAX) return;
    saved.current = text;
    setDraft(text).catch(onError);
  }, [setDraft, onError]);

  useEffect(() => {
    // `stored` may not show the last save yet.
    unsaved.current = typed === stored && typed === (saved.current ?? typed) ? undefined : typed;
    // Only typing starts a save. Else two devices would overwrite each other's draft without end.
    const timer = setTimeout(save, typed ? DRAFT_DELAY_MS : 0);
    return () => clearTimeout(timer);
  }, [typed, save]);
  useEffect(() => save, [save]);
  return [typed ?? stored, setTyped] as const;
}

export interface Suggestion extends Mentionable {
  picture: string | undefined;
}

/** The users whom the text can mention: the first page of members, and the senders in the window. */
export function useMentionable({ id, items }: LiveTimeline, isNeeded: boolean): Suggestion[] {
  const chat = useChat();
  const members = useMembers(chat, isNeeded ? id : undefined).items;
  return useMemo(() => {
    const users = new Map<string, Suggestion>();
    for (const { user_id: id, profile } of members) {
      users.set(id, { id, name: profile?.name || id, picture: profile?.avatar_url });
    }
    for (const { sender: id, senderName: name, senderPicture: picture } of isNeeded ? items : []) {
      if (id && !users.has(id)) users.set(id, { id, name, picture });
    }
    users.delete(chat.user);
    return [...users.values()];
  }, [chat, members, items, isNeeded]);
}

/** Returns the users that fit the `@word` before the caret, and where that word starts. */
export function suggest(text: string, caret: number, users: Suggestion[]) {
  const word = /(?<!\S)@([^\s@]*)$/.exec(text.slice(0, caret));
  const prefix = word?.[1]!.toLowerCase() ?? "";
  const fits = ({ id, name }: Suggestion) =>
    [id, ...name.split(/\s+/)].some(part => part.toLowerCase().startsWith(prefix));
  return {
    start: word?.index ?? caret,
    suggestions: word ? users.filter(fits).slice(0, SUGGESTIONS_MAX) : [],
  };
}
