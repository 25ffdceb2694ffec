import { expect, test } from "vitest";
import type { Content } from "../../src/contract.ts";
import { applyEdit, parseInput, safeLink, summarize } from "../../src/react/components/markup.ts";
import { ENGLISH } from "../../src/react/components/texts.ts";

const USERS = [
  { id: "ann", name: "Ann" },
  { id: "lee", name: "Ann Lee" },
];

/** Each style as its kind and the text that it covers. */
const parts = ({ text = "", styles = [] }: Content) =>
  styles.map(
    ({ start = 0, length = 0, ...kind }) => `${Object.values(kind)}:${text.slice(start, start + length)}`,
  );

test.each([
  ["🔔 **a** and **b**", "🔔 a and b", ["EMPHASIS_BOLD:a", "EMPHASIS_BOLD:b"]],
  ["x **a _b_**", "x a b", ["EMPHASIS_ITALIC:b", "EMPHASIS_BOLD:a b"]],
  ["`**a** @Ann`", "**a** @Ann", ["EMPHASIS_CODE:**a** @Ann"]],
  ["```js\nlet a;\n```", "let a;", ["js:let a;"]],
  ["@Ann Lee, @Ann and @Anna", "@Ann Lee, @Ann and @Anna", ["lee:@Ann Lee", "ann:@Ann"]],
])("converts %j to styles", (input, text, styles) => {
  const content = parseInput(input, USERS);
  expect([content.text, parts(content)]).toEqual([text, styles]);
});

test.each([
  "snake_case_name",
  "__init__",
  "a || b || c",
  "2 ** 3 ** 4",
  "https://example.com/_a_/b",
  "me@Ann",
])("leaves %j as it is", text =>
  expect(parseInput(text, USERS)).toEqual({ text, styles: [], mentioned_user_ids: [] }),
);

test("an edit keeps the styles and mentions of unchanged parts, and the other fields", () => {
  const before = { ...parseInput("**helo** @Ann _end_", USERS), reply_to_seq: 7 };
  const after = applyEdit(before, parseInput("hello @Ann end", USERS));
  expect(parts(after)).toEqual(["EMPHASIS_BOLD:hello", "EMPHASIS_ITALIC:end", "ann:@Ann"]);
  expect(after).toMatchObject({ reply_to_seq: 7, mentioned_user_ids: ["ann"] });
  expect(applyEdit(before, parseInput("helo end", USERS)).mentioned_user_ids).toEqual([]);
});

test("an edit leaves every style inside of the text, and splits no character", () => {
  const texts = ["", "a", "😀", "😁", "a😀", "😀a", "a😁b", "😀😁", "aa", "b😀a"];
  for (const old of texts) {
    const borders = (text: string) => [
      0,
      ...[...text].map((_, at, all) => all.slice(0, at + 1).join("").length),
    ];
    const styles = borders(old).flatMap(start =>
      borders(old).flatMap(end => (end > start ? [{ start, length: end - start, link_url: "x" }] : [])),
    );
    for (const text of texts) {
      for (const { start = 0, length = 0 } of applyEdit({ text: old, styles }, { text }).styles!) {
        expect(length).toBeGreaterThan(0);
        expect(borders(text)).toEqual(expect.arrayContaining([start, start + length]));
      }
    }
  }
});

test("a preview hides spoilers", () => {
  expect(summarize(parseInput("it was ||Tom||!", []), ENGLISH)).toBe("it was ░░░!");
});

test("a preview is short, and splits no character", () => {
  const preview = summarize(parseInput(`||a||${"😀".repeat(5_000)}`, []), ENGLISH);
  expect(preview).toMatch(/^░😀{10,500}$/u);
});

test.each(["javascript:alert(1)", "\tjavascript:https://a", "data:text/html,a", "blob:https://a/b", "//a"])(
  "rejects the link %j",
  url => expect(safeLink(url)).toBeUndefined(),
);
