// The pages of moderators and agents.
import type { Page } from "playwright-core";
import { expect, test } from "vitest";
import { checkScreen, open, shareCluster } from "./harness.ts";
import { button, confirm, people, see } from "./people.ts";

const cluster = await shareCluster({
  sections: ({ directory }) => `[media]\nstore = "file://${directory}/media"\n`,
});
const { group, send, report, name } = people(cluster);

/** Uploads a picture that the browser has drawn. */
async function upload(page: Page, user: string) {
  const body = await page.screenshot({ clip: { x: 0, y: 0, width: 320, height: 200 } });
  const about = { mime_type: "image/png", size_bytes: body.length };
  const { url, upload_url, method, headers } = await cluster.call("Chat.CreateUpload", about, user);
  expect((await fetch(upload_url!, { method, headers, body: new Uint8Array(body) })).ok).toBe(true);
  return { image: { media: { url, name: "offer.png", ...about } } };
}

test("a moderator decides 20 reports by keyboard", async () => {
  await group("market", "ann", ["eve", "bob"], { name: "Flea market" });
  await name("eve", "Eve Coins");
  const page = await open(cluster, "/reports");
  await see(page, "Nothing to decide");
  const attachments = [await upload(page, "eve")];
  for (let number = 1; number <= 20; number++) {
    const seq = await send("eve", "market", {
      text: `Buy coins, offer ${number}!`,
      ...(number === 1 && { attachments }),
    });
    await report(
      "bob",
      "market",
      "eve",
      seq,
      "She posts this all day.",
      number % 5 ? undefined : "REPORT_REASON_HATE",
    );
  }
  await see(await open(cluster, "/reports?reason=hate"), "4 open");
  await button(page, "Refresh").click();

  const picture = page.locator(".picture img");
  const blur = () =>
    picture.evaluate((image: HTMLImageElement) => image.naturalWidth && getComputedStyle(image).filter);
  await expect.poll(blur).toContain("blur");
  await checkScreen(page, "reports");
  await page.keyboard.press("s");
  await expect.poll(blur).toBe("none");
  await page.keyboard.press("j");
  await see(page, "offer 2!");
  await page.keyboard.press("k");
  await expect.poll(blur).toContain("blur");
  await page.keyboard.press("x");
  expect(await confirm(page, "spam")).toContain(
    ` && carillon call DeleteMessages '{"conversation_id":"market","seqs":[2]}' --reason spam`,
  );
  await page.keyboard.press("j");
  for (let number = 2; number <= 20; number++) {
    await see(page, `offer ${number}!`);
    if (number === 20) await page.keyboard.press("b").then(() => confirm(page, "spam"));
    await page.keyboard.press(number % 2 ? "u" : "d");
    await see(page, "Decided:");
    await page.keyboard.press("j");
  }
  await see(page, "Nothing to decide");
  const { reports = [] } = await cluster.call("Moderation.ListReports", { resolved: true });
  expect(reports.map(one => one.resolution?.decision?.at(16)).join("")).toBe("UD".repeat(10));
  expect((await cluster.call("Backend.GetUsers", { user_ids: ["eve"] })).users?.[0]?.ban?.reason).toBe(
    "spam",
  );
});

test("a report shows its copy of a group, and that of a repost's original", async () => {
  await group("scam", "ida", ["bob"], { name: "Free coins" });
  const request = { request_id: "group", conversation_id: "scam", reason: "REPORT_REASON_SPAM" } as const;
  await cluster.call("Chat.CreateReport", request, "bob");
  await cluster.call(
    "Chat.UpdateConversation",
    { conversation_id: "scam", update: { name: "Knitting" } },
    "ida",
  );
  const page = await open(cluster, "/reports?conversation=scam");
  await see(page, "Free coins");
  expect(await page.getByRole("link", { name: "Tenants" }).count()).toBe(0);

  const repost = { conversation_id: "posts:ida", seq: await send("ida", "posts:ida", "The first offer") };
  const seq = await send("jon", "posts:jon", { attachments: [{ fallback: "a repost", repost }] });
  await report("bob", "posts:jon", "jon", seq);
  await cluster.call("Chat.DeleteMessage", repost, "ida");
  await see(await open(cluster, "/reports?user=jon"), "The first offer");
});

/** Opens the queue of a new group, with a report about a message of each sender. */
async function queueOf(id: string, senders: string[]) {
  await group(id, "bob", senders, { name: "Design crew" });
  for (const sender of senders) await report("bob", id, sender, await send(sender, id, `text of ${sender}`));
  const page = await open(cluster, `/reports?conversation=${id}`);
  await see(page, `text of ${senders[0]}`);
  const remaining = async () => {
    const { messages = [] } = await cluster.call("Chat.ListMessages", { conversation_id: id }, "bob");
    return messages.flatMap(message => message.content?.text ?? []);
  };
  return { page, remaining };
}

test("after a decision, deleting and banning hit the same report, and the dialog shows what goes", async () => {
  const { page, remaining } = await queueOf("g1", ["spammer", "innocent"]);
  await page.locator(".queue").getByText("Design crew").first().waitFor();
  await page.keyboard.press("u");
  await see(page, "1 open");
  await page.keyboard.press("x");
  expect(await page.getByRole("dialog").innerText()).toMatch(/Design crew.*spammer.*text of spammer/s);
  await checkScreen(page, "deletion");
  await confirm(page, "spam");
  expect(await remaining()).toEqual(["text of innocent"]);
  await page.keyboard.press("b");
  expect(await confirm(page, "spam")).toContain("ban spammer");
});

test("upholding and deleting in one step deletes nothing that another moderator has dismissed", async () => {
  const { page, remaining } = await queueOf("g2", ["joker"]);
  await page.keyboard.press("x");
  const { reports } = await cluster.call("Moderation.ListReports", { conversation_id: "g2" });
  await cluster.call("Moderation.ResolveReport", {
    report_id: reports![0]!.report_id,
    decision: "REPORT_DECISION_DISMISSED",
  });
  await page.getByRole("dialog").getByLabel("Reason").fill("spam");
  await page.keyboard.press("Enter");
  await see(page, "nothing was deleted");
  expect(await remaining()).toEqual(["text of joker"]);
});

test("scripts and remote pictures in names, messages and reports neither run nor load", async () => {
  const remote = "https://evil.example/x.png";
  const attack = `<img src=${remote} onerror=alert(1)><script>alert(2)</script> ![x](${remote}) javascript:alert(3)`;
  const media = { url: remote, name: attack, mime_type: "image/png" };
  const attachments = [
    { image: { media } },
    { file: { media } },
    { fallback: attack, link: { url: "javascript:alert(4)", title: attack, image: { media } } },
    { fallback: attack, sticker: { sticker_id: "a", url: remote } },
    {
      fallback: attack,
      forwarded: { messages: [{ sender_id: "mal", content: { attachments: [{ image: { media } }] } }] },
    },
  ];
  const update = { name: attack, avatar_url: remote };
  await cluster.call("Chat.UpdateProfile", { update }, "mal");
  await group("den", "mal", ["bob"], { name: attack, update: { avatar_url: remote } });
  await group("abuse", "sam", [], { kind: "CONVERSATION_KIND_SUPPORT_TEAM", name: attack });
  await send("mal", "support:abuse,mal", { text: attack, attachments });
  await report("bob", "den", "mal", await send("mal", "den", { text: attack, attachments }), attack);

  // The harness fails the test for each request to another host, and for each that the policy blocks.
  const page = await open(cluster, "/");
  page.on("dialog", dialog => expect.unreachable(dialog.message()));
  const views = {
    "/users": "mal",
    "/users/mal": "The badge is",
    "/conversations": "den",
    "/reports?user=mal": "not loaded",
    "/support/support:abuse,mal?as=sam": "not loaded",
    "/conversations/den": "not loaded",
  };
  for (const [view, text] of Object.entries(views)) {
    await page.goto(`${cluster.url()}/#${view}`);
    if (view === "/conversations/den")
      await page
        .getByLabel("Reason")
        .fill(attack)
        .then(() => page.keyboard.press("Enter"));
    await Promise.all([see(page, text), see(page, "<script>alert(2)</script>")]);
    expect(
      await page.locator("main :is(img, script, video, audio, iframe, a:not([href^='#']))").count(),
      view,
    ).toBe(0);
  }
});

test("a report shows all that the reader sees, and deleting its file leaves no picture", async () => {
  await group("stall", "ivy", ["bob"]);
  const page = await open(cluster, "/");
  const [{ image }, small] = [await upload(page, "ivy"), await upload(page, "ivy")];
  const jpeg = await page.screenshot({ type: "jpeg", clip: { x: 0, y: 0, width: 96, height: 60 } });
  const media = { ...image.media, thumbnail: jpeg.toString("base64") };
  const marks = { text: "a" + "\u0301\u0316".repeat(14_000) };
  const seq = await send("ivy", "stall", {
    text: "w**i**n here",
    styles: [
      { start: 3, length: 1, emphasis: "EMPHASIS_BOLD" },
      { start: 8, length: 4, link_url: "https://spam.example/win" },
    ],
    attachments: [
      { image: { media, preview_url: small.image.media.url } },
      { fallback: "f", forwarded: { messages: [{ sender_id: "ann", content: marks, verified: true }] } },
    ],
  });
  await report("bob", "stall", "ivy", seq);
  await page.goto(`${cluster.url()}/#/reports?user=ivy`);
  for (const text of ["win here", "https://spam.example/win", "unverified"]) await see(page, text);
  await expect.poll(() => page.locator(".picture img").count()).toBe(3);
  await button(page, "Show more").click();
  expect(await page.locator(".evidence").textContent()).not.toMatch(/\p{M}{31}/u);

  await button(page, "Delete the file").click();
  expect(await confirm(page, "spam")).toContain(JSON.stringify([media.url, small.image.media.url]));
  const request = { conversation_id: "stall", seqs: { seqs: [seq] } };
  expect((await cluster.call("Chat.ListMessages", request, "bob")).messages?.[0]?.deletion).toBeDefined();
});

test("a report shows Markdown with its source, and without links", async () => {
  await group("builds", "robot", ["bob"]);
  const text = "**Build failed**: [log](https://spam.example/log)";
  await report("bob", "builds", "robot", await send("robot", "builds", { text, markdown: true }));
  const page = await open(cluster, "/reports?user=robot");
  await see(page, text);
  expect(await page.locator(".evidence .carillon-markdown strong").textContent()).toBe("Build failed");
  expect(await page.locator(".carillon-markdown a").count()).toBe(0);
});

test("a moderator slows a group down, mutes a member, and deletes a user's messages", async () => {
  await group("lobby", "ann", ["bob", "tom"], { name: "The lobby" });
  await send("tom", "lobby", "first!");
  const page = await open(cluster, "/conversations/lobby");
  await button(page, "Set slow mode").click();
  const command = await confirm(page);
  await see(page, "10 s");
  expect(cluster.paste(command)).toContain('"slow_mode_s": 10');
  await send("bob", "lobby", "one");
  await expect(send("bob", "lobby", "two")).rejects.toThrow("SLOW_MODE");
  await page.getByRole("row", { name: "tom" }).getByRole("button", { name: "Mute" }).click();
  await confirm(page);
  await see(page, "muted until");
  await expect(send("tom", "lobby", "hey")).rejects.toThrow("MUTED");
  await page.getByRole("link", { name: "tom" }).first().click();
  await button(page, "Delete messages").click();
  await confirm(page, "spam");
  await see(page, "Deleted 1 message");
});

test("a moderator unmutes, names an owner, and is warned before removing the owner", async () => {
  await group("porch", "ann", ["bob", "tom"]);
  const mute = { member_id: "tom", mute_seconds: 3_600 };
  await cluster.call("Moderation.ModerateGroup", { conversation_id: "porch", mute });
  const page = await open(cluster, "/conversations/porch");
  const press = (row: string, name: string) =>
    page.getByRole("row", { name: row }).getByRole("button", { name }).click();
  await press("tom member", "Unmute");
  await confirm(page);
  await send("tom", "porch", "thanks");
  await press("bob member", "Make owner");
  await confirm(page);
  await press("bob owner", "Remove");
  await see(page, "This user is the owner");
  await confirm(page, "abuse");
  await page.getByRole("row", { name: "ann owner" }).waitFor();
  await expect(send("bob", "porch", "hello")).rejects.toThrow("CONVERSATION_NOT_FOUND");
});

test("a ban from a room has no period", async () => {
  await group("stage", "ann", ["tom"], { kind: "CONVERSATION_KIND_ROOM" });
  const page = await open(cluster, "/conversations/stage");
  await page.getByRole("row", { name: "tom" }).getByRole("button", { name: "Remove" }).click();
  await see(page, "until its owner or an admin lifts the ban");
  expect(await confirm(page, "abuse")).toBe(
    `carillon call ModerateGroup '{"conversation_id":"stage","remove":{"member_id":"tom","ban_seconds":0}}' --reason abuse`,
  );
  await expect(send("tom", "stage", "hello")).rejects.toThrow("CONVERSATION_NOT_FOUND");
});

test("a moderator adds, tries and deletes filters", async () => {
  const page = await open(cluster, "/filters");
  await button(page, "Add filters").click();
  await page.getByRole("combobox", { name: "Action" }).selectOption("MASK");
  await page.getByLabel("Patterns").fill("darn\n\nsilly goose\n");
  expect(await confirm(page)).toBe(
    `carillon call UpdateFilters '{"filters":[{"word":"darn","action":"MASK"},{"word":"silly goose","action":"MASK"}]}'`,
  );
  await see(page, "2 filters");
  await page.getByLabel("Text of a message").fill("Darn, it rains");
  await button(page, "Test").click();
  await see(page, "****, it rains");
  await checkScreen(page, "filters");
  await button(page, "Delete").first().click();
  await confirm(page);
  await see(page, "1 filter");
  await button(page, "Test").click();
  await see(page, "No filter matches");
});

test("an agent sees a customer arrive, takes, answers and closes the conversation", async () => {
  await group("billing", "sue", ["max"], { kind: "CONVERSATION_KIND_SUPPORT_TEAM", name: "Billing" });
  await name("cleo", "Cleo Park");
  await send("carl", "support:billing,carl", "Hello?");
  const page = await open(cluster, "/support?as=sue");
  // The page does not poll in this state.
  await page.getByText("live", { exact: true }).waitFor();
  const id = "support:billing,cleo";
  await send("cleo", id, "I was charged twice.");
  const waiting = page.getByRole("list", { name: "Waiting" }).getByRole("link");
  await expect
    .poll(() => waiting.allInnerTexts())
    .toEqual([expect.stringMatching(/^carl\s+\d+ s/), expect.stringMatching(/^Cleo Park\s+\d+ s/)]);
  await waiting.last().click();
  await see(page, "I was charged twice.");
  await send("cleo", id, "It is order 1042.");
  await see(page, "It is order 1042.");
  await checkScreen(page, "support-waiting");

  await button(page, "Take").click();
  await page.locator(".customer textarea").fill("I have refunded it.");
  await page.keyboard.press("Enter");
  const last = async () =>
    (await cluster.call("Chat.ListMessages", { conversation_id: id }, "cleo")).messages?.find(
      one => one.content,
    );
  await expect.poll(last).toMatchObject({ sender_id: "sue", content: { text: "I have refunded it." } });
  await send("cleo", id, { text: "Thank you!", attachments: [await upload(page, "cleo")] });
  await expect
    .poll(() => page.locator(".picture img").evaluate((image: HTMLImageElement) => image.naturalWidth))
    .toBe(320);
  // The console lacks the code of the SDK's dialogs, so nothing may ask for it.
  expect(await page.locator(".carillon-toast, button.carillon-sender").count()).toBe(0);
  await checkScreen(page, "support");
  await button(page, "Close").click();
  await see(page, "cleo · closed");
  await cluster.call(
    "Chat.AssignSupportConversation",
    { conversation_id: "support:billing,carl", agent_id: "max" },
    "max",
  );
  await see(page, "with max");
  expect(await waiting.count()).toBe(0);
});
