// The list of the user's conversations, one row for each. The SDK's view holds a window: the first rows, to
// which `loadMore` adds. A virtualizer renders only those on the screen. The focus stays on the list itself,
// and `aria-activedescendant` names the row, because a row's element may be removed by scrolling.
import { useVirtualizer, type Virtualizer } from "@tanstack/react-virtual";
import {
  memo,
  useCallback,
  useEffect,
  useId,
  useLayoutEffect,
  useMemo,
  useRef,
  useState,
  type KeyboardEvent,
} from "react";
import type { ConversationRow, ListOptions } from "../../api.ts";
import { parentOf } from "../../ids.ts";
import { useConversations, useStatus, type LiveConversationList } from "../views.ts";
import { Avatar } from "./avatar.tsx";
import { MentionBadge, UnreadBadge } from "./badges.tsx";
import { useEnvironment } from "./context.tsx";
import { useUnnamedTitle } from "./group.ts";
import { Icon, ICONS, Sign } from "./icons.tsx";
import { useDistinctName } from "./names.ts";
import { Boundary, EmptyState } from "./parts.tsx";
import { deletionText, useSystemText } from "./system.ts";
import { useSummary } from "./text.tsx";

/** An estimate for rows that are not rendered yet. The virtualizer measures the others. */
const ROW_HEIGHT_PX = 66;
/** The next rows load when the screen is this near to the end of the window. */
const PRELOAD_ROWS = 20;
const LOAD_ROWS = 250;
const OVERSCAN_ROWS = 5;
const PAGE_KEY_ROWS = 10;

export interface ConversationListViewProps extends ListOptions {
  /** The full id of the open conversation. */
  selectedId?: string;
  onSelect: (id: string, row: ConversationRow) => void;
  /** What the list says without rows, such as "No mentions" for that `filter`. */
  emptyText?: string;
  className?: string;
}

/**
 * The conversation list. It fills the height of its parent, and renders only the rows on the screen. Without a
 * `filter`, threads have a list of their own, so that they push no conversation off the screen.
 */
export function ConversationListView({ className = "", ...props }: ConversationListViewProps) {
  const { chat, texts } = useEnvironment();
  const { archived, filter, selectedId } = props;
  const [wantsThreads, setWantsThreads] = useState(false);
  const isSplit = !archived && !filter;
  const showsThreads = isSplit && wantsThreads;
  // The filter `withoutThreads` would read all rows of the store. This list reads only its window.
  const all = useConversations(chat, { archived, filter });
  const rows = useMemo(() => (isSplit ? all.rows.filter(row => !row.root) : all.rows), [all.rows, isSplit]);
  const threads = isSplit ? all.rows.filter(row => row.root) : [];
  // A thread with unread replies may be beyond the window.
  const hasThreads = showsThreads || (isSplit && all.rows.some(row => row.root || row.unreadReplies));

  return (
    <div className={`carillon carillon-list ${className}`} dir={texts.dir}>
      {hasThreads && (
        <div className="carillon-tabs">
          <ListButton
            label={texts.conversations}
            rows={rows}
            isShown={!showsThreads}
            show={() => setWantsThreads(false)}
          />
          <ListButton
            label={texts.threads}
            rows={threads}
            isShown={showsThreads}
            show={() => setWantsThreads(true)}
          />
        </div>
      )}
      {showsThreads ? (
        <ThreadRows {...props} />
      ) : (
        <Rows
          {...props}
          list={all}
          rows={rows}
          selectedId={isSplit ? selectedId && parentOf(selectedId) : selectedId}
        />
      )}
    </div>
  );
}

/** Switches to a list. While the other one shows, it has the counts of its rows. */
function ListButton(props: {
  label: string;
  rows: readonly ConversationRow[];
  isShown: boolean;
  show(): void;
}) {
  const { label, rows, isShown, show } = props;
  const sum = (countOf: (row: ConversationRow) => number) => rows.reduce((all, row) => all + countOf(row), 0);
  return (
    <button type="button" aria-pressed={isShown} onClick={show}>
      {label}
      {!isShown && <MentionBadge count={sum(row => row.mentions)} />}
      {!isShown && <UnreadBadge count={sum(row => (row.muted ? 0 : row.unread))} />}
    </button>
  );
}

function ThreadRows(props: ConversationListViewProps) {
  const list = useConversations(useEnvironment().chat, { filter: "threads" });
  return <Rows {...props} filter="threads" list={list} rows={list.rows} />;
}

interface RowsProps extends ConversationListViewProps {
  list: LiveConversationList;
  /** Those of the list's rows that it shows. */
  rows: readonly ConversationRow[];
}

function Rows({ selectedId, onSelect, archived, filter, emptyText, list, rows }: RowsProps) {
  const { texts } = useEnvironment();
  const { loading, hasMore, loadMore } = list;
  const scroller = useRef<HTMLDivElement>(null);
  const activeElementId = useId();
  const [activeId, setActiveId] = useState<string>();
  const virtualizer = useVirtualizer({
    count: rows.length,
    getScrollElement: () => scroller.current,
    getItemKey: useCallback((index: number) => rows[index]!.id, [rows]),
    estimateSize: () => ROW_HEIGHT_PX,
    overscan: OVERSCAN_ROWS,
  });

  const visible = virtualizer.getVirtualItems();
  const pointerY = useSteadyRows(virtualizer, rows);
  const nearEnd = hasMore && (virtualizer.range?.endIndex ?? 0) >= rows.length - PRELOAD_ROWS;
  // The length repeats the effect if the end is still near after a page.
  useEffect(() => void (nearEnd && loadMore(LOAD_ROWS)), [nearEnd, list.rows.length, loadMore]);

  // The active row is the one that the keys have moved to, else the open conversation.
  const activeIndex = Math.max(
    0,
    rows.findIndex(row => row.id === (activeId ?? selectedId)),
  );

  function select(row: ConversationRow) {
    setActiveId(undefined);
    onSelect(row.id, row);
  }

  function onKeyDown(event: KeyboardEvent) {
    const steps = { ArrowDown: 1, ArrowUp: -1, PageDown: PAGE_KEY_ROWS, PageUp: -PAGE_KEY_ROWS };
    const step = { ...steps, Home: -rows.length, End: rows.length }[event.key];
    if (step) {
      const index = Math.max(0, Math.min(activeIndex + step, rows.length - 1));
      setActiveId(rows[index]?.id);
      virtualizer.scrollToIndex(index);
    } else if (event.key === "Enter" || event.key === " ") select(rows[activeIndex]!);
    else return;
    event.preventDefault();
  }

  return (
    <>
      {!rows.length && <NoRows loading={loading || hasMore} archived={archived} text={emptyText} />}
      <div
        ref={scroller}
        className="carillon-scroller"
        hidden={!rows.length}
        role="listbox"
        tabIndex={0}
        aria-label={filter === "threads" ? texts.threads : texts.conversations}
        aria-activedescendant={
          visible.some(({ index }) => index === activeIndex) ? activeElementId : undefined
        }
        onKeyDown={onKeyDown}
        onPointerMove={event => (pointerY.current = event.clientY)}
        onPointerLeave={() => (pointerY.current = 0)}
      >
        <div style={{ position: "relative", height: virtualizer.getTotalSize() }}>
          {visible.map(({ key, index, start }) => (
            <div
              key={key}
              ref={virtualizer.measureElement}
              id={index === activeIndex ? activeElementId : undefined}
              className="carillon-row"
              style={{ top: start }}
              role="option"
              aria-selected={key === selectedId}
              aria-setsize={hasMore ? -1 : rows.length}
              aria-posinset={index + 1}
              data-index={index}
              data-active={index === activeIndex}
              onClick={() => select(rows[index]!)}
            >
              <Row row={rows[index]!} selected={key === selectedId} />
            </div>
          ))}
        </div>
      </div>
    </>
  );
}

/** Says why the list has no rows. */
function NoRows({ loading, archived, text }: { loading: boolean; archived?: boolean; text?: string }) {
  const { chat, texts } = useEnvironment();
  const { state } = useStatus(chat);
  // Only the cluster knows that there are no conversations.
  if (state !== "online" && state !== "connecting")
    return <EmptyState kind="offline" text={texts.listNotLoaded} />;
  if (loading || state === "connecting") return <EmptyState kind="loading" text={texts.loading} />;
  if (archived) return <EmptyState kind="archive" text={text ?? texts.nothingArchived} />;
  return <EmptyState kind="conversations" text={text ?? texts.noConversations} />;
}

/**
 * Keeps the rows of a scrolled list in place while other rows move to the top. The row under the pointer
 * matters most, because the user may be about to click it. The caller stores the pointer's position in the
 * result.
 */
function useSteadyRows(virtualizer: Virtualizer<HTMLDivElement, Element>, rows: readonly ConversationRow[]) {
  const visible = virtualizer.getVirtualItems();
  // 0 means that the pointer is outside of the list. The anchor is then the first row on the screen.
  const pointerY = useRef(0);
  const shown = useRef({ rows, visible });
  useLayoutEffect(() => {
    const before = shown.current;
    shown.current = { rows, visible };
    const element = virtualizer.scrollElement;
    // At the top, the user wants to see new rows arrive.
    if (before.rows === rows || !element?.scrollTop) return;

    // The anchor is the first row from the pointer on that has not changed its own place in the order.
    const offset = element.scrollTop + Math.max(0, pointerY.current - element.getBoundingClientRect().top);
    // A row changes its own place when it gets a message or a pin. Rows above the pointer are the fallback.
    const anchors = [...before.visible.filter(({ end }) => end > offset), ...before.visible];
    for (const { index, start } of anchors) {
      const { id, activeAtMs, pinned } = before.rows[index]!;
      const now = rows.findIndex(
        row => row.id === id && row.activeAtMs === activeAtMs && row.pinned === pinned,
      );
      if (now < 0) continue;
      if (now === index) return;
      element.scrollTop += virtualizer.measurementsCache[now]!.start - start;
      // The browser's own event may come after the next change of the rows.
      return queueMicrotask(() => element.dispatchEvent(new Event("scroll")));
    }
  });
  return pointerY;
}

export interface ConversationRowProps {
  row: ConversationRow;
  selected: boolean;
}

const Row = memo(function Row(props: ConversationRowProps) {
  const { ConversationRow: Part = DefaultConversationRow } = useEnvironment().parts;
  return (
    <Boundary subject={props.row} fallback={<bdi className="carillon-ellipsis">{props.row.title}</bdi>}>
      <Part {...props} />
    </Boundary>
  );
});

/** The inside of a row: picture, title, time, preview and counts. The list handles clicks and keys. */
export function DefaultConversationRow({ row }: ConversationRowProps) {
  const { texts, formats } = useEnvironment();
  const preview = usePreview(row);
  // The title of a direct conversation is the other user's name, which gets the id if it is ambiguous.
  const userId = row.summary.name ? undefined : row.summary.other_user?.user_id;
  const known = useUnnamedTitle(row.summary.name ? undefined : parentOf(row.id)) ?? row.title;
  const name = useDistinctName(userId, known);
  // `row.root` is set for a thread: the message that it replies to. Without a preview, that one is deleted.
  const rootText = useSummary(row.root?.preview ? row.summary.root?.content : undefined) || texts.thread;
  const title = row.root ? texts.threadTitle(name, rootText) : name;

  return (
    <>
      <Avatar name={known} userId={userId} picture={row.picture} />
      <span className="carillon-row-lines">
        <span className="carillon-row-line">
          <bdi className="carillon-row-title carillon-ellipsis">{title}</bdi>
          {row.activeAtMs > 0 && <time dir="auto">{formats.recent(row.activeAtMs)}</time>}
        </span>
        <span className="carillon-row-line">
          {row.draft && <bdi className="carillon-row-draft">{texts.draft}</bdi>}
          <bdi className="carillon-row-preview carillon-ellipsis">{row.draft || preview}</bdi>
          {row.muted && (
            <Sign label={texts.mutedSign} className="carillon-delivery">
              <Icon path={ICONS.muted} />
            </Sign>
          )}
          {row.pinned && (
            <Sign label={texts.pinned} className="carillon-delivery">
              <Icon path={ICONS.pin} />
            </Sign>
          )}
          <MentionBadge count={row.mentions} />
          {row.unreadReplies > 0 && (
            <Sign label={texts.unreadReplies(row.unreadReplies)} className="carillon-delivery">
              <Icon path={ICONS.thread} />
              {row.unreadReplies}
            </Sign>
          )}
          {row.markedUnread && !row.unread && !row.mentions && (
            <Sign label={texts.markedUnread} className="carillon-badge" />
          )}
          <UnreadBadge count={row.unread} muted={row.muted} />
        </span>
      </span>
    </>
  );
}

function usePreview({ summary: { last_message: message, last_sender, kind } }: ConversationRow): string {
  const { chat, texts } = useEnvironment();
  const senderId = message?.sender_id ?? "";
  const name = useDistinctName(senderId, last_sender?.name || senderId);
  const systemText = useSystemText(message?.system, senderId);
  const text = useSummary(message?.content);
  if (!message?.content) return message?.deletion ? deletionText(message.deletion, texts) : systemText;
  if (senderId === chat.user) return `${texts.you}: ${text}`;
  return kind === "CONVERSATION_KIND_DIRECT" ? text : `${name}: ${text}`;
}
