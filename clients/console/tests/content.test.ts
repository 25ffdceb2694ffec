// Who sees content, and what the audit log says about it. Each person signs in with one role.
import { readFileSync, writeFileSync } from "node:fs";
import { expect, test } from "vitest";
import { checkScreen, open, shareCluster, signedOut } from "./harness.ts";
import { button, people, see } from "./people.ts";

const cluster = await shareCluster({ secure: true, sections: () => "[search]\n" });
const { group, send, report } = people(cluster);
await group("team", "ann", ["bob", "joe"], { name: "The team" });
await send("ann", "team", "The launch is on Friday.");
await send("bob", "team", "Do not tell anybody yet.");

test("a moderator reads messages only with a reason, and an auditor finds it", async () => {
  const members = async () =>
    (await cluster.call("Backend.InspectConversation", { conversation_id: "team" })).members;
  const before = await members();
  const page = await open(cluster, "/conversations/team", "moderator");
  const readings: string[] = [];
  page.on("request", request => /ReadMessages/.test(request.url()) && readings.push(request.url()));
  await button(page, "Show the content").click();
  await checkScreen(page, "conversation-closed");
  expect(readings).toEqual([]);
  await page.getByLabel("Reason").fill("Ticket 4711: Beschwerde über Bob");
  await button(page, "Show the content").click();
  await see(page, "The launch is on Friday.");
  await checkScreen(page, "conversation");
  const search = { conversation_id: "team", query: "anybody" };
  await expect.poll(async () => (await cluster.call("Backend.SearchMessages", search)).hits).toHaveLength(1);
  await page.getByLabel("with the words").fill(search.query);
  await page.keyboard.press("Enter");
  await see(page, "carillon call SearchMessages");
  await see(page, "Do not tell anybody yet.");
  expect(await page.getByText("The launch is on Friday.").count()).toBe(0);
  await page.reload();
  await button(page, "Show the content").waitFor();
  expect(readings).toHaveLength(1);
  expect(await members(), "looking moves no read position").toEqual(before);

  const audit = await open(cluster, "/audit", "auditor");
  await see(audit, "Console.Login");
  await checkScreen(audit, "audit");
  await audit.getByRole("link", { name: "conversation/team" }).first().click();
  await audit.getByLabel("Person or key").fill("moderator");
  await button(audit, "Filter").click();
  await see(audit, "carillon admin audit --by moderator --target conversation/team");
  const record = await audit.getByRole("row", { name: "Moderation.ReadMessages" }).innerText();
  expect(record).toMatch(/Ticket 4711: Beschwerde über Bob\s+moderator\s+console\/api_key · 127\.0\.0\.1/);
  await audit.getByRole("row", { name: "Backend.SearchMessages" }).getByText("Ticket 4711").waitFor();
});

test("a queue goes on after its first page, and a second moderator learns who was first", async () => {
  const [pageSize, reports] = [50, 52];
  for (let number = 1; number <= reports; number++) {
    await report(number % 2 ? "ann" : "bob", "team", "joe", await send("joe", "team", `offer ${number}!`));
  }
  await expect
    .poll(async () => (await cluster.call("Moderation.ListReports", { page_size: 500 })).reports)
    .toHaveLength(reports);
  const late = await open(cluster, "/reports", "moderator");
  await Promise.all([see(late, `${pageSize}+ open`), see(late, "offer 1!")]);
  const page = await open(cluster, "/reports", "mia");
  for (let number = 1; number <= reports; number++) {
    await see(page, `offer ${number}!`);
    await page.keyboard.press("u");
    await see(page, "Decided:");
    await page.keyboard.press("j");
  }
  await see(page, "Nothing to decide");

  await late.keyboard.press("d");
  await see(late, "Already decided: upheld by mia");
});

test("a developer gets no content and no sanctions, and can check a token", async () => {
  const page = await open(cluster, "/conversations/team", "developer");
  await see(page, "Recent errors");
  await page.getByRole("link", { name: "joe" }).waitFor();
  expect(await page.getByRole("button", { name: /content|Mute|Remove|Delete|slow/ }).count()).toBe(0);
  await page.getByRole("link", { name: "Integrations" }).click();
  await page.getByLabel("A user's token").fill("Bearer not-a-token");
  await button(page, "Check").click();
  await see(page, "The node rejects the token");
  expect(page.url()).not.toContain("not-a-token");
  await checkScreen(page, "integrations-token");
});

test("an agent answers under their own user id, and the browser stores no messages", async () => {
  await group("help", "agent", [], { kind: "CONVERSATION_KIND_SUPPORT_TEAM" });
  await group("other", "ann", [], { kind: "CONVERSATION_KIND_SUPPORT_TEAM" });
  await send("bob", "support:other,bob", "Not for this team.");
  const page = await open(cluster, "/support/support:other,bob?as=ann", "agent");
  await see(page, "CONVERSATION_NOT_FOUND");
  await page.getByRole("link", { name: "help" }).click();
  await page.getByText("live", { exact: true }).waitFor();
  await send("bob", "support:help,bob", "My card is lost.");
  await page.getByRole("link", { name: "bob" }).click();
  await button(page, "Take").click();
  await page.locator(".customer textarea").fill("I have blocked it.");
  await page.keyboard.press("Enter");
  await see(page, "My card is lost.");
  const read = () => cluster.call("Chat.ListMessages", { conversation_id: "support:help,bob" }, "bob");
  await expect
    .poll(async () => (await read()).messages?.[0])
    .toMatchObject({ sender_id: "agent", content: { text: "I have blocked it." } });
  await page.getByRole("link", { name: "help" }).click();
  await send("bob", "support:help,bob", "Thanks.");
  await see(page, "unread");

  // Another page and back: the agent is still the same device.
  const devices = async () =>
    (await cluster.call("Backend.InspectUser", { user_id: "agent" })).devices?.length;
  const before = await devices();
  await page.goto(`${cluster.url()}/#/audit`);
  await see(page, "Your roles do not include this page");
  await page.goto(`${cluster.url()}/#/support/support:help,bob`);
  await page.locator(".customer textarea").fill("You are welcome.");
  await page.keyboard.press("Enter");
  await expect.poll(async () => (await read()).messages?.[0]?.content?.text).toBe("You are welcome.");
  expect([before, await devices()]).toEqual([2, 2]);

  // The session ends while the agent does nothing.
  signedOut.add(page);
  const file = `${cluster.directory}/api-keys.toml`;
  writeFileSync(file, readFileSync(file, "utf8").replace('["agent"]', '["viewer"]'));
  await page.getByLabel("API key").waitFor();
  const stored = await page.evaluate(async () => [
    await indexedDB.databases(),
    { ...localStorage },
    { ...sessionStorage },
  ]);
  expect(stored).toEqual([[], {}, { queueDevice: expect.any(String) }]);
});
