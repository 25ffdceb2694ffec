// Shows a place of `place.ts` in a scrolling element, and tells the reader's scrolling from all other changes.
//
// Only `draw` sets the height of the list, the tops of its items and the scroll position. So if the position
// differs from the drawn one, the reader has moved it: with a wheel, a finger, a key, the scrollbar, a screen
// reader or the browser's search.
import { afterScroll, FOLLOWING, layOut, offsetOf, type Layout, type Place } from "./place.ts";

/** A gesture has ended after this time without input or movement. */
const GESTURE_END_MS = 150;
/** The heights of items that have left the window are dropped when there are this many. */
const STALE_HEIGHTS_MAX = 500;

type Window = Pick<Layout, "items" | "hasNewer">;

export class Viewport {
  place: Place;
  #heights = new Map<string, number>();
  /** What the reader sees. */
  layout = layOut({ items: [], hasNewer: false }, this.#heights, 0);
  /** The scroll position after the last `draw`. It is unset while the element is hidden. */
  #drawnTop: number | undefined;
  /** The scroll position minus the layout's offset. It is 0 outside of a gesture. */
  #shiftPx = 0;
  #gesture: ReturnType<typeof setTimeout> | undefined;
  /** Asks the owner to call `update`. */
  onChange = () => {};

  constructor(place: Place = FOLLOWING) {
    this.place = place;
  }

  /** Lays out a window with the heights that are known so far. */
  estimate = (window: Window) => layOut(window, this.#heights, this.layout.screenPx);

  /** Sets the place for a command, which overrides a gesture and any scrolling that is not taken in yet. */
  jump(place: Place) {
    this.place = place;
    this.#drawnTop = undefined;
    this.endGesture();
  }

  onGesture = () => {
    this.endGesture();
    this.#gesture = setTimeout(() => (this.endGesture(), this.onChange()), GESTURE_END_MS);
  };

  endGesture() {
    clearTimeout(this.#gesture);
    this.#gesture = undefined;
  }

  /**
   * Takes in the reader's scrolling, measures the children of `list`, and shows the place. Returns false if
   * the element is hidden.
   */
  update(scroller: HTMLElement, list: HTMLElement, window: Window): boolean {
    if (!scroller.clientHeight) {
      this.#drawnTop = undefined;
      return false;
    }

    // The reader has scrolled in the old layout. The limits leave out two movements that are not the reader's:
    // the bounce of Safari, and the pull of a screen that grows at the end.
    const topMax = this.layout.heightPx + this.#shiftPx - scroller.clientHeight;
    const within = (top: number) => Math.max(0, Math.min(top, topMax));
    const top = within(scroller.scrollTop);
    const drawnTop = within(this.#drawnTop ?? top);
    if (Math.abs(top - drawnTop) >= 1) {
      this.place = afterScroll(drawnTop - this.#shiftPx, top - this.#shiftPx, this.layout);
      this.onGesture();
    }

    if (this.#heights.size > window.items.length + STALE_HEIGHTS_MAX) {
      const ids = new Set(window.items.map(({ id }) => id));
      for (const id of this.#heights.keys()) if (!ids.has(id)) this.#heights.delete(id);
    }
    const elements = [...list.children] as HTMLElement[];
    for (const { dataset, offsetHeight } of elements)
      this.#heights.set(window.items[Number(dataset.index)]!.id, offsetHeight);
    this.layout = layOut(window, this.#heights, scroller.clientHeight);

    this.#draw(scroller, list, elements, top);
    return true;
  }

  #draw(scroller: HTMLElement, list: HTMLElement, elements: HTMLElement[], top: number) {
    const { tops, heightPx, screenPx } = this.layout;
    const offset = offsetOf(this.place, this.layout);
    // Setting the position would stop a fling or a smooth scroll. So during a gesture the items move instead,
    // except near the top, where that would show a gap or hide items.
    const shifts = this.#gesture !== undefined && top > 0 && offset > screenPx;
    this.#shiftPx = shifts ? Math.round(top - offset) : 0;

    list.style.height = `${heightPx + this.#shiftPx}px`;
    for (const { dataset, style } of elements)
      style.top = `${tops[Number(dataset.index)]! + this.#shiftPx}px`;
    const wanted = offset + this.#shiftPx;
    // Safari's bounce goes on while the position that it returns to is right.
    const bounded = Math.max(0, Math.min(scroller.scrollTop, scroller.scrollHeight - screenPx));
    if (Math.abs(bounded - wanted) >= 1) scroller.scrollTop = wanted;
    // A movement under one pixel is left out, so that several of them add up.
    if (Math.abs(scroller.scrollTop - (this.#drawnTop ?? Infinity)) >= 1) this.#drawnTop = scroller.scrollTop;
  }
}
