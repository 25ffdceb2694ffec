import { expect, test } from "vitest";
import type { ConversationRow } from "../../src/api.ts";
import { toRow } from "../../src/core/rows.ts";
import { mostImportant, nextUnread } from "../../src/react/team/rows.ts";

/** 1,000 rows with the ids "0" to "999". Later ones are more recent. */
const rowsWith = (changes: Record<number, Partial<ConversationRow>>) =>
  Array.from({ length: 1_000 }, (_, index) => ({
    ...toRow({ conversation_id: String(index), active_at_ms: index }, 0),
    ...changes[index],
  }));

test("a section keeps its open row and old unread rows before recent ones, in their order", () => {
  const rows = rowsWith({ 1: { mentions: 1 }, 2: { unread: 1 }, 3: { unread: 1, muted: true } });
  const ids = (count: number) => mostImportant(rows, count, "500").map(row => row.id);
  expect(ids(4)).toEqual(["1", "2", "500", "999"]);
  expect(ids(2)).toEqual(["1", "500"]);
});

test("the next unread row wraps around, and is muted only if it has a mention", () => {
  const muted = { unread: 1, muted: true };
  const rows = rowsWith({
    5: { markedUnread: true },
    6: muted,
    7: { ...muted, mentions: 1 },
    999: { unread: 1 },
  });
  const after = (step: 1 | -1) => [undefined, "5", "7", "999"].map(id => nextUnread(rows, id, step)?.id);
  expect(after(1)).toEqual(["5", "7", "999", "5"]);
  expect(after(-1)).toEqual(["999", "999", "5", "7"]);
  expect(nextUnread(rowsWith({ 5: { unread: 1 } }), "5", 1)).toBeUndefined();
});
