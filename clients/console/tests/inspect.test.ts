// The pages that explain: User, Message and Integrations. The last test ends two of the three nodes.
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { expect, onTestFinished, test } from "vitest";
import { freePort } from "./cluster.ts";
import { checkScreen, open, shareCluster } from "./harness.ts";
import { button, confirm, people, see } from "./people.ts";

const hookPort = await freePort();
const cluster = await shareCluster({
  nodes: 3,
  sections({ directory }) {
    writeFileSync(`${directory}/secret`, "a secret of the tests");
    return `[webhooks]\nurl = "http://127.0.0.1:${hookPort}/events"\nsecret_file = "${directory}/secret"
events = ["message_created"]\n[push]\n`;
  },
});
const { group, send, name, connect } = people(cluster);

test("a wrong webhook address is obvious, and a dead letter can be retried", async () => {
  await send("ann", "@joe", "the first event");
  const page = await open(cluster);
  await page
    .getByRole("article")
    .filter({ hasText: `:${hookPort}` })
    .getByRole("link", { name: "Integrations" })
    .click();
  const verdict = page.locator(".answer").first();
  await expect
    .poll(() => verdict.innerText())
    .toMatch(new RegExp(`Requests to \\S+:${hookPort}\\S* fail\\b`));
  expect(await verdict.getAttribute("data-tone")).toBe("critical");
  await button(page, "Send a test event").click();
  await see(page, "has not accepted the test event");
  expect(await verdict.innerText()).toContain("Connection refused");

  let status = 422;
  const backend = createServer((_, response) => response.writeHead(status).end());
  onTestFinished(() => (backend.close(), backend.closeAllConnections()));
  await once(backend.listen(hookPort, "127.0.0.1"), "listening");
  await expect.poll(async () => (await cluster.call("Backend.ListDeadLetters", {})).events).toHaveLength(1);
  await button(page, "Send a test event").click();
  await page.getByLabel("Recipient").fill("joe");
  await button(page, "Notify").click();
  await see(page, "No device of joe has a push target");
  await button(page, "Retry").waitFor();
  await checkScreen(page, "integrations");

  await button(page, "Retry").click();
  await page.keyboard.press("Enter");
  await see(page, "1 event not accepted");
  status = 200;
  expect(await confirm(page)).toMatch(/^carillon webhooks dead-letters retry \S+$/);
  await see(page, "No dead letters");
  await button(page, "Send a test event").click();
  await expect.poll(() => verdict.getAttribute("data-tone")).toBe("good");
});

test("a user's page explains the badge and a ban, and lists rejections", async () => {
  await name("una", "Una Ruiz");
  await group("club", "ann", ["una"]);
  for (const [to, text] of [
    ["club", "a"],
    ["club", "b"],
    ["@una", "c"],
  ] as const)
    await send("ann", to, text);
  await expect(send("una", "nowhere", "hello")).rejects.toThrow();
  await (
    await connect("una", "tablet")
  )();
  const disconnect = await connect("una", "phone");
  await expect
    .poll(async () => (await cluster.call("Backend.InspectUser", { user_id: "una" })).badge)
    .toBe(3);

  const page = await open(cluster, "/users?q=ruiz");
  await page.getByRole("link", { name: "una", exact: true }).waitFor();
  await checkScreen(page, "users");
  await page.getByRole("link", { name: "una", exact: true }).click();
  await see(page, "The badge is 3");
  const rows = page.getByRole("table", { name: "Unread conversations" }).locator("td:nth-child(2)");
  expect(await rows.allInnerTexts()).toEqual(["2", "1"]);
  await see(page, "CONVERSATION_NOT_FOUND");
  await checkScreen(page, "user");
  await disconnect();

  await button(page, "Ban").click();
  expect(await confirm(page, "spam, twice")).toBe("carillon user ban una --for 1d --reason 'spam, twice'");
  await expect.poll(() => page.locator(".answer").innerText()).toContain("banned");
  await button(page, "Reactivate").click();
  await confirm(page);
  await button(page, "Sign out devices").click();
  expect(await confirm(page)).toBe(`carillon call SignOutUser '{"user_id":"una"}'`);
});

test("a question without a seq is about the newest entry", async () => {
  await group("pair", "ann", ["joe"]);
  await send("ann", "pair", "older");
  const seq = await send("ann", "pair", "newest");
  const page = await open(cluster, "/messages?conversation=pair&user=joe");
  await see(page, `is entry ${seq} of pair`);
  await see(page, `carillon explain pair ${seq} --for joe`);
  await page.getByLabel("Conversation", { exact: true }).fill("nowhere");
  await page.keyboard.press("Enter");
  await see(page, "CONVERSATION_NOT_FOUND");
});

test("a question takes names, and asks if one has several meanings", async () => {
  await name("u7", "Kim Lee");
  await group("g7", "ann", ["u7"], { name: "Design crew" });
  const [seq] = [await send("ann", "g7", "hello"), await send("ann", "@u7", "hello")];
  const page = await open(cluster, `/messages?seq=${seq}`);
  const ask = async (text: string) => {
    await page.getByLabel("Conversation", { exact: true }).fill(text);
    await page.keyboard.press("Enter");
  };
  await page.getByLabel("Recipient").fill("Kim Lee");
  await ask("Design crew");
  await see(page, `carillon explain g7 ${seq} --for u7`);
  await page.getByRole("link", { name: "Design crew" }).waitFor();
  await ask("direct:u7,ann");
  await see(page, "carillon explain direct:ann,u7");
  await ask("No such crew");
  await see(page, "Nothing has the name");
  await group("g8", "ann", ["u7"], { name: "Design crew" });
  await ask("design crew");
  await button(page, "Design crew g8").waitFor();
  await checkScreen(page, "choice");
  await button(page, "Design crew g8").click();
  await see(page, "carillon explain g8");

  // A slow cluster answers with empty pages. The seventh waits for the test.
  await group("g9", "ann", ["u7"], { name: "Far crew" });
  const { promise: isReleased, resolve: release } = Promise.withResolvers<void>();
  let pages = 0;
  await page.route("**/SearchGroups", async route => {
    if (++pages < 7) return route.fulfill({ json: { next_page_token: "more" } });
    await isReleased;
    await route.continue({ postData: JSON.stringify({ query: "Far crew" }) });
  });
  await ask("Far crew");
  await see(page, "Still looking for");
  release();
  await see(page, "carillon explain g9");
});

test("a rejected send comes before an older message", async () => {
  await send("alice", "@erin", "stored");
  await cluster.call("Chat.BlockUser", { user_id: "alice" }, "erin");
  await expect(send("alice", "@erin", "rejected")).rejects.toThrow();
  const page = await open(cluster, "/messages?sender=alice&user=erin");
  expect(await page.locator(".answer").innerText()).toContain("the recipient blocks them");
  expect(await page.locator(".answer").getAttribute("data-tone")).toBe("warning");
});

test("five causes get five different explanations", async () => {
  await group("team", "ann", ["muting", "blocking", "offline"]);
  const notifications = { level: "NOTIFICATION_LEVEL_NONE" } as const;
  const mute = () =>
    cluster.call("Chat.UpdateConversationState", { conversation_id: "team", notifications }, "muting");
  await expect.poll(mute).toBeTruthy();
  await cluster.call("Chat.BlockUser", { user_id: "ann" }, "blocking");
  await (
    await connect("offline", "phone")
  )();
  const seq = await send("ann", "team", "lunch?");
  await cluster.call("Chat.AddMembers", { conversation_id: "team", member_ids: ["late"] }, "ann");
  const outbox = async () =>
    (await cluster.call("Backend.InspectConversation", { conversation_id: "team" })).outbox_lag;
  await expect.poll(outbox).toBeUndefined();

  const page = await open(cluster, `/messages?conversation=team&seq=${seq}`);
  const answers = new Set<string>();
  async function explain(user: string, answer: RegExp) {
    await page.getByLabel("Recipient").fill(user);
    await page.keyboard.press("Enter");
    await expect.poll(() => page.locator(".answer").innerText()).toMatch(answer);
    answers.add((await page.locator(".answer").innerText()).replaceAll(user, "bob"));
  }
  await explain("muting", /level .* NONE/);
  await checkScreen(page, "message");
  await explain("blocking", /blocks ann/);
  await explain("late", /joined/);
  await explain("offline", /offline.*offline/);
  const shown = await page.locator(".command code").first().innerText();
  expect(cluster.paste(shown)).toContain(await page.locator(".answer").innerText());

  await Promise.all([cluster.kill(2), cluster.kill(3)]);
  await explain("offline", /Shard \d.* (no leader|does not answer)/);
  expect(answers.size).toBe(5);
});
