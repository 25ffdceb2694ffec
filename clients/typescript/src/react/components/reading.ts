// Which messages are unread, and when they count as read.
//
// A `seq` is a message's position, and `readSeq` is the last one that the user has read. The row is the
// conversation's entry in the user's list, with its unread count. The window is the range of loaded messages.
// A user can also mark a conversation as unread, which does not move `readSeq`.
import { useCallback, useEffect, useRef, useState, useSyncExternalStore, type RefObject } from "react";
import type { TimelineItem } from "../../api.ts";
import { useStatus, useView, type LiveTimeline } from "../views.ts";
import { useChat } from "./context.tsx";

/** A message counts as read when it was on the screen for this time. */
const READ_DELAY_MS = 200;

/**
 * Finds the first message that was unread when the timeline opened, or at `restart`. `firstUnread` is its index,
 * or -1. If the window starts after it, `unloadedSeq` tells where it is.
 */
export function useFirstUnread({ items, row, readSeq, loading, hasOlder }: LiveTimeline) {
  // The read position is kept from the start, so that the marker stays while the user reads. `Infinity`: no
  // marker.
  const [readAtStart, setReadAtStart] = useState<number>();
  // React repeats a render that sets state before it paints, so the first frame already has the marker.
  if (readAtStart === undefined && row && !loading) {
    // Sending marks nothing as read, so pages of own messages may lie before the first unread one. If the
    // window has all unread messages and starts with an own one, nothing before it is unread.
    const received = items.filter(({ own, kind }) => !own && kind === "content");
    const ownSeq = items[0]?.own && received.length === row.unread ? items[0].seq : undefined;
    setReadAtStart(row.unread ? Math.max(readSeq, ownSeq ?? 0) : Infinity);
  }
  const nextSeq = (readAtStart ?? Infinity) + 1;
  // An item without a `seq` is not sent yet. A deleted message can still carry the marker.
  const isUnread = ({ seq = 0, own, kind }: TimelineItem) => seq >= nextSeq && !own && kind !== "system";
  const unloadedSeq = hasOlder && (items[0]?.seq ?? 0) > nextSeq ? nextSeq : undefined;
  const restart = useCallback(() => setReadAtStart(undefined), []);
  return { firstUnread: unloadedSeq ? -1 : items.findIndex(isUnread), unloadedSeq, restart };
}

const hasFocus = () => !document.hidden && document.hasFocus();

/** A modal dialog is the browser's own, or makes the rest of the page inert. */
const isBehindDialog = (element: HTMLElement | null) =>
  Boolean(
    element?.closest("[inert]") ||
    (document.querySelector("dialog:modal") && !element?.closest("dialog:modal")),
  );

function watchFocus(listener: () => void) {
  const controller = new AbortController();
  for (const type of ["focus", "blur", "visibilitychange"]) {
    addEventListener(type, listener, { capture: true, signal: controller.signal });
  }
  const dialogs = new MutationObserver(listener);
  dialogs.observe(document, { subtree: true, attributeFilter: ["inert", "open"] });
  return () => (controller.abort(), dialogs.disconnect());
}

/**
 * The user watches an element while it is on the screen and behind no dialog, this tab has the focus, and the
 * user is active. An idle page that read messages would cancel the notifications of the user's phone.
 */
export function useAttention(element: RefObject<HTMLElement | null>) {
  const chat = useChat();
  const isActive = useView(chat.active);
  const isFocused = useSyncExternalStore(
    watchFocus,
    () => hasFocus() && !isBehindDialog(element.current),
    () => false,
  );
  const [isOnScreen, setOnScreen] = useState(false);
  useEffect(() => {
    const observer = new IntersectionObserver(entries => setOnScreen(entries.at(-1)!.isIntersecting));
    observer.observe(element.current!);
    return () => observer.disconnect();
  }, [element]);
  return { isWatching: isActive && isFocused && isOnScreen, isOnline: useStatus(chat).state === "online" };
}

/**
 * Moves the read position to the last message that the user sees. `seenSeq` is that message, or 0 while the
 * user does not watch.
 */
export function useMarkRead(
  { row, readSeq, markRead, items, loading }: LiveTimeline,
  seenSeq = 0,
  onError: (error: Error) => void,
) {
  // Opening ends a mark as unread. A mark that the user sets afterwards stays.
  // `wasMarked`: the mark from the time of opening still exists. It is undefined until the row has loaded.
  const [wasMarked, setWasMarked] = useState<boolean>();
  const isMarked = row?.summary.state?.marked_unread ?? false;
  if (row && (wasMarked === undefined || (wasMarked && !isMarked))) setWasMarked(isMarked);
  // A mention in a post marks a thread that may have no message to see. Only a thread's row has a `root`.
  const isEmptyThread = Boolean(row?.root) && !loading && !items.length;
  // Ending a mark needs a call also if all messages are read already.
  const isDue = row !== undefined && (wasMarked ? seenSeq > 0 || isEmptyThread : seenSeq > readSeq);
  const seen = useRef(seenSeq);
  useEffect(() => void (seen.current = seenSeq));
  // The timer does not restart for each message, or a busy conversation would never count as read.
  // `readSeq` does restart it: newer messages may keep `isDue` true after a call, and need another one.
  useEffect(() => {
    if (!isDue) return;
    const timer = setTimeout(() => hasFocus() && markRead(seen.current).catch(onError), READ_DELAY_MS);
    return () => clearTimeout(timer);
  }, [isDue, readSeq, markRead, onError]);
}
