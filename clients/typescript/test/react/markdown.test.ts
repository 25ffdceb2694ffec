import { createElement, type ReactNode } from "react";
import { renderToStaticMarkup } from "react-dom/server";
import { expect, test } from "vitest";
import { MarkdownView, plainText } from "../../src/react/components/markdown-view.tsx";
import { findStyles } from "../../src/react/components/markdown.ts";
import { withoutMarks } from "../../src/react/components/markup.ts";
import { TextView } from "../../src/react/components/text.tsx";

const html = (node: ReactNode) =>
  renderToStaticMarkup(node).replace(/ (class|dir|style|tabindex|title|target|rel)="[^"]*"|<\/?div.*?>/g, "");
const markdown = (text: string, withLinks = true) => html(createElement(MarkdownView, { text, withLinks }));

test.each([
  [
    "**Build failed** \\* &amp; `&amp;`",
    "<p><strong>Build failed</strong> * &amp; <code>&amp;amp;</code></p>",
  ],
  ["~~old~~ 5~7 or 100~200 (~$50) (~$45)", "<p><s>old</s> 5~7 or 100~200 (~$50) (~$45)</p>"],
  ["3. a\n   - [x] b", '<ol start="3"><li>a<ul><li>☑ b</li></ul></li></ol>'],
  ["|a|\n|-|\n|*b*|", "<table><tbody><tr><th>a</th></tr><tr><td><em>b</em></td></tr></tbody></table>"],
  ["```js\nunfinished <b>", "<code>unfinished &lt;b&gt;</code>"],
  ["<script>*a*</script>", "<p>&lt;script&gt;<em>a</em>&lt;/script&gt;</p>"],
  ["![a](https://a.example/p.png)", '<p><a href="https://a.example/p.png">a</a></p>'],
  ["[a](javascript:alert(1)) [b][c]\n\n[c]: data:text/html,a", "<p>a b</p>"],
])("shows the Markdown %j", (text, expected) => expect(markdown(text)).toBe(expected));

test("shows no links for moderators", () =>
  expect(markdown("[a](https://b.example)", false)).toBe("<p>a</p>"));

test.each([
  ["quotations", ">".repeat(9_000)],
  ["lists", "- ".repeat(4_000)],
  ["empty cells", `${"|a".repeat(1_000)}\n${"|-".repeat(1_000)}\n${"b\n".repeat(2_500)}`],
])("thousands of %s make few elements", (_, text) => {
  const shown = markdown(`${text}end`);
  expect(shown.includes("end")).toBe(true);
  expect(shown.split("<").length).toBeLessThan(100);
});

test("references do not multiply a long address", () => {
  const text = `${"![][a] ".repeat(700)}\n\n[a]: https://a.example/${"b".repeat(5_000)}`;
  expect(markdown(text).length).toBeLessThan(text.length);
});

test("a preview has the words of Markdown", () => {
  const text = "# Build\n**fail**ed\n- a\n  - [b](https://c.example)\n\n|d|e|\n|-|-|\n|f|`g`|";
  expect(plainText(text)).toBe("Build failed a b d e f g");
});

test.each([
  ["Buy:\n- *tea*\n* milk\nThanks", "Buy:\n<ul><li><em>tea</em>\n</li><li>milk</li></ul>Thanks"],
  ["> 1. a\n> 2. b\nc", "<span><ul><li>a\n</li><li>b</li></ul></span>c"],
  ["- 5 degrees", "- 5 degrees"],
  ["```\n- a\n- b\n```", "<code>- a\n- b</code>"],
])("shows the lists of the typed text %j", (typed, expected) => {
  const { text, spans } = withoutMarks({ text: typed, styles: findStyles(typed) });
  expect(html(createElement(TextView, { text, styles: spans, showMore: "" }))).toBe(expected);
});

test.each([
  ["https://bank.example/login", "https://evil.example/", " (evil.example)"],
  ["Log in at bank.example", "https://bank.example@evil.example/", " (evil.example)"],
  ["bank.example", "https://www.bank.example/login", ""],
  ["http://127.0.0.1:80/a.png", "http://127.0.0.1/a.png", ""],
  ["your bank", "https://evil.example/", ""],
])("a link with the label %j shows the host of %s only if it differs", (text, link_url, host) => {
  const styles = [{ start: 0, end: text.length, link_url }];
  const expected = `<a href="${link_url}">${text}${host}</a>`;
  expect(html(createElement(TextView, { text, styles, showMore: "" }))).toBe(expected);
  expect(markdown(`[${text}](${link_url})`)).toBe(`<p>${expected}</p>`);
});
