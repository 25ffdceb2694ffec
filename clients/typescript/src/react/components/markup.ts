// Pure functions between what users type, the contract's styles, and what the components show.
//
// A message's text stays as it was typed, and a style names a range of it in UTF-16 code units. `**hi**` has
// the style bold from 2, with length 2. The composer calls `toContent` and `applyEdit`. Readers call
// `withoutMarks`, which turns it into "hi" and moves the style. Senders choose texts and styles, so the
// limits here bound the work. The contract is the cluster's protobuf API.
import type { Content, Emphasis, TextStyle } from "../../contract.ts";
import type { Texts } from "./texts.ts";

/**
 * The marks that a user types around a styled part. They stay in the text, and readers hide them. The filters
 * must hide the same ones (node/gateway/src/intake/rendering.rs).
 */
export const MARKS: Partial<Record<Emphasis, string[]>> = {
  EMPHASIS_BOLD: ["**"],
  EMPHASIS_ITALIC: ["_", "*"],
  EMPHASIS_STRIKETHROUGH: ["~~"],
  EMPHASIS_SPOILER: ["||"],
  EMPHASIS_CODE: ["`"],
};
/** Starts each line of a quotation. */
export const QUOTE = "> ";
export const FENCE = "```";
/** A letter of a script that puts spaces between its words. In the others, any letter may start a word. */
export const SPACED_LETTER = "(?![\\p{sc=Han}\\p{scx=Hira}\\p{scx=Kana}\\p{sc=Thai}])[\\p{L}\\p{N}]";
/** An `@` within a word or a path, as in an email address, starts no mention. */
const MENTION_START = new RegExp(`(?<!${SPACED_LETTER}|[/_.])@`, "gu");
/** Nor does a `#` within a word or a URL start a link to a group. */
const GROUP_LINK_START = new RegExp(`#(?<!(?:${SPACED_LETTER}|[/_.&#]|(?:://|www\\.)\\S*)#)`, "gu");
/** After `#`, these are a number or a colour, whatever the names of the groups are. */
export const NUMBER_OR_COLOUR = /^(\d+|[\da-f]{3}|[\da-f]{6}|[\da-f]{8})$/i;
/** Keeps `@ann` from matching in `@anna` or `@ann.lee`. */
const WORD_CONTINUES = new RegExp(`^[-_.@]?${SPACED_LETTER}`, "u");
/** A browser lays out all of a preview, also what it does not show. That takes seconds for some long texts. */
const SUMMARY_LENGTH_MAX = 500;
/** The contract's limits. */
const STYLES_MAX = 500;
const MENTIONS_MAX = 100;

/** A user whom a text can mention as `@name`, or a group to which it can link as `#name`. */
export interface Mentionable {
  id: string;
  name: string;
}

/** `@all` mentions all members. */
export const ALL = "all";

/** A style with its end instead of its length, or a part of a list. */
export type Span = Omit<TextStyle, "start" | "length"> & {
  start: number;
  end: number;
  list?: ListPart; /** The result of `unexpectedHost`. */
  host?: string;
  /** The whole text of a block of code. */
  code?: string;
};
type ListPart = { part: "list" | "marker" } | { part: "item"; indent: number; number?: number };

/** Returns the URL if a click on it is safe: `https:`, `http:`, `mailto:` or `tel:`. */
export function safeLink(url: string | undefined): string | undefined {
  return url && /^(https?:\/\/|mailto:|tel:)/i.test(url) ? url : undefined;
}

/** An invalid URL has the host "". A name with letters beyond ASCII is in Punycode, so it imitates no other. */
export function hostOf(url: string): string {
  try {
    return new URL(url).host;
  } catch {
    return "";
  }
}

/** What a reader takes for a host: the part after a scheme, or a name with dots. */
const NAMED_HOST = /(?<=:\/\/)[^\s/?#@]+|(?<![\p{L}\p{N}.-])(?:[\p{L}\p{N}-]+\.)+\p{L}{2,}/u;

/** Returns the host of a link if its label names another one. Readers see it after the label. */
export function unexpectedHost(label: string, url: string): string | undefined {
  const named = NAMED_HOST.exec(label.replace(/\p{DI}/gu, ""))?.[0];
  const [shown, real] = [`https://${named}`, url].map(one => hostOf(one).replace(/^www\.|:\d+$/g, ""));
  return named && real && shown !== real ? shorten(real) : undefined;
}

/** Returns the positions of each `@` that may start a mention. */
export const mentionStarts = (text: string) => [...text.matchAll(MENTION_START)].map(({ index }) => index);

/** Returns the positions of each `#` that may start a link to a group. */
export const groupLinkStarts = (text: string) =>
  [...text.matchAll(GROUP_LINK_START)].map(({ index }) => index);

/** Returns the positions of each `@all`. */
export const allStarts = (text: string) => mentionStarts(text).filter(start => isNameAt(text, start, ALL));

/** Whether a name in lower case follows the `@` or `#` at `start`, as a whole. */
function isNameAt(text: string, start: number, name: string) {
  const end = start + 1 + name.length;
  return text.slice(start + 1, end).toLowerCase() === name && !WORD_CONTINUES.test(text.slice(end));
}

/** A word after `@` counts as a name up to this length. The cluster searches at most 100 characters. */
const NAME = /^[^\s@]{0,64}$/;
/** The end of an emoticon, such as `:@` or `>_<@`. An opening bracket, a quote or a comma may precede a mention. */
const EMOTICON = /(?![(["',])[!-~]@$/;

/** Returns the `@word` that the user is typing at the end of a text, and the position of its `@`. */
export function typedMention(text: string) {
  const start = mentionStarts(text).at(-1);
  const word = start === undefined || EMOTICON.test(text) ? undefined : NAME.exec(text.slice(start + 1))?.[0];
  return word === undefined ? undefined : { start: start!, word };
}

/** Returns the `#word` that the user is typing at the end of a text, and the position of its `#`. */
export function typedGroupLink(text: string) {
  const start = groupLinkStarts(text).at(-1);
  const word = start === undefined ? undefined : NAME.exec(text.slice(start + 1))?.[0];
  // An odd number of backticks has opened code.
  const isInCode = text.split("`").length % 2 === 0;
  return word === undefined || isInCode || NUMBER_OR_COLOUR.test(word) ? undefined : { start: start!, word };
}

/** The longest name comes first, so that "@Ann Lee" does not match Ann. */
const forMatching = (named: readonly Mentionable[]) =>
  named
    .map(({ id, name }) => ({ id, name: name.toLowerCase() }))
    .sort((a, b) => b.name.length - a.name.length);

/**
 * Returns the content for a typed text, which stays exactly as it is, and the styles of its marks. `@name` and
 * `@id` are mentions in any case. Of two users with the same name, a mention means the first. `#name` is a
 * link to one of `groups`, by the same rules.
 */
export function toContent(
  text: string,
  marked: TextStyle[],
  users: readonly Mentionable[],
  mayMentionAll = false,
  groups: readonly Mentionable[] = [],
): Content {
  const code = toSpans(marked).filter(isCode);
  const isInCode = (start: number) => code.some(span => span.start <= start && start < span.end);
  const names = forMatching(users.flatMap(({ id, name }) => [name, id].map(name => ({ id, name }))));
  let mentions_all: true | undefined;
  const mentions = mentionStarts(text).flatMap((start): TextStyle[] => {
    if (isInCode(start)) return [];
    const user = names.find(({ name }) => isNameAt(text, start, name));
    // A member who calls themselves "all" must not capture the word. "@All Stars" still means that user.
    if (mayMentionAll && (user?.name ?? ALL) === ALL && isNameAt(text, start, ALL)) {
      mentions_all = true;
      return [];
    }
    return user ? [{ start, length: user.name.length + 1, user_id: user.id }] : [];
  });
  const groupNames = forMatching(groups);
  const links = groupLinkStarts(text).flatMap((start): TextStyle[] => {
    const group = !isInCode(start) && groupNames.find(({ name }) => isNameAt(text, start, name));
    return group ? [{ start, length: group.name.length + 1, group_id: group.id }] : [];
  });
  // The cluster rejects a message beyond these limits, so further styles and mentions stay plain text.
  // Each mention is a style, too, so the marks leave space for the maximum of mentions.
  const styles = [
    ...marked.slice(0, STYLES_MAX - MENTIONS_MAX),
    ...[...mentions, ...links].slice(0, MENTIONS_MAX),
  ];
  return { text, styles, mentioned_user_ids: mentionedIn(styles), mentions_all };
}

function mentionedIn(styles: TextStyle[]): string[] {
  return [...new Set(styles.flatMap(style => style.user_id ?? []))];
}

/** Whether a style is a mention or a link to a group. */
const isName = (style: TextStyle) => Boolean(style.user_id ?? style.group_id);

/** Applies an edited text to a message. The styles of unchanged parts stay, as do its other fields. */
export function applyEdit(before: Content, edited: Content): Content {
  const [old, text] = [[...(before.text ?? "")], [...(edited.text ?? "")]];
  // The comparison is by characters, because a style must not split one.
  const shared = Math.min(old.length, text.length);
  let [head, tail] = [0, 0];
  while (head < shared && old[head] === text[head]) head++;
  while (head + tail < shared && old.at(-1 - tail) === text.at(-1 - tail)) tail++;
  const units = (characters: string[], count?: number) => characters.slice(0, count).join("").length;
  // The edit has replaced `from` to `to` of the old text. `head` and `tail` count the equal characters around
  // it.
  const [from, to] = [units(old, head), units(old, old.length - tail)];
  const growth = units(text) - units(old);

  // The edited text has its own marks, so only the styles without marks move.
  const unmarked = toSpans(before.styles).filter(span => !marksOf(before.text ?? "", span).length);

  const styles = unmarked.flatMap(({ start, end, ...style }): TextStyle[] => {
    const length = end - start;
    if (end <= from) return [{ ...style, start, length }];
    if (start >= to) return [{ ...style, start: start + growth, length }];
    // A changed name may mean another user or group. `edited` has it again if it still is one.
    if (isName(style)) return [];
    // The style covers the new part if it covered all of the old one. Else it ends at the change.
    const first = start <= from ? start : to + growth;
    const last = end >= to ? end + growth : from;
    return last > first ? [{ ...style, start: first, length: last - first }] : [];
  });

  // `edited` finds the unchanged names again. The old style wins, because a name may fit several users or groups.
  const isNew = (added: TextStyle) =>
    !isName(added) || !styles.some(style => isName(style) && style.start === added.start);
  styles.push(...(edited.styles ?? []).filter(isNew));

  // A mention that had no style in the text stays.
  const named = mentionedIn(before.styles ?? []);
  const unnamed = (before.mentioned_user_ids ?? []).filter(id => !named.includes(id));
  const mentioned_user_ids = [...new Set([...unnamed, ...mentionedIn(styles)])];

  // Only an edit that adds or removes the word changes whether the message mentions all.
  const hasAll = ({ text = "" }: Content) => allStarts(text).length > 0;
  const { mentions_all } = hasAll(before) === hasAll(edited) ? before : edited;

  // Only an API key may send Markdown.
  return { ...before, markdown: undefined, text: edited.text, styles, mentioned_user_ids, mentions_all };
}

export function toSpans(styles: readonly TextStyle[] = []): Span[] {
  return styles.map(({ start = 0, length = 0, ...style }) => ({ ...style, start, end: start + length }));
}

export const overlap = (one: Span, other: Span) => one.start < other.end && other.start < one.end;

export const isCode = (span: Span) => span.emphasis === "EMPHASIS_CODE" || span.code_language !== undefined;

/** Returns where the marks of a style start and end, or nothing if the text does not have them. */
function marksOf(text: string, { start, end, emphasis, code_language: language }: Span): [number, number][] {
  // A quotation has a mark on each of its lines. The first one precedes the style, at the start of a line.
  const from = start - QUOTE.length;
  if (emphasis === "EMPHASIS_QUOTE" && text.endsWith(from ? `\n${QUOTE}` : QUOTE, start)) {
    const marks = [...text.slice(from, end).matchAll(/^> ?/gm)];
    return marks.map(({ 0: mark, index }) => [from + index, from + index + mark.length]);
  }
  const isBlock = language !== undefined;
  const openings = isBlock ? [`${FENCE}${language}\n`, FENCE] : (emphasis && MARKS[emphasis]) || [];
  const opening = openings.find(one => text.endsWith(one, start));
  const closing = (isBlock ? [`\n${FENCE}`, FENCE] : openings).find(one => text.startsWith(one, end));
  if (!opening || !closing) return [];
  return [
    [start - opening.length, start],
    [end, end + closing.length],
  ];
}

/** Returns where the marks of all styles of a text start and end. */
export function markRanges(text: string, spans: Span[]) {
  // A sender could lay 500 quotations over the same lines. Only the first one has their marks.
  const quotes = spans.filter(span => span.emphasis === "EMPHASIS_QUOTE");
  const covered = quotes.filter((one, at) => quotes.findIndex(other => overlap(one, other)) < at);
  return spans.flatMap(span => (covered.includes(span) ? [] : marksOf(text, span)));
}

/** Returns the text that a reader sees, which lacks the marks of its styles, and the styles in that text. */
export function withoutMarks({ text = "", styles }: Content): { text: string; spans: Span[] } {
  const spans = toSpans(styles);
  const marks = markRanges(text, spans);
  if (!marks.length) return { text, spans };
  // The units of marks become empty. `positions` then maps each old position to the new one.
  const units = text.split("");
  for (const [start, end] of marks) units.fill("", start, end);
  const positions = [0];
  for (const unit of units) positions.push(positions.at(-1)! + unit.length);
  const moved = (position: number) => positions[Math.min(position, text.length)]!;
  return {
    text: units.join(""),
    spans: spans.map(span => ({ ...span, start: moved(span.start), end: moved(span.end) })),
  };
}

/** Further items keep their markers, because the time to nest spans grows with their square. */
const LIST_ITEMS_MAX = 100;
const LIST_ITEM = /^( {0,8})(?:[-*]|(\d{1,3})\.) (\S.*\n?)/gm;
const LIST = new RegExp(`(?:${LIST_ITEM.source}){2,}`, "gm");

/** Finds two or more lines in a row that start with `-`, `*` or `1.`. The contract has no style for them. */
export function findLists(text: string, styles: readonly Span[]): Span[] {
  const spans: Span[] = [];
  let count = 0;
  for (const { 0: lines, index } of text.matchAll(LIST)) {
    const list: Span = { start: index, end: index + lines.trimEnd().length, list: { part: "list" } };
    const items = [...lines.matchAll(LIST_ITEM)];
    if ((count += items.length) > LIST_ITEMS_MAX) break;
    if (styles.some(span => span.code_language !== undefined && overlap(span, list))) continue;
    spans.push(list);
    for (const { 0: line, 1: spaces = "", 2: digits, 3: rest = "", index: at } of items) {
      const [start, end] = [index + at, index + at + line.length];
      const number = digits ? Number(digits) : undefined;
      spans.push({ start, end, list: { part: "item", indent: spaces.length, number } });
      spans.push({ start, end: end - rest.length, list: { part: "marker" } });
    }
  }
  return spans;
}

/** Returns the first `lengthMax` code units of a text, without half of a character. */
export const cut = (text: string, lengthMax: number) =>
  text.slice(0, lengthMax).replace(/[\ud800-\udbff]$/, "");

/** More than 30 marks on one letter, which no language needs (UAX #15). */
const LONG_CLUSTER = /([\p{M}\p{Cf}\p{Gr_Ext}\p{EMod}]{30})([\p{M}\p{Cf}\p{Gr_Ext}\p{EMod}]+)/gu;

/** Replaces the excess of combining marks, whose layout takes seconds. All positions in the text stay. */
export const limitClusters = (text: string) =>
  text.replace(LONG_CLUSTER, (_, kept: string, excess: string) => kept + "\ufffd".repeat(excess.length));

/**
 * Returns as much of another user's text as a preview or a label may have. An override of the direction becomes
 * a visible sign, because it could show the file name `fdp.exe` as `exe.pdf`.
 */
export const shorten = (text: string) =>
  limitClusters(cut(text, SUMMARY_LENGTH_MAX)).replace(/[\u202d\u202e]/g, "\ufffd");

/** Returns the start of a content as plain text, for previews. Spoilers stay hidden. */
export function summarize(content: Content | undefined = {}, texts: Texts): string {
  const shown = withoutMarks(content);
  let text = shorten(shown.text);
  for (const { start, end, emphasis } of shown.spans) {
    if (emphasis !== "EMPHASIS_SPOILER") continue;
    // The blocks have the spoiler's length, so that the positions of later spans stay valid.
    text = text.slice(0, start).padEnd(Math.min(end, text.length), "░") + text.slice(end);
  }
  const first = content.attachments?.[0];
  if (text || !first) return text;
  if (first.image) return shorten(first.fallback || texts.picture);
  return shorten(
    first.fallback || (first.file ?? first.video ?? first.audio)?.media?.name || texts.attachment,
  );
}
