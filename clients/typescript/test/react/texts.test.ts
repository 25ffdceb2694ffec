import { globSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { CarillonError, transientError } from "../../src/errors.ts";
import { ARABIC } from "../../src/react/ar.ts";
import { ENGLISH } from "../../src/react/components/texts.ts";
import { CHINESE } from "../../src/react/zh.ts";

const root = join(import.meta.dirname, "../..");
const read = (path: string) => readFileSync(join(root, path), "utf8");
const names = (text: string, form: RegExp) => [...text.matchAll(form)].map(match => match[1]!);

/** Only a bug of an app or of the SDK causes these, or a call that no user makes. They get the general text. */
const NOT_FOR_USERS = `
  INVALID_ROLE INVALID_FILTER SEQS_REQUIRED INVALID_PAGE_TOKEN MEMBER_IDS_REQUIRED INVALID_FRAME UNKNOWN_FRAME
  REPORT_NOT_FOUND IMPORT_OUT_OF_ORDER CONVERSATION_NOT_EMPTY ATTRIBUTE_NOT_DECLARED HELLO_EXPECTED
  ERASURE_NOT_FOUND ERASURE_RUNNING
  HELLO_REPEATED CURSOR_BEYOND_HEAD SEQ_BEYOND_END REASON_UNSPECIFIED REASON_REQUIRED WEBHOOK_NOT_CONFIGURED
  STORE_OF_OTHER_USER FLUSH_TIMEOUT TOO_MANY_UNACKNOWLEDGED`.split(/\s+/);

function allReasons() {
  const table = read("../../node/proto/src/errors.rs");
  const cluster = names(table.slice(table.indexOf("CLIENT {"), table.indexOf("ADMIN {")), / = "(\w+)":/g);
  const disconnects = names(/type DisconnectReason = .*/.exec(read("src/contract.ts"))![0], /"(\w+)"/g);
  const sources = globSync("src/**/*.ts", { cwd: root }).map(read).join("");
  const sdk = names(sources, /(?:new CarillonError|\binvalid)\((?:(?!\);)[^])*?"([A-Z_]+)"/g);
  expect(cluster).toContain("MUTED");
  expect(sdk).toContain("OUTBOX_FULL");
  return [...new Set([...cluster, ...disconnects, ...sdk])];
}

test("each error that a user can meet has a text", () => {
  const general = ENGLISH.error({});
  const without = allReasons().filter(reason => ENGLISH.error({ reason }) === general);
  expect(without.sort()).toEqual(NOT_FOR_USERS.filter(Boolean).sort());
});

test("no text of an error repeats its message", () => {
  const advice = "set the section [media] on the nodes";
  const errors = [...allReasons(), "NEW", "constructor"].map(
    reason => new CarillonError("x", advice, reason),
  );
  for (const texts of [ENGLISH, CHINESE, ARABIC]) {
    for (const error of [...errors, new Error(advice)]) expect(texts.error(error)).toMatch(/^[^[]+$/);
  }
});

test("an error tells a network failure, a large file, and the end of a sanction", () => {
  expect(ENGLISH.error(transientError("unavailable"))).toMatch(/^No connection/);
  expect(ENGLISH.error({ reason: "TOO_LARGE", metadata: { limit: "upload_bytes_max" } })).toMatch(/file/);
  const muted = (until_ms: string) => ENGLISH.error({ reason: "MUTED", metadata: { until_ms } });
  expect(muted(String(Date.UTC(2999, 5, 1)))).toMatch(/again after .*2999/);
  for (const past of ["1", "never", "9".repeat(30)]) expect(muted(past)).toBe("You are muted in this group.");
});

test("Arabic has its own plural forms", () => {
  const forms = [1, 2, 3, 11, 100].map(n => ARABIC.memberCount(n).replace(/\p{N}+ /u, ""));
  expect(forms).toEqual(["عضو واحد", "عضوان", "أعضاء", "عضوًا", "عضو"]);
});
