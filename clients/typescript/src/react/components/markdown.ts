// Finds the styles of a typed text with a Markdown parser. The composer loads this file with `import()`.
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
const BEFORE = new RegExp(`(^|\\s|${UNSPACED})[("'“«¿¡]*$`, "u");
const AFTER = new RegExp(`^[)"'”».,:;!?…]*($|\\s|${UNSPACED})`, "u");
/** How far `BEFORE` and `AFTER` look. */
const CONTEXT_LENGTH_MAX = 16;
const BLOCK = new RegExp(`^(${FENCE}(?:(\\w{0,64})\\n)?)([^\`][^]*?)\\n?${FENCE}$`);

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

function stylesOf(tokens: Token[], text: string, offset: number): TextStyle[] {
  let end = 0;
  return tokens.flatMap(({ type, raw, tokens = [] }: Tokens.Generic): TextStyle[] => {
    const at = end;
    end += raw.length;
    const emphasis = EMPHASES[type];
    if (!emphasis || !text.startsWith(raw, at)) return [];
    const [, opening, code_language = "", code] = BLOCK.exec(raw) ?? [];
    if (code) return [{ start: offset + at + opening!.length, length: code.length, code_language }];

    const mark = MARKS[emphasis]!.find(one => raw.startsWith(one));
    if (!mark) return [];
    const inner = raw.slice(mark.length, -mark.length);
    const enclosesWords =
      BEFORE.test(text.slice(Math.max(0, at - CONTEXT_LENGTH_MAX), at)) &&
      AFTER.test(text.slice(end, end + CONTEXT_LENGTH_MAX));
    // One star before a sign is a pattern for files, such as `*.tar.*`.
    const isOther = mark === "*" ? /^[./_-]|[/_-]$/.test(inner) : inner.startsWith(mark[0]!);
    if (isOther || !enclosesWords) return [];
    const start = offset + at + mark.length;
    return [{ start, length: inner.length, emphasis }, ...stylesOf(tokens, inner, start)];
  });
}
