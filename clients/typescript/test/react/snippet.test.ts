import { expect, test } from "vitest";
import type { Content } from "../../src/contract.ts";
import { plainText } from "../../src/react/components/markdown-view.tsx";
import { findStyles } from "../../src/react/components/markdown.ts";
import { snippetParts } from "../../src/react/components/screens/snippet.ts";

const typed = (text: string): Content => ({ text, styles: findStyles(text) });

/** The snippet with its match in brackets, and its bold parts in capitals. */
function shown(content: Content, snippet: string, word: string) {
  const start = Buffer.from(snippet).indexOf(word);
  const ranges = [{ start, end: start + Buffer.byteLength(word) }];
  return snippetParts({ message: { content }, snippet, ranges }, plainText)
    .map(part => (part.emphasis === "EMPHASIS_BOLD" ? { ...part, text: part.text.toUpperCase() } : part))
    .map(({ text, isMatch }) => (isMatch ? `[${text}]` : text))
    .join("");
}

test("a snippet has styles instead of marks, and hides spoilers", () => {
  const content = typed("😀 **the end**: ||Ann did it|| there");
  expect(shown(content, content.text!, "end")).toBe("😀 THE [END]: ░░░░░░░░░░ there");
  expect(shown(content, "did it|| there", "did")).toBe("[░░░]░░░ there");
  expect(shown(content, "it|| there\nplot.pdf", "plot")).toBe("░░ there\n[plot].pdf");
});

test("a snippet hides the spoiler of a forwarded message", () => {
  const attachments = [
    { fallback: "Plot", forwarded: { messages: [{ content: typed("so ||Ann did|| it") }] } },
  ];
  expect(shown({ attachments }, "Plot\nso ||Ann", "Plot")).toBe("[Plot]\nso ░░░");
});

test("a snippet of Markdown has only its words", () => {
  const text = "# Build\n**failed** in [c++](https://a.example)";
  expect(shown({ text, markdown: true }, text.slice(10), "c++")).toBe("Build failed in [c++]");
});
