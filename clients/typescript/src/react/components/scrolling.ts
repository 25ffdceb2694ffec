// Where a timeline scrolls to, when it loads pages, and when it counts as read.
import { useVirtualizer } from "@tanstack/react-virtual";
import { useCallback, useEffect, useLayoutEffect, useRef, useState } from "react";
import type { TimelineItem } from "../../api.ts";
import { useView, type LiveTimeline } from "../views.ts";
import { useChat } from "./context.tsx";

const ITEM_HEIGHT_PX = 48;
/** Space for the toolbar of the first message, and for the typing line below the last one. */
const PADDING_PX = 24;
/** Within this distance from the end, the timeline follows new messages. */
const END_DISTANCE_PX_MAX = 40;
/** The next page loads when the screen is this near to an end of the window. */
const PRELOAD_ITEMS = 10;
const OVERSCAN_ITEMS = 6;
/** A message counts as read when it was on the screen for this time. */
const READ_DELAY_MS = 200;

/** Where to scroll to. Each request is a new object. */
type Target = { place: "unread" | "end" } | { place: "message"; seq: number };

/** Returns the index of the first message that was unread when the timeline opened, or -1. */
export function useFirstUnread({ items, row, readSeq, loading, hasOlder }: LiveTimeline): number {
  const [readAtStart, setReadAtStart] = useState<number>();
  if (readAtStart === undefined && row && !loading) setReadAtStart(row.unread ? readSeq : Infinity);
  const isUnread = ({ seq = 0, own, kind }: TimelineItem) =>
    seq > (readAtStart ?? Infinity) && !own && kind !== "system";
  const index = items.findIndex(isUnread);
  const hasEarlierUnread = hasOlder && (items[0]?.seq ?? 0) > (readAtStart ?? Infinity) + 1;
  return hasEarlierUnread ? -1 : index;
}

export function useScrolling(timeline: LiveTimeline, firstUnread: number, around: number | undefined) {
  const { items, loading, hasOlder, hasNewer, loadOlder, loadNewer, jumpTo } = timeline;
  const scroller = useRef<HTMLDivElement>(null);
  const hadNewer = useRef(false);
  const [target, setTarget] = useState<Target | undefined>(
    around ? { place: "message", seq: around } : { place: "unread" },
  );
  const [moving, setMoving] = useState(false);
  const [highlightedSeq, setHighlightedSeq] = useState(around);
  const virtualizer = useVirtualizer({
    count: items.length,
    getScrollElement: () => scroller.current,
    getItemKey: useCallback((index: number) => items[index]!.id, [items]),
    estimateSize: () => ITEM_HEIGHT_PX,
    overscan: OVERSCAN_ITEMS,
    paddingStart: PADDING_PX / 2,
    paddingEnd: PADDING_PX,
    anchorTo: "end",
    // A page of newer messages is appended, too, and the reader must not skip it.
    followOnAppend: !hasNewer && !hadNewer.current,
    scrollEndThreshold: END_DISTANCE_PX_MAX,
  });
  // An older page changes the height of the message after it. By default the virtualizer ignores that
  // while the user scrolls up, and the screen jumps.
  virtualizer.shouldAdjustScrollPositionOnItemSizeChange = (item, _, { scrollOffset }) =>
    item.start < (scrollOffset ?? 0);
  useEffect(() => void (hadNewer.current = hasNewer));

  useLayoutEffect(() => {
    if (!target || loading || !items.length) return;
    // New items repeat the scroll, which ends the previous one.
    let replaced = false;
    const onSettled = () => replaced || setTarget(now => (now === target ? undefined : now));
    if (target.place === "message") {
      const index = items.findIndex(({ seq = 0 }) => seq >= target.seq);
      virtualizer.scrollToIndex(index < 0 ? items.length - 1 : index, { align: "center", onSettled });
    } else if (target.place === "unread" && firstUnread >= 0) {
      virtualizer.scrollToIndex(firstUnread, { align: "start", onSettled });
    } else virtualizer.scrollToEnd({ onSettled });
    return () => void (replaced = true);
  }, [target, loading, items, firstUnread, virtualizer]);

  // The end stays in view when the composer grows, or a phone shows its keyboard.
  useEffect(() => {
    const element = scroller.current!;
    let height = element.clientHeight;
    const observer = new ResizeObserver(() => {
      const loss = height - element.clientHeight;
      height = element.clientHeight;
      const distance = element.scrollHeight - element.scrollTop - height;
      if (loss > 0 && distance <= loss + END_DISTANCE_PX_MAX) element.scrollTop = element.scrollHeight;
    });
    observer.observe(element);
    return () => observer.disconnect();
  }, []);

  const visible = virtualizer.getVirtualItems();
  const { startIndex = 0, endIndex = -1 } = virtualizer.range ?? {};
  const settled = !loading && !moving && !(target && items.length);
  const nearStart = settled && hasOlder && startIndex < PRELOAD_ITEMS;
  const nearEnd = settled && hasNewer && endIndex >= items.length - PRELOAD_ITEMS;
  const [firstId, lastId] = [items[0]?.id, items.at(-1)?.id];
  useEffect(() => void (nearStart && loadOlder()), [nearStart, firstId, loadOlder]);
  useEffect(() => void (nearEnd && loadNewer()), [nearEnd, lastId, loadNewer]);

  const latest = useRef(timeline);
  useEffect(() => void (latest.current = timeline));

  // The virtualizer follows only plain appends. A reader at the end must also follow when the window has
  // a gap for a short time, because the list learned of a message before the timeline did.
  const following = useRef(false);
  useEffect(() => {
    const element = scroller.current!;
    const update = () => {
      const distance = element.scrollHeight - element.scrollTop - element.clientHeight;
      following.current = distance <= END_DISTANCE_PX_MAX && (following.current || !latest.current.hasNewer);
    };
    following.current = false;
    if (target || moving) return;
    update();
    element.addEventListener("scroll", update);
    return () => element.removeEventListener("scroll", update);
  }, [target, moving]);
  useLayoutEffect(() => {
    if (following.current) virtualizer.scrollToEnd();
  }, [lastId, virtualizer]);

  /** Scrolls to a message, or to the end. Moves the window if it lacks that place. */
  const scrollTo = useCallback(
    async (seq?: number) => {
      const { items, hasNewer } = latest.current;
      if (seq ? !items.some(item => item.seq === seq) : hasNewer) {
        setMoving(true);
        await jumpTo(seq);
        setMoving(false);
      }
      setHighlightedSeq(seq);
      setTarget(seq ? { place: "message", seq } : { place: "end" });
    },
    [jumpTo],
  );

  const lastSeen = settled ? items.findLast((item, index) => index <= endIndex && item.seq) : undefined;
  const atEnd = !hasNewer && endIndex >= items.length - 1;
  return {
    scroller,
    virtualizer,
    visible,
    scrollTo,
    highlightedSeq,
    seenSeq: lastSeen?.seq,
    showsEnd: atEnd || !settled,
  };
}

/**
 * Moves the read position to the last message on the screen, while the user is active. An idle page that read
 * messages would cancel the notifications of the user's phone.
 */
export function useMarkRead(
  { row, readSeq, markRead }: LiveTimeline,
  seenSeq = 0,
  onError: (error: Error) => void,
) {
  const isActive = useView(useChat().active);
  const isDue = isActive && row !== undefined && seenSeq > readSeq;
  const seen = useRef(seenSeq);
  useEffect(() => void (seen.current = seenSeq));
  // The timer does not restart for each message, or a busy conversation would never count as read.
  useEffect(() => {
    if (!isDue) return;
    const timer = setTimeout(() => markRead(seen.current).catch(onError), READ_DELAY_MS);
    return () => clearTimeout(timer);
  }, [isDue, readSeq, markRead, onError]);
}
