// The connection has one buffer for the user's inbox, and one for each large group. Pushed items come through
// `add`. While `lacksNext` is true, the connection reads pages from the cluster, and passes them to
// `addPage`.

/** The most items that wait while earlier ones are missing, or the application does not read. */
export const HELD_MAX = 1_024;

/**
 * Puts numbered items in order: they arrive with duplicates and gaps, and leave once and without gaps.
 * Invariants: `position` only grows; all items in `held` are after it.
 */
export class ReorderBuffer<Item> {
  /** The items that wait, by number. `undefined` marks a number that has no item, and is skipped. */
  readonly held = new Map<number, Item | undefined>();
  /** The number of the last item that has left. */
  position: number;
  /** The highest number that is known to exist. */
  target: number;
  /** Whether missing items are being read. */
  isReading = false;

  constructor(position = 0) {
    this.position = this.target = position;
  }

  /** Records that an item with this number exists. */
  exists(number = 0) {
    this.target = Math.max(this.target, number);
  }

  /** Adds a pushed item. A full buffer drops it, but `target` has its number, so a page brings it later. */
  add(number: number, item: Item) {
    this.exists(number);
    if (number > this.position && this.held.size < HELD_MAX) this.held.set(number, item);
  }

  /**
   * Adds a page that was read after `from` through `through`, as pairs of number and item. A number without
   * an item is skipped. So are the expired numbers before the first pair: returns their range.
   */
  addPage(from: number, items: [number, Item | undefined][], through: number) {
    // The last number before the page's items, or the page's end if it has none.
    const first = (items[0]?.[0] ?? through + 1) - 1;
    let expired;
    // The page covers the numbers after `position`, but lacks those through `first`. So they no longer exist.
    if (from <= this.position && first > this.position) {
      expired = { after: this.position, through: first };
      this.position = first;
      for (const number of this.held.keys()) if (number <= first) this.held.delete(number);
    }
    // `HELD_MAX` does not apply here: a full buffer must still get the item that it waits for.
    for (const [number, item] of items) if (number > this.position) this.held.set(number, item);
    this.exists(this.position);
    return expired;
  }

  /** Whether the next item exists, but has not arrived. */
  get lacksNext() {
    return this.position < this.target && !this.held.has(this.position + 1);
  }

  /** Takes the next item. Unset at a gap, and at the end. */
  next() {
    while (this.held.has(this.position + 1)) {
      const item = this.held.get(++this.position);
      this.held.delete(this.position);
      if (item) return item;
    }
  }
}
