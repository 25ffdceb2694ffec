import { useVirtualizer } from "@tanstack/react-virtual";
import { memo, useCallback, useEffect, useId, useRef, useState, type KeyboardEvent } from "react";
import type { ConversationRow } from "../../api.ts";
import { useConversations, useStatus } from "../views.ts";
import { Avatar } from "./avatar.tsx";
import { useEnvironment } from "./context.tsx";
import { Icon, ICONS, Sign } from "./icons.tsx";
import { Boundary, EmptyState } from "./parts.tsx";
import { deletionText, useSystemText } from "./system.ts";
import { useSummary } from "./text.tsx";

const ROW_HEIGHT_PX = 66;
/** The next rows load when the screen is this near to the end of the window. */
const PRELOAD_ROWS = 20;
const LOAD_ROWS = 250;
const OVERSCAN_ROWS = 5;
const PAGE_KEY_ROWS = 10;
const BADGE_COUNT_MAX = 99;

export interface ConversationListViewProps {
  /** The full id of the open conversation. */
  selectedId?: string;
  onSelect: (id: string, row: ConversationRow) => void;
  /** Shows the archived conversations instead of the others. */
  archived?: boolean;
  className?: string;
}

/** The conversation list. It fills the height of its parent, and renders only the rows on the screen. */
export function ConversationListView({
  selectedId,
  onSelect,
  archived,
  className = "",
}: ConversationListViewProps) {
  const { chat, texts } = useEnvironment();
  const { rows, loading, hasMore, loadMore } = useConversations(chat, { archived });
  const { state } = useStatus(chat);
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
  const nearEnd = hasMore && (virtualizer.range?.endIndex ?? 0) >= rows.length - PRELOAD_ROWS;
  useEffect(() => void (nearEnd && loadMore(LOAD_ROWS)), [nearEnd, rows.length, loadMore]);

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

  function renderEmpty() {
    // Only the cluster knows that there are no conversations.
    if (state !== "online" && state !== "connecting")
      return <EmptyState kind="offline" text={texts.listNotLoaded} />;
    if (loading || state === "connecting") return <EmptyState kind="loading" text={texts.loading} />;
    if (archived) return <EmptyState kind="archive" text={texts.nothingArchived} />;
    return <EmptyState kind="conversations" text={texts.noConversations} />;
  }

  return (
    <div className={`carillon carillon-list ${className}`} dir={texts.dir}>
      {!rows.length && renderEmpty()}
      <div
        ref={scroller}
        className="carillon-scroller"
        hidden={!rows.length}
        role="listbox"
        tabIndex={0}
        aria-label={texts.conversations}
        aria-activedescendant={
          visible.some(({ index }) => index === activeIndex) ? activeElementId : undefined
        }
        onKeyDown={onKeyDown}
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
    </div>
  );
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
  return (
    <>
      <Avatar name={row.title} picture={row.picture} />
      <span className="carillon-row-lines">
        <span className="carillon-row-line">
          <bdi className="carillon-row-title carillon-ellipsis">{row.title}</bdi>
          {row.activeAtMs > 0 && <time dir="auto">{formats.recent(row.activeAtMs)}</time>}
        </span>
        <span className="carillon-row-line">
          {row.draft && <bdi className="carillon-row-draft">{texts.draft}</bdi>}
          <bdi className="carillon-row-preview carillon-ellipsis">{row.draft || preview}</bdi>
          {row.pinned && (
            <Sign label={texts.pinned} className="carillon-delivery">
              <Icon path={ICONS.pin} />
            </Sign>
          )}
          {row.mentions > 0 && (
            <Sign label={texts.mentionCount(row.mentions)} className="carillon-badge">
              @
            </Sign>
          )}
          {row.unread > 0 && (
            <Sign label={texts.unreadCount(row.unread)} className="carillon-badge">
              {row.unread > BADGE_COUNT_MAX ? `${BADGE_COUNT_MAX}+` : row.unread}
            </Sign>
          )}
        </span>
      </span>
    </>
  );
}

function usePreview({ summary: { last_message: message, last_sender, kind } }: ConversationRow): string {
  const { chat, texts } = useEnvironment();
  const senderId = message?.sender_id ?? "";
  const systemText = useSystemText(message?.system, senderId);
  const text = useSummary(message?.content);
  if (!message?.content) return message?.deletion ? deletionText(message.deletion, texts) : systemText;
  if (senderId === chat.user) return `${texts.you}: ${text}`;
  return kind === "CONVERSATION_KIND_DIRECT" ? text : `${last_sender?.name || senderId}: ${text}`;
}
