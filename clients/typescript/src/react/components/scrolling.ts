// Which items a timeline renders, where it jumps to, and when it loads pages. `place.ts` has the rules of the
// reader's place and defines the terms, and `viewport.ts` shows that place.
//
// A jump may have to move the window first. Until then no message counts as seen and no page loads, or the
// jump would mark what it passes as read. The row is the conversation's entry in the user's list.
import { useCallback, useEffect, useLayoutEffect, useReducer, useRef, useState } from "react";
import { flushSync } from "react-dom";
import type { LiveTimeline } from "../views.ts";
import { useMemory } from "./hooks.ts";
import { DATE_HEIGHT_PX, FOLLOWING, offsetOf, rangeOf, settle, withMenu } from "./place.ts";
import type { Anchored, Place } from "./place.ts";
import { useAttention, useFirstUnread } from "./reading.ts";
import { Viewport } from "./viewport.ts";

/** The next page loads when the screen is this near to an end of the window. */
const PRELOAD_ITEMS = 10;
const OVERSCAN_ITEMS = 6;

/** A jump that has not arrived yet. */
interface Jump {
  /** Unset for the first unread message, which is known only once the window has it. */
  place?: Anchored;
  /** Whether the window is at the place. Unset until that is checked. */
  window?: "moving" | "there";
}

type Unread = ReturnType<typeof useFirstUnread>;

const atMessage = (seq: number, topPx?: number): Anchored => ({ state: "anchored", seq, topPx, isNew: true });

/**
 * Scrolls a timeline. It opens at the message `around`, else where the user has left it, else at the first
 * unread message, else at the end. `keptId` is an item that stays rendered when it leaves the screen.
 */
export function useScrolling(timeline: LiveTimeline, around: number | undefined, keptId: string | undefined) {
  const { items, loading, hasOlder, hasNewer, loadOlder, loadNewer } = timeline;
  const unread = useFirstUnread(timeline);
  const left = useMemory<Anchored>(`place ${timeline.id}`);
  const [opening] = useState<Jump>(() =>
    around ? { place: atMessage(around), window: "there" } : { place: left.get() },
  );
  const [viewport] = useState(() => new Viewport(opening.place));
  const jumps = useJumps(timeline, viewport, unread, opening);
  const { jump } = jumps;
  // An empty timeline has nothing to jump to, so the jump does not count there.
  const settled = !loading && !(jump && items.length);

  const screen = useScreen(timeline, viewport, settled, place => {
    const isKept = place.state === "anchored" && !place.isPaused && place.seq < Infinity;
    left.set(isKept ? place : undefined);
  });
  const { scroller, first, last } = screen;
  const { place } = viewport;

  // Load the next page before the user reaches an end of the window.
  const nearStart = settled && hasOlder && first < PRELOAD_ITEMS;
  const nearEnd = settled && hasNewer && last >= items.length - PRELOAD_ITEMS;
  // A new first or last message repeats the effect, in case the end is still near after a page.
  const [firstSeq, lastSeq] = [items[0]?.seq, items.findLast(item => item.seq)?.seq];
  useEffect(() => void (nearStart && loadOlder()), [nearStart, firstSeq, loadOlder]);
  useEffect(() => void (nearEnd && loadNewer()), [nearEnd, lastSeq, loadNewer]);

  // In a busy room, new messages would push what the user reads out of the window within a second. An unsent
  // anchor needs no `keep`: only a window that moves with the end has it.
  const isHeld = settled && place.state === "anchored" && place.seq < Infinity;
  useEffect(() => timeline.keep(isHeld ? items[first]?.seq : undefined));

  const { isWatching, isOnline } = useAttention(scroller);
  const isFollowing = jump ? !jump.place : place.state === "following";
  useReturnToUnread(timeline, jumps, unread, { isPresent: isWatching && isOnline, isFollowing });

  const isRendered = (index: number) =>
    (index >= first - OVERSCAN_ITEMS && index <= last + OVERSCAN_ITEMS) || items[index]!.id === keptId;
  const lastSeen = settled && isWatching ? items.findLast((item, at) => at <= last && item.seq) : undefined;

  return {
    ...screen,
    rendered: [...items.keys()].filter(isRendered),
    scrollTo: jumps.scrollTo,
    highlightedSeq: jumps.highlightedSeq,
    firstUnread: unread.firstUnread,
    topItem: screen.isScrolled ? items[first] : undefined,
    seenSeq: lastSeen?.seq,
    showsEnd: !settled || place.state === "following" || (!hasNewer && screen.showsLast),
  };
}

/** What a render needs to know of the screen. */
function screenOf(viewport: Viewport, timeline: LiveTimeline) {
  const { place } = viewport;
  const layout = viewport.estimate(timeline);
  const offset = offsetOf(place, layout);
  const showsLast = offset + layout.screenPx >= layout.tops.at(-1)!;
  return { ...rangeOf(place, layout), isScrolled: offset > 0, showsLast, state: place.state };
}

/** Updates the viewport before each paint that would differ: after a render, a resize and a scroll. */
function useScreen(
  timeline: LiveTimeline,
  viewport: Viewport,
  settled: boolean,
  onPlace: (at: Place) => void,
) {
  const scroller = useRef<HTMLDivElement>(null);
  const list = useRef<HTMLDivElement>(null);
  const [, render] = useReducer((count: number) => count + 1, 0);
  // The items are chosen by the place, and not by the scroll position, so the anchor never loses its element.
  const screen = screenOf(viewport, timeline);

  useLayoutEffect(() => {
    viewport.onChange = () => {
      if (!scroller.current || !list.current) return;
      const hasMenu = list.current.querySelector("[aria-haspopup][aria-expanded=true]") !== null;
      viewport.place = withMenu(viewport.place, hasMenu, viewport.layout);
      if (!viewport.update(scroller.current, list.current, timeline)) return;

      // A place settles only when all items on the screen are rendered, and so measured.
      const isRendered = () => JSON.stringify(screenOf(viewport, timeline)) === JSON.stringify(screen);
      if (settled && isRendered()) {
        viewport.place = settle(viewport.place, viewport.layout);
        viewport.update(scroller.current, list.current, timeline);
        onPlace(viewport.place);
      }
      if (!isRendered()) render();
    };
    viewport.onChange();
  });

  const sizes = useRef<ResizeObserver>(undefined);
  const observe = useCallback(
    (element: Element | null) => {
      if (!element) return;
      const observer = (sizes.current ??= new ResizeObserver(() => viewport.onChange()));
      observer.observe(element);
      return () => observer.unobserve(element);
    },
    [viewport],
  );

  useEffect(() => {
    const element = scroller.current!;
    const listeners = new AbortController();
    const options = { passive: true, signal: listeners.signal };
    // A later render would leave the screen empty for a frame after a long scroll.
    element.addEventListener("scroll", () => flushSync(viewport.onChange), options);
    // The browser scrolls a moment after the input, and a busy room must not cancel that meanwhile.
    for (const type of ["wheel", "touchmove", "keydown"])
      element.addEventListener(type, viewport.onGesture, options);
    const menus = new MutationObserver(() => viewport.onChange());
    menus.observe(element, { subtree: true, attributeFilter: ["aria-expanded"] });
    const unobserve = observe(element);
    return () => (listeners.abort(), menus.disconnect(), unobserve?.(), viewport.endGesture());
  }, [viewport, observe]);

  return { ...screen, scroller, list, observe };
}

function unreadPlace({ items, hasNewer, row }: LiveTimeline, { firstUnread, unloadedSeq }: Unread): Place {
  // If the first unread message could not be loaded, the top of the window stands in.
  const seq = items[firstUnread]?.seq ?? unloadedSeq;
  if (seq) return atMessage(seq, DATE_HEIGHT_PX);
  // The row may know of unread messages before the window has them. They must not scroll by.
  const lastSeq = items.findLast(item => item.seq)?.seq ?? 0;
  return hasNewer && row?.unread ? atMessage(lastSeq + 1, DATE_HEIGHT_PX) : FOLLOWING;
}

/** The commands that change the place. A later one replaces a jump that still waits for its messages. */
function useJumps(timeline: LiveTimeline, viewport: Viewport, unread: Unread, opening: Jump) {
  const { items, loading, jumpTo } = timeline;
  const [jump, setJump] = useState<Jump | undefined>(opening);
  // Each command makes a new object, so that it causes a render.
  const [command, setCommand] = useState({ seq: opening.window && opening.place?.seq });
  const latest = useRef({ timeline, jump });
  useLayoutEffect(() => void (latest.current = { timeline, jump }));

  const moveWindow = useCallback(
    async (place: Anchored | undefined, seq: number) => {
      const moving: Jump = { place, window: "moving" };
      setJump(moving);
      await jumpTo(seq);
      setJump(now => (now === moving ? { place, window: "there" } : now));
    },
    [jumpTo],
  );

  useLayoutEffect(() => {
    if (!jump || jump.window === "moving" || loading || !items.length) return;
    // The window opens at the end, which may be far from the place. One try is enough.
    const farSeq = !jump.window && (jump.place?.seq ?? unread.unloadedSeq);
    if (farSeq) return void moveWindow(jump.place, farSeq);
    viewport.jump(jump.place ?? unreadPlace(timeline, unread));
    setJump(undefined);
  });

  const scrollTo = useCallback(
    async (seq?: number) => {
      const { items, hasNewer } = latest.current.timeline;
      const isMoving = latest.current.jump?.window === "moving";
      setCommand({ seq });
      if (!seq) {
        // Following needs no message, so a stalled page does not hide what the user has just sent.
        viewport.jump(FOLLOWING);
        setJump(undefined);
        if (hasNewer || isMoving) await jumpTo();
      } else if (isMoving || !items.some(item => item.seq === seq)) await moveWindow(atMessage(seq), seq);
      else setJump({ place: atMessage(seq), window: "there" });
    },
    [viewport, jumpTo, moveWindow],
  );

  return { jump, setJump, scrollTo, command, highlightedSeq: command.seq };
}

/**
 * Jumps to the first unread message when the user comes back, because the messages that came meanwhile have
 * scrolled by unseen.
 */
function useReturnToUnread(
  { row }: LiveTimeline,
  { setJump, command }: ReturnType<typeof useJumps>,
  { firstUnread, unloadedSeq, restart }: Unread,
  { isPresent, isFollowing }: { isPresent: boolean; isFollowing: boolean },
) {
  const wasAway = useRef(true);
  // A user who sends or jumps is back, and has chosen a place.
  useLayoutEffect(() => () => void (wasAway.current = false), [command]);
  const unread = row?.unread ?? 0;
  const hasMarker = firstUnread >= 0 || unloadedSeq !== undefined;
  useLayoutEffect(() => {
    if (!isPresent) return void (wasAway.current = true);
    // The unread count may arrive after the return, so `wasAway` lasts until there is one.
    if (!wasAway.current || !unread) return;
    wasAway.current = false;
    // A single unread message is the newest one, so nothing has scrolled by.
    if (unread === 1) return;
    // `restart` moves the marker of the first unread message. A user who has scrolled up stays there, and
    // keeps an existing marker.
    if (isFollowing || !hasMarker) restart();
    if (isFollowing) setJump({});
  }, [isPresent, command, unread, isFollowing, hasMarker, restart, setJump]);
}
