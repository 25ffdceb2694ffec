// Pure functions between what users type, the contract's styles, and what the components show.
import type { Content, Emphasis, TextStyle } from "../../contract.ts";
import type { Texts } from "./texts.ts";

const EMPHASES: Record<string, Emphasis> = {
  "**": "EMPHASIS_BOLD",
  _: "EMPHASIS_ITALIC",
  "~~": "EMPHASIS_STRIKETHROUGH",
  "||": "EMPHASIS_SPOILER",
};
const LINK = /https?:\/\/[^\s<>]*[^\s<>.,:;!?"')\]]/giu;
/** Further URLs in a text are no links, because the time to nest spans grows with their square. */
const LINKS_MAX = 100;
/** A browser lays out all of a preview, also what it does not show. That takes seconds for some long texts. */
const SUMMARY_LENGTH_MAX = 500;
/** A link, which stays as it is, a block of code, code within a line, or an emphasis. */
const MARKUP = new RegExp(
  [
    LINK.source,
    "```(?:(?<language>\\w{0,64})\\n)?(?<block>[^]+?)\\n?```",
    "`(?<code>[^`\\n]+)`",
    "(?<![\\p{L}\\p{N}_])(?<mark>\\*\\*|~~|\\|\\||_)(?<inner>[^\\s_](?:.*?\\S)??)\\k<mark>(?![\\p{L}\\p{N}_])",
  ].join("|"),
  "gu",
);

/** A user whom a text can mention as `@name`. */
export interface Mentionable {
  id: string;
  name: string;
}

/** A style with its end instead of its length. */
export type Span = Omit<TextStyle, "start" | "length"> & { start: number; end: number };

/** Returns the URL if a click on it is safe: `https:`, `http:`, `mailto:` or `tel:`. */
export function safeLink(url: string | undefined): string | undefined {
  return url && /^(https?:\/\/|mailto:|tel:)/i.test(url) ? url : undefined;
}

function parseMarkup(input: string, offset: number, styles: TextStyle[]): string {
  let [text, position] = ["", 0];
  for (const match of input.matchAll(MARKUP)) {
    const { language = "", block, code, mark, inner } = match.groups!;
    if (!block && !code && !inner) continue;
    text += input.slice(position, match.index);
    position = match.index + match[0].length;
    const start = offset + text.length;
    const part = block ?? code ?? parseMarkup(inner!, start, styles);
    const emphasis = mark ? EMPHASES[mark] : "EMPHASIS_CODE";
    styles.push({ start, length: part.length, ...(block ? { code_language: language } : { emphasis }) });
    text += part;
  }
  return text + input.slice(position);
}

/** Converts typed text to content. Of two users with the same name, a mention means the first. */
export function parseInput(input: string, users: readonly Mentionable[]): Content {
  const styles: TextStyle[] = [];
  const text = parseMarkup(input, 0, styles);
  const code = toSpans(styles).filter(isCode);
  const longestFirst = [...users].sort((a, b) => b.name.length - a.name.length);
  for (const { index: start } of text.matchAll(/(?<![\p{L}\p{N}])@/gu)) {
    if (code.some(span => span.start <= start && start < span.end)) continue;
    const rest = text.slice(start + 1);
    const user = longestFirst.find(
      ({ name }) => rest.startsWith(name) && !/^[\p{L}\p{N}]/u.test(rest.slice(name.length)),
    );
    if (user) styles.push({ start, length: user.name.length + 1, user_id: user.id });
  }
  return { text, styles, mentioned_user_ids: mentionedIn(styles) };
}

function mentionedIn(styles: TextStyle[]): string[] {
  return [...new Set(styles.flatMap(style => style.user_id ?? []))];
}

/** Applies an edited text to a message. The styles of unchanged parts stay, as do its other fields. */
export function applyEdit(before: Content, edited: Content): Content {
  const [old, text] = [[...(before.text ?? "")], [...(edited.text ?? "")]];
  // The comparison is by characters, because a style must not split one.
  const shared = Math.min(old.length, text.length);
  let [head, tail] = [0, 0];
  while (head < shared && old[head] === text[head]) head++;
  while (head + tail < shared && old.at(-1 - tail) === text.at(-1 - tail)) tail++;
  const units = (characters: string[], count?: number) => characters.slice(0, count).join("").length;
  const [from, to] = [units(old, head), units(old, old.length - tail)];
  const growth = units(text) - units(old);

  const styles = toSpans(before.styles).flatMap(({ start, end, ...style }): TextStyle[] => {
    const length = end - start;
    if (end <= from) return [{ ...style, start, length }];
    if (start >= to) return [{ ...style, start: start + growth, length }];
    if (style.user_id) return [];
    // The style covers the new part if it covered all of the old one. Else it ends at the change.
    const first = start <= from ? start : to + growth;
    const last = end >= to ? end + growth : from;
    return last > first ? [{ ...style, start: first, length: last - first }] : [];
  });
  const isNew = ({ start, user_id }: TextStyle) =>
    !user_id || !styles.some(style => style.user_id && style.start === start);
  styles.push(...(edited.styles ?? []).filter(isNew));
  const named = mentionedIn(before.styles ?? []);
  const unnamed = (before.mentioned_user_ids ?? []).filter(id => !named.includes(id));
  const mentioned_user_ids = [...new Set([...unnamed, ...mentionedIn(styles)])];
  return { ...before, text: edited.text, styles, mentioned_user_ids };
}

function toSpans(styles: readonly TextStyle[] = []): Span[] {
  return styles.map(({ start = 0, length = 0, ...style }) => ({ ...style, start, end: start + length }));
}

const isCode = (span: Span) => span.emphasis === "EMPHASIS_CODE" || span.code_language !== undefined;

/** Returns the styles of a content, and a link for each URL in its text that is not code. */
export function spansOf({ text = "", styles }: Content): Span[] {
  const spans = toSpans(styles);
  const taken = spans.filter(span => isCode(span) || span.link_url);
  for (const { 0: url, index: start } of [...text.matchAll(LINK)].slice(0, LINKS_MAX)) {
    const end = start + url.length;
    if (!taken.some(span => span.start < end && start < span.end)) spans.push({ start, end, link_url: url });
  }
  return spans;
}

/** Returns the first `lengthMax` code units of a text, without half of a character. */
export const cut = (text: string, lengthMax: number) =>
  text.slice(0, lengthMax).replace(/[\ud800-\udbff]$/, "");

/** Returns as much of another user's text as a preview or a label may have. */
export const shorten = (text: string) => cut(text, SUMMARY_LENGTH_MAX);

/** Returns the start of a content as plain text, for previews. Spoilers stay hidden. */
export function summarize(content: Content, texts: Texts): string {
  let text = shorten(content.text ?? "");
  for (const { start, end, emphasis } of toSpans(content.styles)) {
    if (emphasis !== "EMPHASIS_SPOILER") continue;
    text = text.slice(0, start).padEnd(Math.min(end, text.length), "░") + text.slice(end);
  }
  const first = content.attachments?.[0];
  if (text || !first) return text;
  if (first.image) return shorten(first.fallback || texts.picture);
  return shorten(first.fallback || first.file?.media?.name || texts.attachment);
}
