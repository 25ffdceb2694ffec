import { expect, test } from "vitest";
import { afterScroll, FOLLOWING, layOut, offsetOf, rangeOf } from "../../src/react/components/place.ts";
import { settle, withMenu, type Layout, type Place } from "../../src/react/components/place.ts";

const SCREEN_PX = 500;

/** The messages `from` to `to`. Each is 100 px high, unless `heights` has its `seq`. */
function layoutOf(from: number, to: number, heights: Record<number, number> = {}, hasNewer = false) {
  const items = Array.from({ length: to - from + 1 }, (_, at) => ({ id: `m${from + at}`, seq: from + at }));
  const measured = new Map(items.map(({ id, seq }) => [id, heights[seq] ?? 100]));
  return layOut({ items: items.filter(({ id }) => measured.get(id)), hasNewer }, measured, SCREEN_PX);
}

const endOf = (layout: Layout) => layout.heightPx - SCREEN_PX;
const scrolledUp = (px: number, layout: Layout) => afterScroll(endOf(layout), endOf(layout) - px, layout);
const jumpTo = (seq: number): Place => ({ state: "anchored", seq, isNew: true });
/** A message's distance from the top of the screen. */
const topOf = (seq: number, place: Place, layout: Layout) =>
  layout.tops[layout.items.findIndex(item => item.seq === seq)]! - offsetOf(place, layout);

const BEFORE = layoutOf(20, 40);

test.each([
  ["arrivals", layoutOf(20, 90)],
  ["an older page", layoutOf(1, 40)],
  ["a window that moves on", layoutOf(30, 60)],
  ["growth above the screen", layoutOf(20, 40, { 22: 900 })],
  ["growth of the item at the upper edge", layoutOf(20, 40, { 33: 900 })],
  ["growth below the screen", layoutOf(20, 40, { 40: 900 })],
  ["a gap before the newest message", layoutOf(20, 40, {}, true)],
])("both states outlast %s", (_, after) => {
  expect(offsetOf(settle(FOLLOWING, after), after)).toBe(endOf(after));
  const place = scrolledUp(300, BEFORE);
  expect(topOf(35, settle(place, after), after)).toBe(topOf(35, place, BEFORE));
});

test("a long answer grows downwards while the reader is inside of it", () => {
  const [short, long] = [layoutOf(1, 10, { 9: 900 }), layoutOf(1, 10, { 9: 1500 })];
  const place = scrolledUp(30, short);
  expect(topOf(9, place, long)).toBe(topOf(9, place, short));
});

test("one pixel up ends following, and scrolling down near to the end resumes it", () => {
  const end = endOf(BEFORE);
  expect(settle(scrolledUp(1, BEFORE), BEFORE).state).toBe("anchored");
  expect(afterScroll(end - 300, end - 100, BEFORE).state).toBe("anchored");
  expect(afterScroll(end - 300, end - 10, BEFORE)).toBe(FOLLOWING);
});

test("a reader at the end of the window skips no newer page, and follows if the page is empty", () => {
  const open = layoutOf(20, 40, {}, true);
  const place = settle(afterScroll(0, endOf(open), open), open);
  const longer = layoutOf(20, 90);
  expect(offsetOf(settle(place, longer), longer)).toBe(endOf(open));
  expect(settle(place, BEFORE)).toBe(FOLLOWING);
});

test("the next message stands in for an anchor that is gone", () => {
  const place = scrolledUp(300, BEFORE);
  const after = layoutOf(20, 40, { 34: 0 });
  expect(place).toMatchObject({ seq: 34 });
  expect(settle(place, after)).toEqual({ ...place, id: "m35", seq: 35, isNew: undefined });
});

test("a reader whom a shorter list has moved to the end neither follows nor moves back", () => {
  const shorter = layoutOf(20, 38);
  const place = settle(scrolledUp(50, BEFORE), shorter);
  expect(offsetOf(place, layoutOf(20, 90))).toBe(endOf(shorter));
});

test("a jump centres its message, shows the start of a tall one, and follows at the end", () => {
  expect(topOf(30, jumpTo(30), BEFORE)).toBe(200);
  expect(rangeOf(jumpTo(30), BEFORE)).toEqual({ first: 8, last: 12 });
  expect(topOf(30, jumpTo(30), layoutOf(20, 40, { 30: 900 }))).toBe(32);
  expect(settle(jumpTo(40), BEFORE)).toBe(FOLLOWING);
});

test("an open menu pauses following, which resumes unless the reader has scrolled", () => {
  const after = layoutOf(20, 90);
  const paused = settle(withMenu(FOLLOWING, true, BEFORE), after);
  expect(offsetOf(paused, after)).toBe(endOf(BEFORE));
  expect(withMenu(paused, false, after)).toBe(FOLLOWING);
  expect(withMenu(scrolledUp(300, after), false, after).state).toBe("anchored");
});
