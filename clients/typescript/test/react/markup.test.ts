import { expect, test } from "vitest";
import type { Content } from "../../src/contract.ts";
import { findLinks } from "../../src/react/components/links.ts";
import { findStyles } from "../../src/react/components/markdown.ts";
import {
  applyEdit,
  safeLink,
  summarize,
  toContent,
  typedGroupLink,
  typedMention,
  withoutMarks,
} from "../../src/react/components/markup.ts";
import { ENGLISH } from "../../src/react/components/texts.ts";

const USERS = [
  { id: "ann", name: "Ann" },
  { id: "lee", name: "Ann Lee" },
];

const parseInput = (text: string, users = USERS) => toContent(text, findStyles(text), users);

/** The text that a reader sees, and each style as its kind and the text that it covers. */
function shown(content: Content) {
  const { text, spans } = withoutMarks(content);
  return [
    text,
    ...spans.map(({ start, end, ...kind }) => `${Object.values(kind)}:${text.slice(start, end)}`),
  ];
}

test.each([
  ["🔔 **a** and (**b**).", "🔔 a and (b).", "EMPHASIS_BOLD:a", "EMPHASIS_BOLD:b"],
  ["x **a _b_**", "x a b", "EMPHASIS_BOLD:a b", "EMPHASIS_ITALIC:b"],
  ["这是**粗体**，~~不~~", "这是粗体，不", "EMPHASIS_BOLD:粗体", "EMPHASIS_STRIKETHROUGH:不"],
  ["`**a** @Ann`", "**a** @Ann", "EMPHASIS_CODE:**a** @Ann"],
  ["```js\n  let a;\n\nb\n```", "  let a;\n\nb", "js:  let a;\n\nb"],
  ["*one* and ***two***", "one and two", "EMPHASIS_ITALIC:one", "EMPHASIS_ITALIC:two", "EMPHASIS_BOLD:two"],
  ["> a\n>\n> *b*\nc", "a\n\nb\nc", "EMPHASIS_ITALIC:b", "EMPHASIS_QUOTE:a\n\nb"],
  ["```\n> a\n```", "> a", ":> a"],
  ["```a b```", "a b", ":a b"],
  ["@Ann Lee, @Ann and @Anna", "@Ann Lee, @Ann and @Anna", "lee:@Ann Lee", "ann:@Ann"],
  ["你好@LEE你好", "你好@LEE你好", "lee:@LEE"],
])("stores %j as it is typed, and shows its styles", (typed, ...expected) => {
  const content = parseInput(typed);
  expect(content.text).toBe(typed);
  expect(shown(content)).toEqual(expected);
});

test.each([
  "rm -r build/_tmp_/",
  "snake_case_name",
  "__init__",
  "a || b || c",
  "a||b||c",
  "2 ** 3 ** 4",
  "2*3*4 and 2**3**4",
  "ls *.rs *.md src/**/a/**",
  "f(**kwargs, **more)",
  "¯\\_(ツ)_/¯",
  "\\\\host\\share \\* &amp; <b>",
  "x=`date`",
  "[a](b) ~/a ~/b",
  "  # indented\n- one\n>_< a > b\n",
  "rm *.tar.* */a/*",
  "https://example.com/_a_/b",
  "me@Ann @ann-marie https://example.com/@Ann",
])("stores and shows %j as it is typed", text =>
  expect(parseInput(text)).toEqual({ text, styles: [], mentioned_user_ids: [] }),
);

test.each([
  ["", "https://example.com/Bell_(instrument)", ""],
  ["(see ", "https://example.com/a", ")."],
  ["见", "https://zh.wikipedia.org/wiki/钟_(乐器)", "，很好。"],
  ["看", "https://example.com", "然后"],
  ["", "https://ja.wikipedia.org/wiki/ジョン・レノン", "。"],
  ["", "https://ar.wikipedia.org/wiki/جرس", "، نعم"],
  ["«", "https://пример.рф/путь?я=1", "»"],
  ["", "https://hi.wikipedia.org/wiki/घंटी", " "],
  ["**", "https://example.com/a_b_", "**"],
  ["main.rs `http://a.example` ", "http://localhost:3000/?to=https://b.example", ""],
])("finds exactly the URL in %j %j %j", (before, url, after) => {
  const { text, spans } = withoutMarks(parseInput(before + url + after));
  const links = findLinks(text, spans).map(({ start, end, link_url }) => [text.slice(start, end), link_url]);
  expect(links).toEqual([[url, url]]);
});

test("an edit keeps the styles and mentions of unchanged parts, and the other fields", () => {
  const typed = parseInput("helo @Ann _end_");
  const styles = [{ start: 0, length: 4, emphasis: "EMPHASIS_BOLD" as const }, ...typed.styles!];
  const before = { ...typed, styles, reply_to_seq: 7 };
  const after = applyEdit(before, parseInput("hello @Ann _end_"));
  expect(shown(after)).toEqual(["hello @Ann end", "EMPHASIS_BOLD:hello", "ann:@Ann", "EMPHASIS_ITALIC:end"]);
  expect(after).toMatchObject({ reply_to_seq: 7, mentioned_user_ids: ["ann"] });
  expect(shown(applyEdit(before, parseInput("helo end")))).toEqual(["helo end", "EMPHASIS_BOLD:helo"]);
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
  const preview = summarize(parseInput(`||a|| ${"😀".repeat(5_000)}`, []), ENGLISH);
  expect(preview).toMatch(/^░ 😀{10,500}$/u);
});

test.each(["javascript:alert(1)", "\tjavascript:https://a", "data:text/html,a", "blob:https://a/b", "//a"])(
  "rejects the link %j",
  url => expect(safeLink(url)).toBeUndefined(),
);

test("an emoticon asks for no suggestions", () => {
  for (const text of [":@", "grr >:-@", "=@", "@@", "@_@"]) expect(typedMention(text), text).toBeUndefined();
  for (const text of ["@", "hi @", "(@", "你好，@", "cc:@an"]) expect(typedMention(text), text).toBeDefined();
});

test("@all mentions all members, if the user may", () => {
  const users = [
    { id: "mallory", name: "All" },
    { id: "stars", name: "All Stars" },
  ];
  const parse = (text: string, may = true) => toContent(text, findStyles(text), users, may);
  expect(parse("Lunch, @all!")).toMatchObject({ mentions_all: true, mentioned_user_ids: [] });
  for (const text of ["@allen", "a@all", "`@all`", "@All Stars"])
    expect(parse(text).mentions_all, text).toBeUndefined();
  expect(parse("@all", false).mentions_all).toBeUndefined();

  const edit = (before: Content, text: string) => applyEdit(before, parse(text)).mentions_all;
  expect([edit(parse("hi"), "hi @all"), edit(parse("hi @all"), "hi")]).toEqual([true, undefined]);
  expect([edit({ text: "hi", mentions_all: true }, "ho"), edit({ text: "@all" }, "@all!")]).toEqual([
    true,
    undefined,
  ]);
});

const GROUPS = [
  { id: "g1", name: "Team" },
  { id: "g2", name: "Team plans" },
];
const withGroups = (text: string) => toContent(text, findStyles(text), [], false, GROUPS);
const linked = ({ styles = [] }: Content) => styles.flatMap(style => style.group_id ?? []);

test("a group's whole name after # is a link, but not in a word, a URL or code", () => {
  expect(linked(withGroups("#team, (#Team plans) 见#team"))).toEqual(["g1", "g2", "g1"]);
  for (const text of ["#teams", "a#team", "`#team`", "https://a.example/?b=#team", "a.example/#team"])
    expect(linked(withGroups(text)), text).toEqual([]);
});

test("numbers, colours and open code get no suggestions of groups", () => {
  expect(typedGroupLink("see #te")).toEqual({ start: 4, word: "te" });
  for (const text of ["#1", "#fff", "#00ff00", "`a #te", "C#", "# "])
    expect(typedGroupLink(text), text).toBeUndefined();
});

test("an edit keeps a link to a group once, and drops it when its name changes", () => {
  const before = withGroups("see #team now");
  expect(linked(applyEdit(before, withGroups("see #team today")))).toEqual(["g1"]);
  expect(linked(applyEdit(before, withGroups("see #tram now")))).toEqual([]);
});
