// The reader's place in a timeline, and the rules that change it. This file uses no DOM and no React.
//
// A place either follows the end, or is anchored to an item. Only the reader's input and a jump make one
// state the other. Messages that arrive, grow or leave change the layout, and `offsetOf` then says where the
// same place is now.
//
// Guessing the state from the scroll position fails: a busy room stops following after a send, and a growing
// answer runs away from its reader. TanStack Virtual and react-virtuoso guess in this way. The browser's
// `overflow-anchor` keeps no anchor at the very top, where older pages arrive.
//
// The window is the range of messages that the SDK has loaded. The screen is the part that the reader sees,
// and an offset is its distance from the window's top. A `seq` is a message's position.

/** The estimate for an item that is not measured yet. */
const ITEM_HEIGHT_PX = 48;
const PADDING_START_PX = 12;
/** Space for the typing line below the last message. */
const PADDING_END_PX = 24;
/** Space for the date that floats above the messages. */
export const DATE_HEIGHT_PX = 32;
/** A reader who scrolls down this near to the end follows it. */
const END_DISTANCE_PX_MAX = 40;

export interface Anchored {
  state: "anchored";
  id?: string;
  /** If no item has the `id`, the first one from this `seq` on stands in. It is infinite for an unsent item. */
  seq: number;
  /** The item's distance from the top of the screen. Without it, the item is in the middle. */
  topPx?: number;
  /** The reader or a jump has just chosen this place. It follows if it turns out to be the end. */
  isNew?: boolean;
  /** The reader has opened a menu while following. */
  isPaused?: boolean;
}

export type Place = Anchored | { state: "following" };
export const FOLLOWING: Place = { state: "following" };

interface Window {
  items: readonly { id: string; seq?: number }[];
  hasNewer: boolean;
}

export interface Layout extends Window {
  /** The top of each item, and then the bottom of the last one. */
  tops: number[];
  heightPx: number;
  screenPx: number;
}

export function layOut({ items, hasNewer }: Window, heights: Map<string, number>, screenPx: number): Layout {
  const tops = [PADDING_START_PX];
  for (const { id } of items) tops.push(tops.at(-1)! + (heights.get(id) ?? ITEM_HEIGHT_PX));
  return { items, hasNewer, tops, heightPx: tops.at(-1)! + PADDING_END_PX, screenPx };
}

const endOf = ({ heightPx, screenPx }: Layout) => Math.max(0, heightPx - screenPx);

function indexOf({ id, seq }: Anchored, { items }: Layout) {
  const index = items.findIndex(item => item.id === id);
  return index < 0 ? items.findIndex(item => (item.seq ?? 0) >= seq) : index;
}

/** The offset that shows a place, or the nearest one that the layout allows. */
export function offsetOf(place: Place, layout: Layout): number {
  const index = place.state === "anchored" ? indexOf(place, layout) : -1;
  if (place.state === "following" || index < 0) return endOf(layout);
  const [top, bottom] = [layout.tops[index]!, layout.tops[index + 1]!];
  // A tall item shows its start.
  const topPx = place.topPx ?? Math.max(DATE_HEIGHT_PX, Math.round((layout.screenPx - bottom + top) / 2));
  return Math.max(0, Math.min(top - topPx, endOf(layout)));
}

/** The index of the item at an offset, or of the nearest one. It is -1 without items. */
function indexAt(offset: number, { items, tops }: Layout) {
  const index = items.findIndex((_, at) => tops[at + 1]! > offset);
  return index < 0 ? items.length - 1 : index;
}

/** The indexes of the first and the last item on the screen. */
export function rangeOf(place: Place, layout: Layout) {
  const offset = offsetOf(place, layout);
  return { first: indexAt(offset, layout), last: indexAt(offset + layout.screenPx - 1, layout) };
}

function anchorTo(index: number, offset: number, { items, tops }: Layout): Anchored {
  const { id, seq = Infinity } = items[index] ?? {};
  return { state: "anchored", id, seq, topPx: (tops[index] ?? 0) - offset };
}

/**
 * Anchors to the second item on the screen, because the first may change in its hidden part. A first item that
 * reaches the middle is what the reader reads, so it is the anchor itself and grows downwards.
 */
function anchorAt(offset: number, layout: Layout) {
  const index = Math.min(indexAt(offset, layout) + 1, indexAt(offset + layout.screenPx / 2, layout));
  return anchorTo(index, offset, layout);
}

/** The place after the reader has scrolled. Any step up ends following, or a slow finger could not escape. */
export function afterScroll(from: number, to: number, layout: Layout): Place {
  const isAtEnd = to > from && to >= endOf(layout) - END_DISTANCE_PX_MAX;
  // At the end of a window with newer messages, following would skip their page.
  return isAtEnd && !layout.hasNewer ? FOLLOWING : { ...anchorAt(to, layout), isNew: isAtEnd };
}

/** An open menu pauses following, so that it does not run away with its message. */
export function withMenu(place: Place, isOpen: boolean, layout: Layout): Place {
  if (place.state === "anchored") return place.isPaused && !isOpen ? FOLLOWING : place;
  return isOpen ? { ...anchorAt(endOf(layout), layout), isPaused: true } : place;
}

/**
 * Ties a place to what a measured layout shows of it. Otherwise a place that the layout could not reach, or
 * whose item is gone, would move the screen later.
 */
export function settle(place: Place, layout: Layout): Place {
  if (place.state === "following" || !layout.items.length) return place;
  const offset = offsetOf(place, layout);
  if (place.isNew && offset >= endOf(layout) - END_DISTANCE_PX_MAX)
    return layout.hasNewer ? place : FOLLOWING;
  const index = indexOf(place, layout);
  const anchor = index < 0 ? anchorAt(offset, layout) : anchorTo(index, offset, layout);
  return { ...anchor, isPaused: place.isPaused };
}
