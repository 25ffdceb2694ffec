import { useImperativeHandle, useMemo, useState, type KeyboardEvent, type Ref } from "react";
import type { TimelineItem } from "../../api.ts";
import { useStatus, type LiveTimeline } from "../views.ts";
import { useEnvironment } from "./context.tsx";
import { daysBetween } from "./formats.ts";
import { IconButton, ICONS } from "./icons.tsx";
import { summarize } from "./markup.ts";
import { Message, SystemLine, type MessageActions } from "./message.tsx";
import { ReportDialog } from "./report.tsx";
import { useFirstUnread, useMarkRead, useScrolling } from "./scrolling.ts";
import { useNameList } from "./system.ts";

/** Messages of one sender form a run while they are at most this far apart. */
const RUN_GAP_MS_MAX = 5 * 60 * 1000;

export interface TimelineHandle {
  /** Scrolls to a message and highlights it. Without `seq`, scrolls to the newest one. */
  scrollTo(seq?: number): Promise<void>;
}

export interface TimelineViewProps {
  /** The result of `useTimeline`. */
  timeline: LiveTimeline;
  /** The `seq` to show first, as given to `useTimeline`. Default: the first unread message, or the end. */
  around?: number;
  /** Without these functions, messages have no such buttons. */
  onReply?: (item: TimelineItem) => void;
  onEdit?: (item: TimelineItem) => void;
  className?: string;
  ref?: Ref<TimelineHandle>;
}

/**
 * The messages of a conversation. It fills the height of its parent, renders only the messages on the screen,
 * loads pages while the user scrolls, and marks the messages that the user sees as read.
 */
export function TimelineView(props: TimelineViewProps) {
  return <OpenTimeline key={`${props.timeline.id} ${props.around}`} {...props} />;
}

function OpenTimeline({ timeline, around, onReply, onEdit, className = "", ref }: TimelineViewProps) {
  const { chat, texts, formats } = useEnvironment();
  const { items, receipts, typing, loading, hasOlder } = timeline;
  const [changeError, setChangeError] = useState<Error>();
  const firstUnread = useFirstUnread(timeline);
  const scrolling = useScrolling(timeline, firstUnread, around);
  const { scroller, virtualizer, scrollTo } = scrolling;
  useMarkRead(timeline, scrolling.seenSeq, setChangeError);
  useImperativeHandle(ref, () => ({ scrollTo }), [scrollTo]);
  const typingNames = useNameList(typing);
  // The item as the user saw it: its sender may delete the message while the dialog is open.
  const [reported, setReported] = useState<TimelineItem>();
  const canReport = useStatus(chat).features.includes("moderation");

  const { react, unreact, delete: remove, retry, discard } = timeline;
  const actions = useMemo(
    (): MessageActions => ({
      ...{ react, unreact, delete: remove, retry, discard },
      ...{ jumpTo: scrollTo, reply: onReply, edit: onEdit },
      startReport: canReport ? setReported : undefined,
      report: change => void change.then(() => setChangeError(undefined), setChangeError),
    }),
    [react, unreact, remove, retry, discard, scrollTo, onReply, onEdit, canReport],
  );

  function renderItem(index: number) {
    const [item, previous] = [items[index]!, items[index - 1]];
    const startsDay = previous ? daysBetween(previous.sentAtMs, item.sentAtMs) > 0 : !hasOlder;
    const continuesRun =
      previous?.sender === item.sender &&
      previous.kind !== "system" &&
      item.sentAtMs - previous.sentAtMs <= RUN_GAP_MS_MAX;
    const readers = item.own ? receipts.filter(({ read_seq = 0 }) => read_seq >= (item.seq ?? Infinity)) : [];
    return (
      <>
        {startsDay && <div className="carillon-day">{formats.day(item.sentAtMs)}</div>}
        {index === firstUnread && <div className="carillon-unread">{texts.newMessages}</div>}
        {item.kind === "system" ? (
          <SystemLine item={item} />
        ) : (
          <Message
            item={item}
            actions={actions}
            first={!continuesRun || startsDay || index === firstUnread}
            withSender={!timeline.id.startsWith("direct:")}
            readCount={readers.length}
            highlighted={item.seq !== undefined && item.seq === scrolling.highlightedSeq}
          />
        )}
      </>
    );
  }

  const isWaiting = timeline.error?.isTransient;
  const error = changeError ?? (isWaiting ? undefined : timeline.error);
  return (
    <div className={`carillon carillon-timeline ${className}`}>
      {error && (
        <p className="carillon-error" role="alert">
          {texts.error(error)}
        </p>
      )}
      {/* Scrolling adds elements, too, so the log is silent and `Announcement` speaks for it. */}
      <div
        ref={scroller}
        className="carillon-scroller"
        role="log"
        aria-live="off"
        aria-label={texts.messages}
        aria-busy={loading}
        tabIndex={0}
        onKeyDown={moveFocus}
      >
        {!items.length && !error && (
          <p className="carillon-empty">
            {loading ? texts.loading : isWaiting ? texts.notLoaded : texts.noMessages}
          </p>
        )}
        <div className="carillon-items" style={{ height: virtualizer.getTotalSize() }} hidden={!items.length}>
          {scrolling.visible.map(({ key, index, start }) => (
            <div
              key={key}
              ref={virtualizer.measureElement}
              className="carillon-item"
              style={{ top: start }}
              data-index={index}
            >
              {renderItem(index)}
            </div>
          ))}
        </div>
      </div>
      {typing.length > 0 && (
        <div className="carillon-typing carillon-ellipsis" dir="auto">
          {texts.typing(typingNames, typing.length)}
        </div>
      )}
      {!scrolling.showsEnd && (
        <IconButton
          className="carillon-to-newest"
          path={ICONS.down}
          label={texts.toNewest}
          onClick={() => scrollTo()}
        />
      )}
      <Announcement timeline={timeline} />
      {reported && (
        <ReportDialog
          subject={{ conversationId: timeline.id, userId: reported.sender, messages: [reported] }}
          onClose={() => setReported(undefined)}
        />
      )}
    </div>
  );
}

/** The up and down keys move the focus from message to message. Tab then reaches a message's buttons. */
function moveFocus(event: KeyboardEvent<HTMLElement>) {
  const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
  if (!step || event.defaultPrevented) return;
  const messages = [...event.currentTarget.querySelectorAll("article")];
  const index = messages.findIndex(message => message.contains(event.target as Node));
  const { bottom } = event.currentTarget.getBoundingClientRect();
  const next =
    index < 0 ? messages.findLast(one => one.getBoundingClientRect().top < bottom) : messages[index + step];
  next?.focus({ preventScroll: true });
  next?.scrollIntoView({ block: "nearest" });
  event.preventDefault();
}

/** Tells screen readers the newest message of another user, if it came after the timeline opened. */
function Announcement({ timeline: { items, loading, hasNewer } }: { timeline: LiveTimeline }) {
  const { texts } = useEnvironment();
  const newest = hasNewer ? undefined : items.findLast(item => item.seq !== undefined);
  const [seqAtStart, setSeqAtStart] = useState<number>();
  if (seqAtStart === undefined && !loading && !hasNewer) setSeqAtStart(newest?.seq ?? 0);
  const isNew = newest?.content && !newest.own && newest.seq! > (seqAtStart ?? Infinity);
  return (
    <div className="carillon-hidden" aria-live="polite">
      {isNew && <span key={newest.id}>{`${newest.senderName}: ${summarize(newest.content!, texts)}`}</span>}
    </div>
  );
}
