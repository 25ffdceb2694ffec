// Finds the styles of a typed text with a Markdown parser. The composer loads this file with `import()`.
//
// The text is sent exactly as it is typed, and a style only names a range of it. Readers hide the marks
// around it: `**hi**` gets the style bold from 2, with length 2. When in doubt, a text gets no style, because
// hidden marks would change a path or a formula.
import { Lexer, Marked, type Token, type Tokens } from "marked";
import type { Emphasis, TextStyle } from "../../contract.ts";
import { FENCE, MARKS, QUOTE, SPACED_LETTER } from "./markup.ts";

const EMPHASES: Record<string, Emphasis> = {
  strong: "EMPHASIS_BOLD",
  em: "EMPHASIS_ITALIC",
  del: "EMPHASIS_STRIKETHROUGH",
  spoiler: "EMPHASIS_SPOILER",
  codespan: "EMPHASIS_CODE",
};
// Markdown also finds styles within paths and formulas, such as `build/_tmp_/`. Here marks must enclose words.
const UNSPACED = `(?!${SPACED_LETTER})\\p{L}|[，。、：；！？（）「」،؛؟]`;
/**
 * What may surround a mark: an end of the text, a space, or a script without spaces, and punctuation between.
 */
const BEFORE = new RegExp(`(^|\\s|${UNSPACED})[("'“«¿¡]*$`, "u");
const AFTER = new RegExp(`^[)"'”».,:;!?…]*($|\\s|${UNSPACED})`, "u");
/** How far `BEFORE` and `AFTER` look. */
const CONTEXT_LENGTH_MAX = 16;
/** A fenced block of code. The groups are the opening with its language, the language, and the code. */
const BLOCK = new RegExp(`^(${FENCE}(?:(\\w{0,64})\\n)?)([^\`][^]*?)\\n?${FENCE}$`);

// A private instance keeps the extension for `||spoilers||` out of the application's own use of `marked`.
const { defaults } = new Marked({
  extensions: [
    {
      name: "spoiler",
      level: "inline",
      start: source => source.indexOf("||"),
      tokenizer(source) {
        const [raw, inner] = /^\|\|(\S(?:.*?\S)??)\|\|/.exec(source) ?? [];
        return raw ? { type: "spoiler", raw, tokens: this.lexer.inlineTokens(inner!) } : undefined;
      },
    },
  ],
});

/** Returns a style for each part of a text that has marks around it. The styles do not cover the marks. */
export function findStyles(text: string): TextStyle[] {
  const styles = stylesOf(Lexer.lexInline(text, defaults), text, 0);
  // A style without an emphasis is a block of code. The inline parser finds no quotations, so this loop does.
  const code = styles.filter(style => !style.emphasis || style.emphasis === "EMPHASIS_CODE");
  for (const { 0: lines, index } of text.matchAll(/^> .+(\n>( .*)?$)*/gm)) {
    if (code.some(({ start = 0, length = 0 }) => start <= index && index < start + length)) continue;
    styles.push({
      start: index + QUOTE.length,
      length: lines.length - QUOTE.length,
      emphasis: "EMPHASIS_QUOTE",
    });
  }
  return styles;
}

/** `tokens` cover `text` without gaps, and `text` starts at `offset` of the whole message. */
function stylesOf(tokens: Token[], text: string, offset: number): TextStyle[] {
  let end = 0;
  return tokens.flatMap(({ type, raw, tokens = [] }: Tokens.Generic): TextStyle[] => {
    const at = end;
    end += raw.length;
    const emphasis = EMPHASES[type];
    // Tokens have no positions, so these are sums of lengths. If the parser has changed a text, they are
    // unreliable.
    if (!emphasis || !text.startsWith(raw, at)) return [];
    const [, opening, code_language = "", code] = BLOCK.exec(raw) ?? [];
    if (code) return [{ start: offset + at + opening!.length, length: code.length, code_language }];

    // Markdown has more marks than readers hide, such as `__` for bold. Those give no style.
    const mark = MARKS[emphasis]!.find(one => raw.startsWith(one));
    if (!mark) return [];
    const inner = raw.slice(mark.length, -mark.length);
    const enclosesWords =
      BEFORE.test(text.slice(Math.max(0, at - CONTEXT_LENGTH_MAX), at)) &&
      AFTER.test(text.slice(end, end + CONTEXT_LENGTH_MAX));
    // One star before a sign is a pattern for files, such as `*.tar.*`. Any other mark is no style if its
    // character continues, as in `___x___`.
    const isOther = mark === "*" ? /^[./_-]|[/_-]$/.test(inner) : inner.startsWith(mark[0]!);
    if (isOther || !enclosesWords) return [];
    const start = offset + at + mark.length;
    return [{ start, length: inner.length, emphasis }, ...stylesOf(tokens, inner, start)];
  });
}
