// Reads the window of a timeline, and decides which page it lacks. The window is the range of messages that a
// snapshot has. It lies within one span, a range of which the store has all messages, so it shows no gap.
//
// A position is a `seq`. Not each one has a visible message, so the window counts messages, and not
// positions. For example, the store has the spans 1-40 and 90-100, and the window is at 90-100. If it wants
// older messages, it stays in its span, and `missing` asks for those before 90. That page extends the span.
import type { ListMessagesRequest } from "../contract.ts";
import type { History, StoredMessage } from "../core/model.ts";
import { addSpan, spanAt, type Span } from "../core/spans.ts";
import type { MessageCache } from "./cache.ts";
import { floorOf } from "./history.ts";
import { END, type Records } from "./records.ts";

/** The items of a new window, and those by which it grows. */
export const PAGE_ITEMS = 50;
/** A device that is further behind a room or a large group stores only this many entries, and shows them. */
export const NEWEST_ENTRIES = 120;
/** The spans in which a new window looks for the newest message. */
const SEARCHED_SPANS_MAX = 20;

/**
 * The range of a window, which lies in one span, and the messages that it still wants on each side. `from >
 * to` is an empty window that has yet to grow.
 */
export interface Position {
  from: number;
  to: number;
  /** Whether the window grows with new messages. */
  isAtEnd: boolean;
  older: number;
  newer: number;
}

/** It lies in no span, so `readWindow` starts at the newest messages. */
export const AT_END: Position = { from: END, to: END, isAtEnd: true, older: 0, newer: 0 };

/** An empty window just after `seq`, which wants half a page on each side. */
export function around(seq: number, itemsMax: number): Position {
  const items = Math.min(PAGE_ITEMS, itemsMax);
  return {
    from: seq + 1,
    to: seq,
    isAtEnd: false,
    older: Math.ceil(items / 2),
    newer: Math.floor(items / 2),
  };
}

export interface Window {
  position: Position;
  messages: StoredMessage[];
  /** Messages of the outbox that the cluster has stored after a gap. */
  beyondGap: StoredMessage[];
  hasOlder: boolean;
  hasNewer: boolean;
  /** The page that the window lacks. */
  missing?: ListMessagesRequest;
}

/** The newest span that has a message, else the newest one. */
async function newestSpan(records: Records, id: string, spans: readonly Span[]) {
  for (const span of spans.slice(-SEARCHED_SPANS_MAX).reverse()) {
    if ((await records.messages(id, ...span, 1)).length) return span;
  }
  return spans.at(-1)!;
}

/**
 * Reads the window at `position`, and grows it by the messages that the position still wants, up to
 * `itemsMax`. `lastSeq` is the newest entry that is known to exist.
 */
export async function readWindow(
  records: Records,
  history: History,
  position: Position,
  lastSeq: number,
  itemsMax: number,
  cache: MessageCache,
): Promise<Window> {
  const { id } = history;
  const pageItems = Math.min(PAGE_ITEMS, itemsMax);
  // The floor is the `seq` through which the user sees nothing, so that range counts as known, and `spans` is
  // never empty. A window in this first span starts at 0, and has no older messages.
  const spans = addSpan(history.spans, 0, floorOf(history));
  let { from, to, isAtEnd, older, newer } = position;
  let span = spanAt(spans, to);
  let messages: StoredMessage[] = [];

  // The store has nothing at the position. Ask for a page there, unless the position is beyond the end.
  // `lastSeq` is reliable only after a page, which sets `pagedSeq`.
  if (!isAtEnd && !span) {
    if (history.pagedSeq && to > lastSeq)
      return readWindow(records, history, AT_END, lastSeq, itemsMax, cache);
    const missing = { around_seq: to };
    // A window that had messages has lost its span, for example by pruning, and must grow again.
    const restarted = from > to ? position : around(to, itemsMax);
    return { position: restarted, messages, beyondGap: [], hasOlder: false, hasNewer: false, missing };
  }

  // Read what the window has covered so far. One message more tells whether it is too large.
  if (span) {
    from = Math.max(from, span[0]);
    if (isAtEnd) to = span[1];
    messages = await cache.last(records, from, to, itemsMax + 1);
  }

  // A window at the end moves over a gap if it has nothing to show, if filling the gap would replace it, or if
  // the device has skipped the gap to keep up.
  const newest = spans.at(-1)!;
  // A device that skips entries stores the last `NEWEST_ENTRIES`. So a separate newest span of that length is
  // taken as the sign of a skip.
  const hasSkipped = span !== newest && newest[1] - newest[0] + 1 >= NEWEST_ENTRIES;
  const isLeftBehind = span && (hasSkipped || (lastSeq - span[1] > itemsMax && newest[1] >= lastSeq));
  if (!span || (isAtEnd && (!messages.length || isLeftBehind))) {
    span = isLeftBehind ? newest : await newestSpan(records, id, spans);
    [from, to, messages] = [span[1] + 1, span[1], []];
  } else if (messages.length > itemsMax) {
    // New messages have filled the window. The read returned the last `itemsMax + 1`, so only one must leave.
    messages = messages.slice(1);
    from = messages[0]!.seq;
  }

  // All messages of the window were hidden or trimmed, so it grows again around its place.
  if (!isAtEnd && !messages.length && !older && !newer) ({ older, newer } = around(to, itemsMax));

  // Grow towards older messages.
  const dropsNewest = older > 0;
  const wanted = Math.max(older, isAtEnd ? pageItems - messages.length : 0);
  const before = await records.messages(id, span[0], from - 1, wanted + 1, true);
  const added = before.slice(0, wanted).reverse();
  messages = [...added, ...messages];
  // The read has asked for one more. Without that one, the window reaches the start of its span.
  from = before.length > wanted ? (added[0]?.seq ?? from) : span[0];
  let hasOlder = from > 0;
  older = hasOlder ? Math.max(0, older - added.length) : 0;
  const lacksOlder = hasOlder && added.length < wanted;

  // Grow towards newer messages.
  if (!isAtEnd) {
    const after = await records.messages(id, to + 1, span[1], newer + 1);
    messages.push(...after.slice(0, newer));
    to = after.length > newer ? (after[newer - 1]?.seq ?? to) : span[1];
    isAtEnd = to >= lastSeq;
    newer = Math.max(0, newer - after.length);
  }

  // A window that is too large loses the end from which the user moves away.
  if (messages.length > itemsMax && dropsNewest) {
    messages = messages.slice(0, itemsMax);
    [to, isAtEnd, newer] = [messages.at(-1)!.seq, false, 0];
  } else if (messages.length > itemsMax) {
    messages = messages.slice(-itemsMax);
    [from, hasOlder] = [messages[0]!.seq, true];
  }

  // Choose the page to ask for. An empty request gets the newest messages.
  const gap = isAtEnd ? lastSeq - to : 0;
  let missing: ListMessagesRequest | undefined;
  // The page must reach the messages that come meanwhile, or a busy room would have the next gap at once.
  if (gap > 0) missing = gap > itemsMax || !messages.length ? {} : { after_seq: to, page_size: itemsMax };
  else if (lacksOlder) missing = { before_seq: from };
  else if (!isAtEnd && newer) missing = { after_seq: to };

  // The user's own messages have an `outboxPlace`. They must not vanish from the screen once they are sent.
  const later = gap > 0 ? await records.messages(id, to + 1, lastSeq, itemsMax, true) : [];
  return {
    position: { from, to, isAtEnd, older, newer: isAtEnd ? 0 : newer },
    messages,
    beyondGap: later.filter(message => message.outboxPlace).reverse(),
    hasOlder,
    hasNewer: !isAtEnd || gap > 0,
    missing,
  };
}
