// Shows a text with the flag `markdown`. It builds elements from the parser's tokens, and never sets HTML.
//
// Bots send such texts, and a user can trick a language model into writing a hostile one. So each limit here
// keeps a small text from producing a huge page, and nothing loads without a click.
import { Lexer, Marked, type MarkedToken, type Token, type Tokens } from "marked";
import { createElement, Fragment, memo, type ReactNode } from "react";
import { Anchor } from "./anchors.tsx";
import { CodeBlock } from "./code.tsx";
import { cut, limitClusters, safeLink, unexpectedHost } from "./markup.ts";
import { SelectableText } from "./selection.tsx";

/** Maximum nesting of elements. Deeper parts show as their source text, with the Markdown marks. */
const DEPTH_MAX = 16;
/** The parser fills each short row with empty cells, so a small text could make millions. */
const COLUMNS_MAX = 30;
/** Thousands of short references can repeat the address of one definition. */
const ADDRESS_LENGTH_MAX = 4_000;
/** Matches a first line with more bars than a table of `COLUMNS_MAX` columns has. */
const WIDE_ROW = new RegExp(`^([^|\\n]*\\|){${COLUMNS_MAX + 2}}`);
const ENTITIES: Record<string, string> = { amp: "&", lt: "<", gt: ">", quot: '"', nbsp: "\u00a0" };
const ELEMENTS = { paragraph: "p", strong: "strong", em: "em", del: "s" };

// With `undefined`, a part is ordinary text. With `false`, the parser's own rule decides.
const { defaults } = new Marked({
  tokenizer: {
    html: () => undefined,
    tag: () => undefined,
    // A single tilde means "about", or a range.
    del: source => (source.startsWith("~~") ? false : undefined),
    table: source => (WIDE_ROW.test(source) ? undefined : false),
  },
});

function parse(text: string): Token[] {
  try {
    return Lexer.lex(limitClusters(text), defaults);
  } catch {
    // Thousands of nested marks overflow the parser's stack.
    return [{ type: "text", raw: text, text: limitClusters(text) }];
  }
}

const decode = (text: string) => text.replace(/&(amp|lt|gt|quot|nbsp);/g, (_, name) => ENTITIES[name]!);

/** Returns the words of a text without its marks, on one line. */
export const plainText = (text: string) => parse(text).map(wordsOf).join("").replace(/\s+/g, " ").trim();

function wordsOf(token: Partial<Tokens.Generic>): string {
  const parts = token.tokens ?? token.items ?? (token.rows && [token.header, token.rows].flat(2));
  const words = parts ? parts.map(wordsOf).join("") : decode(token.text ?? "");
  // Inline parts join without a space, and blocks need one around them.
  return /^(text|escape|strong|em|del|codespan|link|image)$/.test(token.type ?? "") ? words : ` ${words} `;
}

/**
 * A browser's translation replaces text nodes, so a block that changes gets a new element. Code and tables keep
 * their outer one, which the reader may have scrolled sideways.
 */
const keyOf = ({ type, raw }: Token, index: number) => `${index} ${/^(code|table)$/.test(type) ? type : raw}`;

export const MarkdownView = memo(function MarkdownView(props: { text: string; withLinks: boolean }) {
  return (
    <SelectableText className="carillon-text carillon-markdown">
      {parse(props.text).map((token, index) => (
        <Fragment key={keyOf(token, index)}>{render(token as MarkedToken, props.withLinks, 0)}</Fragment>
      ))}
    </SelectableText>
  );
});

/** Turns a token and its children into elements. Without `withLinks`, a link shows only its label. */
function render(token: MarkedToken, withLinks: boolean, depth: number): ReactNode {
  if (depth > DEPTH_MAX) return token.raw;
  const all = (tokens: Token[], links = withLinks) =>
    tokens.map((one, key) => <Fragment key={key}>{render(one as MarkedToken, links, depth + 1)}</Fragment>);
  const cell = ({ header, align, tokens }: Tokens.TableCell, key: number) =>
    createElement(header ? "th" : "td", { key, style: { textAlign: align ?? "start" } }, all(tokens));
  const row = (cells: Tokens.TableCell[], key: number) => <tr key={key}>{cells.map(cell)}</tr>;

  switch (token.type) {
    case "text":
      return token.tokens ? all(token.tokens) : decode(token.text);
    case "paragraph":
    case "strong":
    case "em":
    case "del":
      return createElement(ELEMENTS[token.type], null, all(token.tokens));
    case "heading":
      // A message must not change the outline of the page.
      return <p className="carillon-heading">{all(token.tokens)}</p>;
    case "blockquote":
      return <blockquote className="carillon-quote">{all(token.tokens)}</blockquote>;
    case "list":
      return token.ordered ? <ol start={+token.start}>{all(token.items)}</ol> : <ul>{all(token.items)}</ul>;
    case "list_item":
      return <li>{all(token.tokens)}</li>;
    case "checkbox":
      return token.checked ? "☑ " : "☐ ";
    case "table":
      // A table with more cells than characters consists mostly of cells that the parser has filled in.
      if (token.header.length * token.rows.length > token.raw.length) return token.raw;
      return (
        <table tabIndex={0}>
          <tbody key={token.raw}>{[token.header, ...token.rows].map(row)}</tbody>
        </table>
      );
    case "code":
      return <CodeBlock code={token.text} language={token.lang?.split(" ")[0]} />;
    case "codespan":
      return <code>{token.text}</code>;
    // A picture becomes a link: its address could carry the conversation to another host without a click.
    case "image":
    case "link": {
      const href = withLinks && token.href.length <= ADDRESS_LENGTH_MAX && safeLink(decode(token.href));
      // A label has no links of its own. An empty one shows the address, but no more of it than its source is
      // long.
      const label = token.text ? all(token.tokens, false) : cut(token.href, token.raw.length);
      if (!href) return label;
      const host = unexpectedHost(wordsOf(token), href);
      return (
        <Anchor href={href}>
          {label}
          {host && ` (${host})`}
        </Anchor>
      );
    }
    case "br":
    case "hr":
      return <token.type />;
    default:
      // Escapes show their character. Blank lines and definitions of links show nothing.
      return "text" in token && token.text;
  }
}
