// Turns the snippet of a search hit into what a reader sees. The cluster cuts it from the texts as they were
// typed, with their marks and spoilers. These are the message's text and those of its attachments, one a line.
import type { Content, Emphasis, SearchHit } from "../../../contract.ts";
import { markRanges, toSpans } from "../markup.ts";

/** The characters of Markdown before the first match, and in all. */
const BEFORE_LENGTH_MAX = 40;
const EXCERPT_LENGTH_MAX = 160;

export interface Part {
  text: string;
  isMatch: boolean;
  emphasis?: Emphasis;
}

/** A content, and the forwarded ones in it. The cluster limits their depth. */
const contentsOf = (content: Content): Content[] => [
  content,
  ...(content.attachments ?? [])
    .flatMap(one => one.forwarded?.messages ?? [])
    .flatMap(one => contentsOf(one.content ?? {})),
];

/** Returns the positions in the snippet at which a text starts. A negative one is before the snippet. */
function startsOf(text: string, snippet: string): number[] {
  if (text.includes(snippet)) return [-text.indexOf(snippet)];
  return [...`\n${snippet}\n`.matchAll(/\n/g)].flatMap(({ index }) => {
    const [before, after] = [snippet.slice(0, Math.max(0, index - 1)), snippet.slice(index)];
    if (after && (text.startsWith(after) || after.startsWith(text))) return index;
    return before && text.endsWith(before) ? before.length - text.length : [];
  });
}

/** Returns the snippet without marks, in parts of one style. `plainText` gives the words of Markdown. */
export function snippetParts(hit: SearchHit, plainText: (markdown: string) => string): Part[] {
  const { snippet = "", ranges = [], message: { content = {} } = {} } = hit;
  // The ranges count bytes of UTF-8, and styles count code units of UTF-16.
  const bytes = new TextEncoder().encode(snippet);
  const position = (byte = 0) => new TextDecoder().decode(bytes.subarray(0, byte)).length;
  const matches = ranges.map(({ start, end }) => [position(start), position(end)] as const);
  if (content.markdown && content.text?.includes(snippet))
    return excerpt(
      plainText(content.text),
      matches.map(range => snippet.slice(...range)),
    );

  const units = snippet.split("").map((text): Part => ({ text, isMatch: false }));
  const within = (start: number, end: number) => units.slice(Math.max(0, start), Math.max(0, end));
  for (const range of matches) for (const unit of within(...range)) unit.isMatch = true;
  for (const { text = "", styles } of contentsOf(content)) {
    const spans = toSpans(styles);
    for (const at of spans.length ? startsOf(text, snippet) : []) {
      for (const { start, end, emphasis } of spans) {
        for (const unit of within(at + start, at + end)) {
          unit.emphasis = emphasis ?? unit.emphasis;
          if (emphasis === "EMPHASIS_SPOILER") unit.text &&= "░";
        }
      }
      for (const [start, end] of markRanges(text, spans))
        for (const unit of within(at + start, at + end)) unit.text = "";
    }
  }

  const parts: Part[] = [];
  for (const unit of units.filter(({ text }) => text)) {
    const last = parts.at(-1);
    if (last?.isMatch === unit.isMatch && last.emphasis === unit.emphasis) last.text += unit.text;
    else parts.push(unit);
  }
  return parts;
}

/** The part of a text around the first of some words. The parser keeps no positions, so they are found again. */
function excerpt(text: string, words: string[]): Part[] {
  const escaped = words.map(word =>
    word.replace(/[^\p{L}\p{N}]/gu, sign => `\\u{${sign.codePointAt(0)!.toString(16)}}`),
  );
  // Without words, the pattern matches nothing.
  const pattern = new RegExp(`(${escaped.join("|") || "[]"})`, "u");
  const first = Math.max(0, text.search(pattern));
  const before = [...text.slice(0, first)].slice(-BEFORE_LENGTH_MAX);
  const shown = [...before, ...text.slice(first)].slice(0, EXCERPT_LENGTH_MAX).join("");
  return shown.split(pattern).map((text, index) => ({ text, isMatch: index % 2 === 1 }));
}
