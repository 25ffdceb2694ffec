// Decides which conversations the sidebar shows, and in which order. A row is one conversation of the user.
import { useEffect, useMemo } from "react";
import type { ConversationRow as Row, ListOptions } from "../../api.ts";
import { useEnvironment } from "../components/context.tsx";
import { useConversations } from "../views.ts";

/** A view with a `filter` has all its rows in memory, so a large window costs no further read. */
const LOAD_ROWS = 10_000;

/** Returns all rows of a filter, because an unread one may be far down the list. */
export function useAllRows(filter: Required<ListOptions>["filter"], archived = false): readonly Row[] {
  const { rows, hasMore, loadMore } = useConversations(useEnvironment().chat, { filter, archived });
  useEffect(() => void (hasMore && loadMore(LOAD_ROWS)), [hasMore, rows.length, loadMore]);
  return rows;
}

/** Returns the user's channels, direct conversations and threads. A new message moves none of the first two. */
export function useSections() {
  const { locale } = useEnvironment().texts;
  const rows = useAllRows("withoutThreads");
  const threads = useAllRows("threads");
  return useMemo(() => {
    const { compare } = new Intl.Collator(locale, { numeric: true });
    const sorted = [...rows].sort(
      (one, other) =>
        Number(other.pinned) - Number(one.pinned) ||
        compare(one.title, other.title) ||
        compare(one.id, other.id),
    );
    return { channels: sorted.filter(row => !isDirect(row)), directs: sorted.filter(isDirect), threads };
  }, [rows, threads, locale]);
}

export const isDirect = (row: Row) => row.summary.kind === "CONVERSATION_KIND_DIRECT";

/** Whether a row asks for attention. In a muted conversation only a mention does. */
export const isUnread = (row: Row) => row.mentions > 0 || row.markedUnread || (row.unread > 0 && !row.muted);

/** Keeps `count` rows in their order. It prefers the open one, then mentions, unread, pinned and recent ones. */
export function mostImportant(rows: readonly Row[], count: number, openId?: string): Row[] {
  const rank = (row: Row) =>
    [row.id === openId, row.mentions > 0, isUnread(row), row.pinned, true].indexOf(true);
  const ranked = [...rows].sort((one, other) => rank(one) - rank(other) || other.activeAtMs - one.activeAtMs);
  const kept = new Set(ranked.slice(0, count));
  return rows.filter(row => kept.has(row));
}

/** Returns the first unread row after the open one, or with `step` -1 before it. The search wraps around. */
export function nextUnread(rows: readonly Row[], openId: string | undefined, step: 1 | -1): Row | undefined {
  const ordered = step > 0 ? rows : [...rows].reverse();
  const start = ordered.findIndex(row => row.id === openId) + 1;
  return [...ordered.slice(start), ...ordered.slice(0, start)].find(
    row => row.id !== openId && isUnread(row),
  );
}
