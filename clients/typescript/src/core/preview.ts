// The text of a content for a row of the list. A Markdown parser would add a third to the size of the SDK, so
// this removes only the common marks.
import type { Content } from "../contract.ts";

/** The characters of Markdown that a preview reads. */
const READ_LENGTH_MAX = 500;
/** Fences, rules, and the lines below the heads of tables. */
const LINES_WITHOUT_WORDS = /^ *```.*|^[-*=|: ]+$/gm;
/** The marks of headings, quotes and lists. */
const LINE_STARTS = /^ *(?:(?:#+|>|[-*+]|\d+\.) +)+/gm;
const TABLE_ROWS = /^\|.*/gm;
const LINKS = /!?\[([^\]]*)\]\([^)]*\)/g;
const INLINE_STYLES = /(\*{1,3}|~~|`)(?=\S)(.*?\S)\1/g;

/** The text. Of Markdown, only the words of its beginning, in one line. */
export function previewText({ text = "", markdown }: Content = {}) {
  if (!markdown) return text;
  return text
    .slice(0, READ_LENGTH_MAX)
    .replace(LINES_WITHOUT_WORDS, "")
    .replace(LINE_STARTS, "")
    .replace(TABLE_ROWS, row => row.replaceAll("|", " "))
    .replace(LINKS, "$1")
    .replace(INLINE_STYLES, "$2")
    .replace(/\s+/g, " ")
    .trim();
}
