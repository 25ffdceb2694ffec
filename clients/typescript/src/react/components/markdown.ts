// Finds the styles of a typed text with a Markdown parser. The composer loads this file with `import()`.
import { Lexer, Marked, type Token, type Tokens } from "marked";
import type { Emphasis, TextStyle } from "../../contract.ts";
import { FENCE, MARKS, SPACED_LETTER } from "./markup.ts";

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
export const findStyles = (text: string) => stylesOf(Lexer.lexInline(text, defaults), text, 0);

function stylesOf(tokens: Token[], text: string, offset: number): TextStyle[] {
  let end = 0;
  return tokens.flatMap(({ type, raw, tokens = [] }: Tokens.Generic): TextStyle[] => {
    const at = end;
    end += raw.length;
    const emphasis = EMPHASES[type];
    if (!emphasis || !text.startsWith(raw, at)) return [];
    const [, opening, code_language = "", code] = BLOCK.exec(raw) ?? [];
    if (code) return [{ start: offset + at + opening!.length, length: code.length, code_language }];

    const mark = MARKS[emphasis]!;
    const inner = raw.slice(mark.length, -mark.length);
    const enclosesWords =
      BEFORE.test(text.slice(Math.max(0, at - CONTEXT_LENGTH_MAX), at)) &&
      AFTER.test(text.slice(end, end + CONTEXT_LENGTH_MAX));
    if (!raw.startsWith(mark) || inner.startsWith(mark[0]!) || !enclosesWords) return [];
    const start = offset + at + mark.length;
    return [{ start, length: inner.length, emphasis }, ...stylesOf(tokens, inner, start)];
  });
}
