// Finds the URLs in a text. A message that may have one loads this file with `import()`.
//
// `START` finds where a URL may begin, and the library decides where it ends. A span is a range of the text
// with a style. The limits keep a hostile text from blocking the page.
import { LinkifyIt } from "linkify-it";
import { isCode, type Span } from "./markup.ts";

/** Further URLs in a text are no links, because the time to nest spans grows with their square. */
const LINKS_MAX = 100;
/** The contract's limit for a link. */
const URL_LENGTH_MAX = 2_048;
/** Chinese and Japanese put no space before a URL, which the library expects. */
const START = /(?<![a-z\d])https?:\/\/|(?<![\w./@-])www\./gi;
/** Nor do they put one after a host. */
const HOST_BEFORE_WORD = /^https?:\/\/[\w.-]+\.[a-z]{2,}(?=[\p{sc=Han}\p{sc=Hira}\p{sc=Kana}\p{sc=Hang}])/iu;
/** The library ends a URL at these signs, also within a name such as ジョン・レノン. */
const SIGN_IN_NAME = /(?<=[\p{L}\p{M}\p{N}])[・·–’׳״־་](?=[\p{L}\p{N}])/gu;

const linkify = new LinkifyIt();

/** Returns a link for each URL that starts before `end`, and is neither code nor a link already. */
export function findLinks(text: string, styles: readonly Span[], end = text.length): Span[] {
  const taken = styles.filter(span => isCode(span) || span.link_url);
  const links: Span[] = [];
  for (const { 0: prefix, index: start } of [...text.slice(0, end).matchAll(START)].slice(0, LINKS_MAX)) {
    // This start lies inside the previous URL, for example in its query.
    if (start < (links.at(-1)?.end ?? 0)) continue;
    // "www." gets a scheme, which the lengths below must leave out.
    const scheme = prefix.endsWith(".") ? "https://" : "";
    // One character more than the limit shows that a URL is too long.
    const rest = scheme + text.slice(start, start + URL_LENGTH_MAX + 1);
    // The library sees a letter in place of each sign. Only the length of its match is used, so the URL keeps
    // them.
    const match = linkify.matchAtStart(HOST_BEFORE_WORD.exec(rest)?.[0] ?? rest.replace(SIGN_IN_NAME, "a"));
    const length = (match?.lastIndex ?? 0) - scheme.length;
    if (length <= 0 || length > URL_LENGTH_MAX) continue;
    if (taken.some(span => span.start < start + length && start < span.end)) continue;
    links.push({ start, end: start + length, link_url: rest.slice(0, scheme.length + length) });
  }
  return links;
}
