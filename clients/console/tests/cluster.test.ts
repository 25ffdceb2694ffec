// The pages about the cluster, on three nodes in development mode. The last tests kill one of them.
import type { Page } from "playwright-core";
import { expect, onTestFinished, test } from "vitest";
import { checkScreen, open, shareCluster } from "./harness.ts";
import { responsesOf } from "./large.ts";

const cluster = await shareCluster({ nodes: 3, shards: 12 });

const heading = (page: Page, name: string) => page.getByRole("heading", { name, exact: true }).waitFor();
const click = (page: Page, role: "link" | "button", name: string) =>
  page.getByRole(role, { name, exact: true }).first().click();

async function search(page: Page, text: string) {
  await page.keyboard.press("/");
  await page.keyboard.type(text);
  await page.keyboard.press("Enter");
}

/** Saves the picture of the README, after some devices have connected. */
async function savePicture(page: Page) {
  for (const [at, nodeId] of [1, 2, 4, 1, 2, 1, 4, 2, 1, 2, 4, 1].entries()) {
    const socket = new WebSocket(
      `${cluster.url("web", nodeId)}/carillon.v1.Chat/Connect`,
      "carillon.v1.json",
    );
    socket.onopen = () =>
      socket.send(JSON.stringify({ hello: { user_id: `user${at}`, device_id: "phone" } }));
  }
  await page
    .getByText(/down for [12]\d s/)
    .first()
    .waitFor();
  await page.setViewportSize({ width: 1280, height: 700 });
  await page.screenshot({ path: `${import.meta.dirname}/../../../docs/images/console.png` });
}

test("load names the group that makes half of it, and leads to the group", async () => {
  const groups = ["town-hall", "red", "green", "blue"];
  for (const id of groups) {
    const name = id === "town-hall" ? "Design crew" : id;
    await cluster.call("Chat.CreateConversation", { conversation_id: id, name, request_id: id }, "ann");
  }
  let isRunning = true;
  const sending = (async () => {
    for (let sent = 0; isRunning; sent++) {
      const conversation_id = groups[sent % 2 ? 0 : 1 + (sent % 3)];
      await cluster.call(
        "Chat.SendMessage",
        { conversation_id, client_message_id: `m${sent}`, content: { text: "hi" } },
        "ann",
      );
      await new Promise(paced => setTimeout(paced, 20));
    }
  })();
  onTestFinished(() => ((isRunning = false), sending));

  const page = await open(cluster, "/load");
  await page.getByText(/Design crew town-hall makes \d+ % of the load/).waitFor();
  const { shards = [] } = await cluster.call("Admin.GetLoad", {});
  const hot = shards.find(
    shard => shard.conversations?.[0]?.conversation_id === "town-hall" && shard.senders,
  )!;
  const map = page.locator(".heat-map canvas");
  const { width, height } = (await map.boundingBox())!;
  const [{ slot_first = 0, slot_last = 0 } = {}] = (
    await cluster.call("Admin.ListShards", { shard_id: hot.shard_id })
  ).shards!;
  await map.click({ position: { x: width - 5, y: (height * (slot_first + slot_last)) / 2 / 4_096 } });
  await heading(page, `Busiest conversations of shard ${hot.shard_id}`);
  await checkScreen(page, "load");
  await page.getByRole("table", { name: "Load by conversation" }).getByRole("link").first().click();
  expect(page.url()).toContain("#/conversations/town-hall");
});

test("a dialog takes the focus, and Escape returns it to the button", async () => {
  const page = await open(cluster, "/nodes/2");
  await page.getByRole("button", { name: "Cordon", exact: true }).click();
  await page.locator("dialog [name=reason]:focus").waitFor();
  await page.keyboard.press("Escape");
  await page.locator("dialog").waitFor({ state: "detached" });
  await page.locator("button:focus", { hasText: "Cordon" }).waitFor();
});

test("a dialog keeps its target when the page changes behind it", async () => {
  const page = await open(cluster, "/nodes/2");
  await click(page, "button", "Cordon");
  await page.evaluate(() => location.assign("#/nodes/3"));
  await page.locator("h1", { hasText: "3" }).waitFor();
  expect(await page.getByRole("dialog").locator("code").innerText()).toBe("carillon admin cordon 2");
});

test("an action shows a command that works, and records its reason", async () => {
  const page = await open(cluster);
  await heading(page, "Chat is working");
  await search(page, "node 2");
  await page.getByText("Yes, after a drain").waitFor();
  await checkScreen(page, "node");
  await click(page, "button", "Cordon");
  await page.getByLabel("Reason").fill("Ann's new disk");
  await checkScreen(page, "action");
  const command = await page.getByRole("dialog").locator("code").innerText();
  expect(command).toBe(`carillon admin cordon 2 --reason 'Ann'\\''s new disk'`);
  await page.keyboard.press("Enter");
  await page.getByText("cordoned", { exact: true }).waitFor();
  await expect
    .poll(async () => (await cluster.call("Admin.ListAuditRecords", { target: "node/2" })).records)
    .toContainEqual(expect.objectContaining({ reason: "Ann's new disk" }));

  await click(page, "button", "Return to service");
  cluster.paste(await page.getByRole("dialog").locator("code").innerText());
  await page.getByText("cordoned", { exact: true }).waitFor({ state: "detached" });
});

test("a node whose drain is done says so", async () => {
  const page = await open(cluster, "/nodes/2");
  await click(page, "button", "Drain");
  await page.keyboard.press("Enter");
  await page.getByText("Yes. It is drained.").waitFor();
  await page.getByText("drained", { exact: true }).waitFor();
  await click(page, "link", "Nodes and shards");
  await page.getByRole("group", { name: "Node 2" }).getByText("drained").waitFor();
  cluster.command("admin", "uncordon", "2");
  await page.getByText("drained").first().waitFor({ state: "detached" });
});

test("a rejected change keeps its dialog, and says why", async () => {
  const page = await open(cluster, "/nodes?view=settings");
  const row = page.getByRole("row", { name: "lost_after_s" });
  await row.getByRole("button").click();
  await page.getByRole("spinbutton").fill("0");
  await page.keyboard.press("Enter");
  await page.getByRole("dialog").getByText("SETTING_OUT_OF_RANGE").waitFor();
  await page.getByRole("spinbutton").fill("900");
  await page.keyboard.press("Enter");
  await row.getByText("900").waitFor();
  await checkScreen(page, "settings");
});

test("the search box opens each kind of view", async () => {
  const page = await open(cluster, "/nodes");
  await page.getByRole("table", { name: "Round trips" }).getByText(/\d ms/).nth(5).waitFor();
  const views = {
    bob: "users/bob",
    "direct:ann,bob": "conversations/direct%3Aann%2Cbob",
    "team 42 bob": "messages?conversation=team&seq=42&user=bob",
    "shard 7": "shards/7",
  };
  for (const [text, view] of Object.entries(views)) {
    await search(page, text);
    await page.waitForURL(url => url.hash === `#/${view}`);
  }
});

test("a shard gets another leader, and splits", async () => {
  const page = await open(cluster, "/shards/7");
  await click(page, "button", "Transfer leadership");
  await page.keyboard.press("Enter");
  await page.getByText("Transfer the leadership of shard 7: done").waitFor();
  await click(page, "button", "Split");
  await page.keyboard.press("Enter");
  await page.getByText("The new shard is 13").waitFor();
  await search(page, "shard 13");
  await heading(page, "Shard 13");
  await page.getByText("healthy", { exact: true }).waitFor();
});

test("storage shows the last backup and the passes", async () => {
  cluster.command("admin", "backup", "create", "--store", `file://${cluster.directory}/backups`);
  const page = await open(cluster, "/storage");
  await page.getByText(/of which .* are new/).waitFor();
  const passes = page.getByRole("table", { name: "Passes" });
  await passes.getByRole("row", { name: /^scrub node 1 / }).waitFor();
  await checkScreen(page, "storage");
});

test("pages stay small with 100 nodes and 4,000 shards, and leave changes to the operator", async () => {
  const page = await open(cluster, "/audit");
  for (const [method, json] of Object.entries(responsesOf(100, 4_000, 42))) {
    await page.route(`**/*.${method.replace(".", "/")}`, route => route.fulfill({ json }));
  }
  // The number of elements decides how fast a page is, on any machine.
  const expectSmall = async () => expect(await page.locator("*").count()).toBeLessThan(3_000);
  await click(page, "link", "Nodes and shards");
  await page.getByRole("group", { name: "Node 42" }).getByRole("img", { name: "no answer: 120" }).waitFor();
  await expectSmall();
  await checkScreen(page, "large");
  await click(page, "link", "Shards");
  await page.getByRole("row").nth(1).getByText("under-replicated").waitFor();
  await expectSmall();
  for (const name of ["Load", "Storage"]) {
    await click(page, "link", name);
    await heading(page, name);
    await page.getByText("of 4,000").waitFor();
    await expectSmall();
  }
  // Two nodes report the pass of the cluster. The failing scrub comes before those of the other nodes.
  const passes = page.getByRole("table", { name: "Passes" }).getByRole("row");
  expect(await passes.nth(1).innerText()).toMatch(/^compare-replicas\s+cluster\s+running\s+41 %/);
  expect(await passes.nth(2).innerText()).toMatch(/^scrub\s+node 77\s+failing\s+76 %.*Cannot read/s);
  await checkScreen(page, "large-storage");

  await search(page, "node 7");
  await click(page, "button", "Decommission");
  await page.getByText("kubectl carillon scale chat 99 --remove chat-6 --wait --namespace shop").waitFor();
  expect(await page.getByRole("dialog").getByRole("button", { name: "Decommission" }).count()).toBe(0);
});

test("the map shows a node that joins and one that dies, and the overview its runbook", async () => {
  const page = await open(cluster, "/nodes");
  const node = (id: number) => page.getByRole("group", { name: `Node ${id}` });
  await node(3).getByTitle("leader").first().waitFor();
  await cluster.join();
  await node(4)
    .getByTitle(/^Shard/)
    .first()
    .waitFor();
  await node(4)
    .getByText(/joining|just started/)
    .waitFor();
  await cluster.kill(3);
  await node(3).getByText(/^down/).waitFor();
  await checkScreen(page, "nodes");
  if (process.env.CARILLON_SAVE_PICTURE) await savePicture(page);
  await node(3)
    .getByTitle(/^Shard \d+: no answer/)
    .first()
    .click();
  await page.getByRole("row", { name: "node 3" }).getByText("no answer").waitFor();
  await checkScreen(page, "shard");

  await click(page, "link", "Overview");
  const problem = page.getByRole("article").filter({ hasText: "Node down" });
  await problem.getByRole("link", { name: "node 3" }).waitFor();
  await heading(page, "Shard under-replicated");
  expect(await page.getByRole("article").getByRole("heading").first().innerText()).toBe("Node down");
  await checkScreen(page, "overview");
  await problem.getByRole("link", { name: "Runbook" }).click();
  await heading(page, "Mitigation");
  await checkScreen(page, "runbook");
});

test("the events say when a node went, and when it came back", async () => {
  await cluster.kill(3);
  const events = async () =>
    (await cluster.call("Admin.ListEvents", {})).events!.map(event => event.message!);
  const last = async () => (await events()).findLast(message => /^node 3 .*reachable/.test(message));
  await expect.poll(last).toBe("node 3 became unreachable");
  await cluster.restart(3);
  await expect.poll(last).toBe("node 3 is reachable again");
});
