// Shows the text of a message as React elements, never as HTML. A span is a range of the text with a style, a
// link or a part of a list. Marks are the typed signs around a style, such as `**`, which readers do not see.
// The code for links and for Markdown loads only when a text needs it. Senders choose texts and styles, so
// the limits here keep a hostile message from blocking the page.
import { Fragment, useMemo, useState, type ReactNode } from "react";
import type { Content, Emphasis } from "../../contract.ts";
import { Anchor, GroupLink } from "./anchors.tsx";
import { CodeBlock } from "./code.tsx";
import { useEnvironment } from "./context.tsx";
import { library, useLibrary } from "./hooks.ts";
import {
  ALL,
  allStarts,
  cut,
  findLists,
  limitClusters,
  safeLink,
  shorten,
  summarize,
  unexpectedHost,
  withoutMarks,
  type Span,
} from "./markup.ts";
import { SelectableText } from "./selection.tsx";

const LINKS = library(() => import("./links.ts"));
export const MARKDOWN_VIEW = library(() => import("./markdown-view.tsx"));

export const ELEMENTS: Partial<Record<Emphasis, "strong" | "em" | "u" | "s" | "code">> = {
  EMPHASIS_BOLD: "strong",
  EMPHASIS_ITALIC: "em",
  EMPHASIS_UNDERLINE: "u",
  EMPHASIS_STRIKETHROUGH: "s",
  EMPHASIS_CODE: "code",
};

/**
 * The rest of a text waits for a click. The time to lay out changes of direction grows with their
 * square, so a sender could block the page.
 */
const SHOWN_LENGTH_MAX = 2_000;
const SHOWN_LINES_MAX = 50;
/** Only the application's backend sends Markdown, and its answers are longer. */
const MARKDOWN_SHOWN_LENGTH_MAX = 10_000;
/** After the click, the browser lays out blocks of that size. A block ends after a line or a word if it can. */
const BLOCK = /.{1,2000}$|.{1000,2000}\n|.{1000,2000}\s|.{1,2000}/gsu;

/** The text of a message with its styles and links. */
export function StyledText({ content }: { content: Content }) {
  const { texts } = useEnvironment();
  const { text, spans } = withoutMarks(content);
  const links = useLibrary(LINKS, !content.markdown && /https?:\/\/|www\./i.test(text));
  if (content.markdown) return <MarkdownText text={content.text ?? ""} showMore={texts.showMore} />;
  // The contract has no style for `@all`. One highlight is enough, and keeps the number of spans bounded.
  const start = content.mentions_all ? allStarts(text)[0] : undefined;
  if (start !== undefined) spans.push({ start, end: start + 1 + ALL.length, user_id: ALL });
  return <TextView text={text} styles={spans} showMore={texts.showMore} findLinks={links?.findLinks} />;
}

/** Returns the start of a content as plain text, for previews. */
export function useSummary(content: Content | undefined): string {
  const { texts } = useEnvironment();
  const view = useLibrary(MARKDOWN_VIEW, !!content?.markdown);
  return useMemo(
    () => (content?.markdown && view?.plainText(shorten(content.text ?? ""))) || summarize(content, texts),
    [content, view, texts],
  );
}

export const Summary = ({ content }: { content: Content | undefined }) => <span>{useSummary(content)}</span>;

/** A text with the flag `markdown`. It shows its marks until the parser has loaded. */
export function MarkdownText(props: { text: string; showMore: string; withLinks?: boolean }) {
  const { text, showMore, withLinks = true } = props;
  const view = useLibrary(MARKDOWN_VIEW, true);
  const [expanded, setExpanded] = useState(false);
  if (!view) return <TextView text={text} showMore={showMore} />;
  const shown = expanded ? text : cut(text, MARKDOWN_SHOWN_LENGTH_MAX);
  return (
    <>
      <view.MarkdownView text={shown} withLinks={withLinks} />
      {shown !== text && <LinkButton label={showMore} onClick={() => setExpanded(true)} />}
    </>
  );
}

export const LinkButton = ({ label, onClick }: { label: string; onClick: () => void }) => (
  <button type="button" className="carillon-link-button" onClick={onClick}>
    {label}
  </button>
);

interface TextViewProps {
  text: string;
  styles?: Span[];
  /** The label of the button that shows the rest. */
  showMore: string;
  findLinks?: (text: string, styles: Span[], end: number) => Span[];
}

/** A text of another user, from `withoutMarks`. Only its spoilers need a `ChatProvider`. */
export function TextView({ text, styles = [], showMore, findLinks }: TextViewProps) {
  const [expanded, setExpanded] = useState(false);
  const shown = expanded ? text : cut(text, SHOWN_LENGTH_MAX).split("\n", SHOWN_LINES_MAX).join("\n");
  const found = [...findLists(shown, styles), ...(findLinks?.(text, styles, shown.length) ?? [])];
  const spans = [...styles, ...found].map(span => withWhole(span, text));
  // This replaces excess combining marks without moving a position. Below, an empty `div` separates the
  // blocks.
  const limited = limitClusters(shown).trimEnd();
  return (
    <>
      {/* A browser's translation replaces the nodes in this element, so each change gets a new one. */}
      <SelectableText version={JSON.stringify([shown, styles, found])} className="carillon-text">
        {[...limited.matchAll(BLOCK)].map(({ 0: block, index }) => (
          <Fragment key={index}>
            {index > 0 && <div />}
            {renderRange(limited, index, index + block.length, spans)}
          </Fragment>
        ))}
      </SelectableText>
      {shown !== text && <LinkButton label={showMore} onClick={() => setExpanded(true)} />}
    </>
  );
}

/** Adds what depends on the whole text of a span, which `renderRange` may split. */
function withWhole(span: Span, text: string): Span {
  const whole = text.slice(span.start, span.end);
  if (span.link_url) return { ...span, host: unexpectedHost(cut(whole, SHOWN_LENGTH_MAX), span.link_url) };
  // The sender chooses the label. It must look like a group, and not like a web address or a user.
  if (span.group_id && !whole.startsWith("#")) return { ...span, group_id: undefined };
  return span.code_language === undefined ? span : { ...span, code: whole };
}

const kindOf = (span: Span) =>
  span.emphasis ??
  span.list?.part ??
  (span.link_url || span.group_id ? "link" : span.user_id ? "user" : "code");

/** Nests the spans, and splits those that overlap. No kind nests in itself, which limits the depth. */
function renderRange(text: string, from: number, to: number, spans: Span[]): ReactNode[] {
  const nodes: ReactNode[] = [];
  let position = from;
  // Each round sorts all spans, so the time grows with their square. The contract allows 500 styles, and
  // `findLists` stops at 100 items.
  for (;;) {
    // The span that starts first, and of those the longest, becomes an element. The others are cut to its
    // range inside of it, and continue after it. Bold 0-5 and italic 3-8 give bold(0-3, italic(3-5)),
    // italic(5-8).
    const [outer, ...others] = spans
      .map(span => ({ ...span, start: Math.max(span.start, position), end: Math.min(span.end, to) }))
      .filter(span => span.start < span.end)
      .sort((a, b) => a.start - b.start || b.end - a.end);
    if (!outer) return [...nodes, text.slice(position, to)];
    const inner = others.filter(span => span.start < outer.end && kindOf(span) !== kindOf(outer));
    const children = renderRange(text, outer.start, outer.end, inner);
    nodes.push(
      text.slice(position, outer.start),
      <Fragment key={outer.start}>{wrap(outer, children)}</Fragment>,
    );
    // A block ends its line itself.
    const isBlock = outer.code_language !== undefined || ["list", "EMPHASIS_QUOTE"].includes(kindOf(outer));
    position = outer.end + Number(isBlock && text[outer.end] === "\n");
    spans = others;
  }
}

function wrap(span: Span, children: ReactNode[]): ReactNode {
  const { list } = span;
  if (list?.part === "item") {
    const listStyleType = list.number === undefined ? "disc" : `"${list.number}. "`;
    return <li style={{ listStyleType, marginInlineStart: `${list.indent}ch` }}>{children}</li>;
  }
  // The remaining part is a typed marker, such as "- ". It renders nothing, because the `li` draws its own.
  if (list) return list.part === "list" && <ul>{children}</ul>;
  const Element = span.emphasis && ELEMENTS[span.emphasis];
  if (Element) return <Element>{children}</Element>;
  if (span.emphasis === "EMPHASIS_SPOILER")
    return (
      <span>
        <Spoiler length={span.end - span.start}>{children}</Spoiler>
      </span>
    );
  if (span.emphasis === "EMPHASIS_QUOTE") return <span className="carillon-quote">{children}</span>;
  if (span.user_id)
    return (
      <bdi className="carillon-mention" title={`@${span.user_id}`}>
        {children}
      </bdi>
    );
  if (span.group_id) return <GroupLink id={span.group_id}>{children}</GroupLink>;
  if (span.code !== undefined) {
    const isWhole = children.length === 1 && children[0] === span.code;
    return (
      <CodeBlock code={span.code} language={span.code_language} children={isWhole ? undefined : children} />
    );
  }
  const href = safeLink(span.link_url);
  if (!href) return children;

  return (
    <Anchor href={href}>
      {children}
      {span.host && ` (${span.host})`}
    </Anchor>
  );
}

const SPOILER_WIDTH_MAX = 20;

/**
 * Hides its text until a click. It renders spaces instead, so that selecting or searching reveals nothing.
 */
function Spoiler({ length, children }: { length: number; children: ReactNode }) {
  const { texts } = useEnvironment();
  const [shown, setShown] = useState(false);
  if (shown) return <span>{children}</span>;
  return (
    <button
      type="button"
      className="carillon-spoiler"
      aria-label={texts.spoiler}
      onClick={() => setShown(true)}
    >
      {"\u2002".repeat(Math.min(length, SPOILER_WIDTH_MAX))}
    </button>
  );
}
