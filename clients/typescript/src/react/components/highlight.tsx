// Colours code. The first block that names a language loads this file with `import()`.
import type { ReactNode } from "react";
import { parse } from "sugar-high/core";
import { lang, languages } from "sugar-high/lang";

/** Longer code stays plain, because each token becomes an element. */
const CODE_LENGTH_MAX = 10_000;
const COLOURED = ["keyword", "string", "class", "property", "entity", "comment"];

/** Returns the code as elements. It is unset for an unknown language. */
export function highlight(code: string, language: string): ReactNode[] | undefined {
  const known = languages.find(({ id }) => id === lang(language));
  if (!known || code.length > CODE_LENGTH_MAX) return;
  const tokens = parse(code, known.config).lines.flatMap(({ tokens }, index) =>
    index ? [{ type: "break" as const, value: "\n" }, ...tokens] : tokens,
  );
  // Readers must see the code that they copy.
  if (tokens.map(({ value }) => value).join("") !== code) return;
  return tokens.map(({ type, value }, index) =>
    COLOURED.includes(type) ? (
      <span key={index} data-token={type}>
        {value}
      </span>
    ) : (
      value
    ),
  );
}
