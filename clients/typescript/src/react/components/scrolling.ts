// Where a timeline scrolls to, and when it loads pages. The window is the range of messages that the SDK's
// timeline has loaded. The screen is the part of the window that the user sees.
//
// Three things move the screen: a target, such as the first unread message; following new messages at the
// end; and the user. A target suspends following, and the user's scrolling ends both. Messages count as seen,
// and pages load, only while the screen is `settled`. Otherwise a scroll to a target would mark all that it
// passes as read.
//
// A `seq` is a message's position. The row is the conversation's entry in the user's list, with its unread
// count.
import { defaultRangeExtractor, useVirtualizer, type Range, type Virtualizer } from "@tanstack/react-virtual";
import { useCallback, useEffect, useLayoutEffect, useRef, useState } from "react";
import type { Dispatch, RefObject, SetStateAction } from "react";
import type { LiveTimeline } from "../views.ts";
import { useMemory } from "./hooks.ts";
import { useAttention, useFirstUnread } from "./reading.ts";

/** The estimate for an item that is not measured yet. */
const ITEM_HEIGHT_PX = 48;
/** Space for the typing line below the last message. */
const PADDING_PX = 24;
/** Within this distance from the end, the timeline follows new messages. */
const END_DISTANCE_PX_MAX = 40;
/** The next page loads when the screen is this near to an end of the window. */
const PRELOAD_ITEMS = 10;
/** Space for the date that floats above the messages. */
const DATE_HEIGHT_PX = 32;
const OVERSCAN_ITEMS = 6;

/** Where to scroll to. Each request is a new object. */
type Target = { place: "unread" | "end" } | { place: "message"; seq: number } | Left;
/** Where the user has left a conversation: the first message on the screen, and its distance from the top. */
type Left = { place: "left"; seq: number; topPx: number };

/** What the hooks of this file share. */
interface Scroll {
  timeline: LiveTimeline;
  /** The newest `timeline`, for callbacks that outlive a render. */
  latest: RefObject<LiveTimeline>;
  scroller: RefObject<HTMLDivElement | null>;
  virtualizer: Virtualizer<HTMLDivElement, Element>;
  /** Whether the user is at the end, so that the screen follows new messages. */
  following: RefObject<boolean>;
  /** Unset once the screen has reached it, or the user has interrupted the scroll. */
  target: Target | undefined;
  setTarget: Dispatch<SetStateAction<Target | undefined>>;
  /** Whether the window of loaded messages is moving to a far message. */
  moving: boolean;
  /** Whether nothing but the user moves the screen: the window has loaded, and has no target. */
  settled: boolean;
}

type Unread = ReturnType<typeof useFirstUnread>;

/**
 * Scrolls a timeline. It opens at the message `around`, else where the user has left it, else at the first
 * unread message, else at the end. `keptId` is an item that stays rendered when it leaves the screen.
 */
export function useScrolling(timeline: LiveTimeline, around: number | undefined, keptId: string | undefined) {
  const { items, loading, hasOlder, hasNewer, loadOlder, loadNewer, jumpTo } = timeline;
  const unread = useFirstUnread(timeline);
  const scroller = useRef<HTMLDivElement>(null);
  const following = useRef(false);
  const latest = useRef(timeline);
  useEffect(() => void (latest.current = timeline));

  const left = useMemory<Left>(`place ${timeline.id}`);
  const [target, setTarget] = useState<Target | undefined>(
    around ? { place: "message", seq: around } : (left.get() ?? { place: "unread" }),
  );
  const [moving, setMoving] = useState(false);
  const [highlightedSeq, setHighlightedSeq] = useState(around);
  // An empty timeline never reaches its target, so the target does not count there.
  const settled = !loading && !moving && !(target && items.length);
  const virtualizer = useItemVirtualizer(timeline, scroller, target, keptId);
  const scroll = { timeline, latest, scroller, virtualizer, following, target, setTarget, moving, settled };

  const begun = useScrollToTarget(scroll, unread);
  useEndInView(scroller);

  // Load the next page before the user reaches an end of the window.
  const visible = virtualizer.getVirtualItems();
  const { startIndex = 0, endIndex = -1 } = virtualizer.range ?? {};
  const nearStart = settled && hasOlder && startIndex < PRELOAD_ITEMS;
  const nearEnd = settled && hasNewer && endIndex >= items.length - PRELOAD_ITEMS;
  // A new first or last item repeats the effect, in case the end is still near after a page.
  const [firstId, lastId] = [items[0]?.id, items.at(-1)?.id];
  useEffect(() => void (nearStart && loadOlder()), [nearStart, firstId, loadOlder]);
  useEffect(() => void (nearEnd && loadNewer()), [nearEnd, lastId, loadNewer]);

  useFollowing(scroll, begun);
  // In a busy room, new messages would push what the user reads out of the window within a second.
  // `keep` holds that message in the window.
  useEffect(() => timeline.keep(following.current || !settled ? undefined : items[startIndex]?.seq));
  useRememberedPlace(scroll, left);
  const isWatching = useReturnToUnread(scroll, unread);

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

  const lastSeen =
    settled && isWatching ? items.findLast((item, index) => index <= endIndex && item.seq) : undefined;
  const atEnd = !hasNewer && endIndex >= items.length - 1;

  return {
    scroller,
    virtualizer,
    visible,
    scrollTo,
    firstUnread: unread.firstUnread,
    highlightedSeq,
    topItem: virtualizer.scrollOffset ? items[startIndex] : undefined,
    seenSeq: lastSeen?.seq,
    showsEnd: atEnd || !settled,
  };
}

/** Decides which items are rendered, and keeps the screen still while pages arrive. */
function useItemVirtualizer(
  { items, hasNewer }: LiveTimeline,
  scroller: Scroll["scroller"],
  target: Target | undefined,
  keptId: string | undefined,
) {
  const keptIndex = items.findIndex(({ id }) => id === keptId);
  // `hasNewer` of the previous render. It is true while the last page of newer messages is appended.
  const hadNewer = useRef(false);

  const virtualizer = useVirtualizer({
    count: items.length,
    getScrollElement: () => scroller.current,
    getItemKey: useCallback((index: number) => items[index]!.id, [items]),
    estimateSize: () => ITEM_HEIGHT_PX,
    overscan: OVERSCAN_ITEMS,
    rangeExtractor: useCallback(
      (range: Range) =>
        [...new Set([keptIndex, ...defaultRangeExtractor(range)])]
          .filter(at => at >= 0)
          .sort((a, b) => a - b),
      [keptIndex],
    ),
    paddingStart: PADDING_PX / 2,
    paddingEnd: PADDING_PX,
    scrollPaddingStart: target?.place === "left" ? target.topPx : DATE_HEIGHT_PX,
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

  return virtualizer;
}

/**
 * Loads the messages at the target, and scrolls to it. Returns a ref with the target whose scroll has begun.
 */
function useScrollToTarget(scroll: Scroll, { firstUnread, unloadedSeq }: Unread) {
  const { latest, virtualizer, following, target, setTarget } = scroll;
  const { items, loading, jumpTo } = scroll.timeline;

  // The window opens at the end, which may be far from the target. One try is enough.
  const [loadedFor, setLoadedFor] = useState<Target>();
  // A `message` target needs no load: `scrollTo` or the option `around` has moved the window already.
  const farSeq = target?.place === "left" ? target.seq : target?.place === "unread" ? unloadedSeq : undefined;
  const seqToLoad = target !== loadedFor && !loading ? farSeq : undefined;

  useEffect(
    () => void (seqToLoad && jumpTo(seqToLoad).then(() => setLoadedFor(target))),
    [seqToLoad, target, jumpTo],
  );

  /** The user can interrupt only a scroll that has begun. Else the unread messages would load and scroll by. */
  const begun = useRef<Target>(undefined);

  useLayoutEffect(() => {
    begun.current = undefined;
    if (!target || loading || seqToLoad || !items.length) return;
    begun.current = target;

    // New items repeat the scroll, which ends the previous one.
    let replaced = false;
    const onSettled = () => replaced || setTarget(now => (now === target ? undefined : now));
    // A message may be deleted or not shown, so the next one stands in. If the first unread one could not be
    // loaded, the top of the window is nearest to it.
    if ("seq" in target) {
      const align = target.place === "left" ? "start" : "center";
      const index = items.findIndex(({ seq = 0 }) => seq >= target.seq);
      virtualizer.scrollToIndex(index < 0 ? items.length - 1 : index, { align, onSettled });
    } else if (target.place === "unread" && firstUnread >= 0) {
      virtualizer.scrollToIndex(firstUnread, { align: "start", onSettled });
    } else if (target.place === "unread" && unloadedSeq) virtualizer.scrollToIndex(0, { onSettled });
    else {
      virtualizer.scrollToEnd({
        onSettled() {
          // The list may know of unread messages before the window has them. They must not scroll by.
          const { hasNewer, row } = latest.current;
          const awaitsUnread = target.place === "unread" && hasNewer && row?.unread;
          // In a busy room, the end has moved on before the next render.
          if (!replaced) following.current = !awaitsUnread;
          onSettled();
        },
      });
    }
    return () => void (replaced = true);
  }, [target, loading, seqToLoad, unloadedSeq, items, firstUnread, virtualizer]);

  return begun;
}

/** Keeps the end in view when the composer grows, or a phone shows its keyboard. */
function useEndInView(scroller: Scroll["scroller"]) {
  useEffect(() => {
    const element = scroller.current!;
    let height = element.clientHeight;
    const observer = new ResizeObserver(() => {
      const loss = height - element.clientHeight;
      height = element.clientHeight;
      const distance = element.scrollHeight - element.scrollTop - height;
      // The user was at the end if the distance is no more than the lost height explains.
      if (loss > 0 && distance <= loss + END_DISTANCE_PX_MAX) element.scrollTop = element.scrollHeight;
    });
    observer.observe(element);
    return () => observer.disconnect();
  }, []);
}

/**
 * Scrolls to each new message while the user is at the end. Scrolling by the user also cancels a `begun`
 * target.
 */
function useFollowing(scroll: Scroll, begun: RefObject<Target | undefined>) {
  const { latest, scroller, virtualizer, following, target, setTarget, moving } = scroll;
  const lastId = scroll.timeline.items.at(-1)?.id;

  // The running scroll to a new message. A busy room nearly always has one, so the user's input overrides it.
  const ownScroll = useRef<{ topPx: number }>(undefined);

  useEffect(() => {
    const listeners = new AbortController();
    function onInput(event: Event) {
      // Scrolling down moves towards the end, too, so it interrupts nothing.
      if (event instanceof WheelEvent && event.deltaY >= 0) return;
      ownScroll.current = undefined;
      if (begun.current && (event.type === "wheel" || event.type === "touchmove")) setTarget(undefined);
    }
    for (const type of ["wheel", "touchmove", "pointerdown", "keydown"])
      scroller.current!.addEventListener(type, onInput, { passive: true, signal: listeners.signal });
    return () => listeners.abort();
  }, []);

  // The virtualizer follows only plain appends. A reader at the end must also follow when the window has
  // a gap for a short time, because the list learned of a message before the timeline did.
  useEffect(() => {
    const element = scroller.current!;
    const update = () => {
      const distance = element.scrollHeight - element.scrollTop - element.clientHeight;
      // New messages may be taller than estimated. Then the end has moved away, and not the user. That holds
      // while the screen is less than its own height above where the running scroll went.
      const isCatchingUp = element.scrollTop > (ownScroll.current?.topPx ?? Infinity) - element.clientHeight;
      if (distance <= END_DISTANCE_PX_MAX) following.current ||= !latest.current.hasNewer;
      else if (!isCatchingUp) following.current = false;
    };
    if (target || moving) return void (following.current = false);
    if (!following.current) update();
    element.addEventListener("scroll", update);
    return () => element.removeEventListener("scroll", update);
  }, [target, moving]);

  const widthPx = virtualizer.scrollRect?.width;

  useLayoutEffect(() => {
    if (!following.current) return;
    // The scroll's position is known only after the call. Until then, 0 makes each event count as its own.
    const started = (ownScroll.current = { topPx: 0 });
    virtualizer.scrollToEnd({
      onSettled: () => ownScroll.current === started && (ownScroll.current = undefined),
    });
    started.topPx = scroller.current!.scrollTop;
    // Messages wrap and grow when the timeline becomes narrower, such as on a phone that turns.
  }, [lastId, widthPx, virtualizer]);
}

/**
 * Stores the first message on the screen, so that the conversation opens there again. The end is not stored.
 */
function useRememberedPlace(scroll: Scroll, left: ReturnType<typeof useMemory<Left>>) {
  const { scroller, virtualizer, following, settled } = scroll;
  const { items, hasNewer } = scroll.timeline;
  useEffect(() => {
    if (!settled) return;
    const element = scroller.current!;
    function remember() {
      const { scrollTop, scrollHeight, clientHeight } = element;
      // A hidden timeline has no meaningful position.
      if (!clientHeight) return;
      const top = virtualizer.getVirtualItemForOffset(scrollTop);
      const seq = top && items[top.index]?.seq;
      const isAtEnd =
        following.current || (!hasNewer && scrollHeight - scrollTop - clientHeight <= END_DISTANCE_PX_MAX);
      left.set(seq && !isAtEnd ? { place: "left", seq, topPx: top.start - scrollTop } : undefined);
    }
    remember();
    element.addEventListener("scroll", remember);
    return () => element.removeEventListener("scroll", remember);
  }, [settled, items, hasNewer, left, virtualizer]);
}

/**
 * Returns to the first unread message when the user comes back, because the messages that came meanwhile have
 * scrolled by unseen. The result says whether the user watches the timeline.
 */
function useReturnToUnread(scroll: Scroll, { firstUnread, unloadedSeq, restart }: Unread) {
  const { scroller, following, target, setTarget } = scroll;
  const { row } = scroll.timeline;
  const { isWatching, isOnline } = useAttention(scroller);
  const wasAway = useRef(true);
  const unread = row?.unread ?? 0;
  const isOpening = target?.place === "unread";
  const hasMarker = firstUnread >= 0 || unloadedSeq !== undefined;
  useLayoutEffect(() => {
    if (!isWatching || !isOnline) return void (wasAway.current = true);
    // The unread count may arrive after the return, so `wasAway` lasts until there is one.
    if (!wasAway.current || !unread) return;
    wasAway.current = false;
    // A single unread message is the newest one, so nothing has scrolled by.
    if (unread === 1) return;
    // A page with an old store may learn of the messages before its first scroll has ended.
    const returns = following.current || isOpening;
    // `restart` moves the marker of the first unread message. A user who has scrolled up stays there, and
    // keeps an existing marker.
    if (returns || !hasMarker) restart();
    if (returns) setTarget({ place: "unread" });
  }, [isWatching, isOnline, unread, isOpening, hasMarker, restart]);

  return isWatching;
}
