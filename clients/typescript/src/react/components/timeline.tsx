// The scrolling list of a conversation's messages. `useScrolling` decides what is on the screen and which
// pages load, and this file renders it. A `seq` is a message's position, which an unsent item lacks. The row
// is the conversation's entry in the user's list, with its unread counts.
import { memo, useEffect, useImperativeHandle, useState, type KeyboardEvent, type Ref } from "react";
import type { TimelineItem } from "../../api.ts";
import { parentOf } from "../../ids.ts";
import { useMembers } from "../index.ts";
import { useStatus, type LiveTimeline } from "../views.ts";
import { useCommands, type CommandSource } from "./actions.tsx";
import { ViewerHost } from "./attachments.tsx";
import { useEnvironment } from "./context.tsx";
import { daysBetween } from "./formats.ts";
import { IconButton, ICONS } from "./icons.tsx";
import { Item } from "./message.tsx";
import { useDistinctName, useDistinctNames, useUserNames } from "./names.ts";
import { EmptyState } from "./parts.tsx";
import { PlayerDock } from "./player.tsx";
import { useMarkRead } from "./reading.ts";
import { useScrolling } from "./scrolling.ts";
import { useNameList } from "./system.ts";
import { useSummary } from "./text.tsx";
import { BriefToast } from "./toast.tsx";

/** Messages of one sender form a run while they are at most this far apart. */
const RUN_GAP_MS_MAX = 5 * 60 * 1000;

export interface TimelineHandle {
  /** Scrolls to a message and highlights it. Without `seq`, scrolls to the newest one. */
  scrollTo(seq?: number): Promise<void>;
}

export interface TimelineViewProps {
  /** The result of `useTimeline`. */
  timeline: LiveTimeline;
  /** The `seq` to open at, as given to `useTimeline`. Default: the first unread message, or the end. */
  around?: number;
  /** Without these functions, messages have no such buttons. */
  onReply?: (item: TimelineItem) => void;
  onEdit?: (item: TimelineItem) => void;
  /** Called with the message whose thread the user opens. */
  onThread?: (item: TimelineItem) => void;
  className?: string;
  ref?: Ref<TimelineHandle>;
}

/**
 * The messages of a conversation. It fills the height of its parent, renders only the messages on the screen,
 * loads pages while the user scrolls, and marks the messages that the user sees as read.
 */
export function TimelineView(props: TimelineViewProps) {
  const { texts } = useEnvironment();
  // A new conversation resets all state. A new `around` resets only the scrolling, so a player keeps playing.
  const { timeline, around, className = "" } = props;
  return (
    <div key={timeline.id} className={`carillon carillon-timeline ${className}`} dir={texts.dir}>
      <ViewerHost>
        <PlayerDock items={timeline.items}>
          <OpenTimeline key={around} {...props} />
        </PlayerDock>
      </ViewerHost>
    </div>
  );
}

function OpenTimeline({ timeline, around, onReply, onEdit, onThread, ref }: TimelineViewProps) {
  const { chat, texts, formats } = useEnvironment();
  const { id, items, typing, loading, row } = timeline;
  /** The message that had the focus last. It stays rendered, because its menu may be open. */
  const [currentId, setCurrentId] = useState<string>();
  const scrolling = useScrolling(timeline, around, currentId);
  const { scroller, scrollTo, topItem } = scrolling;
  const { source, dialog, ...change } = useCommands(timeline, {
    jumpTo: scrollTo,
    onReply,
    onEdit,
    onThread,
  });
  const { permissions } = source;
  useMarkRead(timeline, scrolling.seenSeq, change.setError);
  useImperativeHandle(ref, () => ({ scrollTo }), [scrollTo]);
  const typingNames = useNameList(typing);
  const { state } = useStatus(chat);

  function renderEmpty() {
    if (loading) return <EmptyState kind="loading" text={texts.loading} />;
    if (isOffline) return <EmptyState kind="offline" text={texts.notLoaded} />;
    return <EmptyState kind="messages" text={texts.noMessages} />;
  }

  // The SDK retries a transient error, so it is shown as the offline state and not as an error.
  const isRetrying = timeline.error?.isTransient;
  const isOffline = isRetrying || state !== "online";
  // The composer's place tells an invited user why there are no messages.
  const isInvited = permissions.sendDenied === "invited";
  const error = change.error ?? (isRetrying || isInvited ? undefined : timeline.error);
  // Without a sign, the first item would look like the start of the conversation.
  const lacksOlder =
    scrolling.first === 0 && (loading || timeline.hasOlder || isRetrying) && !error && !isInvited;

  return (
    <>
      {error && (
        <p className="carillon-error" role="alert">
          {texts.error(error)}
        </p>
      )}
      {lacksOlder ? (
        <div className="carillon-top-day" role="status">
          <span>{isOffline && !loading ? texts.notLoaded : texts.loading}</span>
        </div>
      ) : (
        topItem &&
        daysBetween(topItem.sentAtMs, Date.now()) > 0 && (
          <div className="carillon-top-day">
            <span>{formats.day(topItem.sentAtMs)}</span>
          </div>
        )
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
        {!items.length && !error && !isInvited && renderEmpty()}
        <div ref={scrolling.list} className="carillon-items" hidden={!items.length}>
          {scrolling.rendered.map(index => (
            <div
              key={items[index]!.id}
              ref={scrolling.observe}
              className="carillon-item"
              data-index={index}
              data-current={items[index]!.id === currentId}
              onFocus={() => setCurrentId(items[index]!.id)}
            >
              <Entry {...{ timeline, scrolling, source, index }} />
            </div>
          ))}
        </div>
      </div>
      {typing.length > 0 && (
        <div className="carillon-typing carillon-ellipsis" dir="auto">
          {texts.typing(typingNames, typing.length)}
        </div>
      )}
      <JumpButtons timeline={timeline} scrolling={scrolling} />
      <KnownNames
        groupId={permissions.listMembers && row?.summary.kind === "CONVERSATION_KIND_GROUP" ? id : undefined}
      />
      <Announcement timeline={timeline} />
      {!isOffline && !timeline.error && isMissing(timeline, scrolling.highlightedSeq) && (
        <BriefToast key={scrolling.highlightedSeq} text={texts.missingMessage} />
      )}
      {dialog}
    </>
  );
}

/** Whether the window covers the place of a message, and has no item there. A deleted item speaks for itself. */
function isMissing({ items, loading, hasOlder, hasNewer }: LiveTimeline, seq: number | undefined) {
  if (!seq || loading || items.some(item => item.seq === seq)) return false;
  const seqs = items.flatMap(item => item.seq ?? []);
  return (!hasOlder || seqs[0]! < seq) && (!hasNewer || seqs.at(-1)! > seq);
}

interface PartProps {
  timeline: LiveTimeline;
  scrolling: ReturnType<typeof useScrolling>;
}

/** One item, below the date if it starts a day, and below a marker if it is the first unread one. */
function Entry({ timeline, scrolling, source, index }: PartProps & { source: CommandSource; index: number }) {
  const { texts, formats } = useEnvironment();
  const { id, items, receipts, hasOlder } = timeline;
  const { firstUnread } = scrolling;

  const [item, previous] = [items[index]!, items[index - 1]];
  // The first loaded item gets a date only at the conversation's start. Elsewhere an older page could bring
  // an item of the same day, and the date would vanish again.
  const startsDay = previous ? daysBetween(previous.sentAtMs, item.sentAtMs) > 0 : !hasOlder;
  const continuesRun =
    previous?.sender === item.sender &&
    previous.kind !== "system" &&
    item.sentAtMs - previous.sentAtMs <= RUN_GAP_MS_MAX;
  // An unsent item has no `seq`, so no receipt covers it.
  const readers = item.own ? receipts.filter(({ read_seq = 0 }) => read_seq >= (item.seq ?? Infinity)) : [];
  return (
    <>
      {startsDay && <div className="carillon-day">{formats.day(item.sentAtMs)}</div>}
      {index === firstUnread && <div className="carillon-unread">{texts.newMessages}</div>}
      <Item
        item={item}
        source={source}
        first={!continuesRun || startsDay || index === firstUnread}
        withSender={!parentOf(id).startsWith("direct:")}
        readCount={readers.length}
        highlighted={item.seq !== undefined && item.seq === scrolling.highlightedSeq}
      />
    </>
  );
}

/** The buttons that scroll to the next mention that the user has not seen, and to the newest message. */
function JumpButtons({ timeline: { row, readSeq }, scrolling }: PartProps) {
  const { texts } = useEnvironment();
  const { scrollTo } = scrolling;
  const mentionSeq = (row?.mentions && row.summary.state?.next_mention_seq) || 0;
  return (
    <div className="carillon-jumps">
      {mentionSeq > Math.max(readSeq, scrolling.seenSeq ?? 0) && (
        <span data-count={row!.mentions}>
          <IconButton path={ICONS.mention} label={texts.toMention} onClick={() => scrollTo(mentionSeq)} />
        </span>
      )}
      {!scrolling.showsEnd && (
        <span data-count={row?.unread || undefined}>
          <IconButton path={ICONS.down} label={texts.toNewest} onClick={() => scrollTo()} />
        </span>
      )}
    </div>
  );
}

/** The up and down keys move the focus from message to message. Tab then reaches a message's buttons. */
function moveFocus(event: KeyboardEvent<HTMLElement>) {
  const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
  const target = event.target as Element;
  // React also passes on the keys of menus and dialogs, whose elements are outside of the list.
  const hasOwnKeys = !event.currentTarget.contains(target) || target.closest("input, textarea, audio, video");
  if (!step || event.defaultPrevented || hasOwnKeys) return;
  const messages = [...event.currentTarget.querySelectorAll("article")];
  const index = messages.findIndex(message => message.contains(target));
  const { bottom } = event.currentTarget.getBoundingClientRect();
  // From the list itself, the first key goes to the lowest message on the screen.
  const next =
    index < 0 ? messages.findLast(one => one.getBoundingClientRect().top < bottom) : messages[index + step];
  next?.focus({ preventScroll: true });
  next?.scrollIntoView({ block: "nearest" });
  event.preventDefault();
}

/**
 * Renders nothing. It registers the names of the user and of the group's members with `useDistinctNames`, so
 * that a sender who imitates one of them is shown with the id.
 */
const KnownNames = memo(function KnownNames({ groupId }: { groupId: string | undefined }) {
  const { chat } = useEnvironment();
  useUserNames(chat, [chat.user]);
  // One read is enough. An open view would give its old names to the suggestions and the member list.
  const [isRead, setRead] = useState(false);
  const { items } = useMembers(chat, isRead ? undefined : groupId);
  useEffect(() => void (items.length && setRead(true)), [items]);
  useDistinctNames(items.map(({ user_id: id, profile }) => ({ id, name: profile?.name || id })));
  return null;
});

/** Tells screen readers the newest message of another user, if it came after the timeline opened. */
function Announcement({ timeline: { items, loading, hasNewer } }: { timeline: LiveTimeline }) {
  const newest = hasNewer ? undefined : items.findLast(item => item.seq !== undefined);
  const [seqAtStart, setSeqAtStart] = useState<number>();
  // The baseline is the newest message when the window first reaches the end. Older ones are not announced.
  if (seqAtStart === undefined && !loading && !hasNewer) setSeqAtStart(newest?.seq ?? 0);
  const name = useDistinctName(newest?.sender, newest?.senderName ?? "");
  const summary = useSummary(newest?.content);
  const isNew = newest?.content && !newest.own && newest.seq! > (seqAtStart ?? Infinity);
  return (
    <div className="carillon-hidden" aria-live="polite">
      {isNew && <span key={newest.id}>{`${name}: ${summary}`}</span>}
    </div>
  );
}
