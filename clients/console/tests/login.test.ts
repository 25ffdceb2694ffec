// The three ways to sign in, on three nodes with TLS. The last test kills them.
import type { Page } from "playwright-core";
import { afterAll, expect, test } from "vitest";
import { freePort } from "./cluster.ts";
import { checkScreen, open, shareCluster } from "./harness.ts";
import { startProvider } from "./provider.ts";

const port = await freePort();
const cluster = await shareCluster({
  nodes: 3,
  secure: true,
  sections: ({ directory }) => `
    [console.oidc]
    issuer = "https://127.0.0.1:${port}"
    client_id = "console"
    ca_file = "${directory}/ca.pem"
    [[console.roles]]
    role = "admin"
    values = ["sre"]`,
});
const stopProvider = startProvider(cluster, port);
afterAll(stopProvider);

async function signInAs(page: Page, name: string) {
  await page.getByRole("link", { name: "Sign in with your identity provider" }).click();
  await page.locator("[name=login]").fill(name);
  await page.locator("[name=password]").fill("any");
  await page.getByRole("button", { name: "Sign-in" }).click();
  await page.getByRole("button", { name: "Continue" }).click();
}

test("the provider signs in to the wanted view, and renews the session", async () => {
  const page = await open(cluster, "/nodes?view=shards");
  await checkScreen(page, "login");
  await signInAs(page, "sre");
  await page.getByRole("banner").getByText("sre@example.com").waitFor();
  await page.getByRole("table", { name: "Shards" }).waitFor();

  // The other tests need long sessions, so only this response names an early end.
  await page.route(
    "**/session",
    async route => {
      const json = { ...(await (await route.fetch()).json()), expires_at_ms: Date.now() + 4_000 };
      await route.fulfill({ json });
    },
    { times: 1 },
  );
  const renewed = page.waitForRequest(/login\/callback/);
  await page.reload({ waitUntil: "commit" });
  await renewed;
  await page.getByRole("table", { name: "Shards" }).waitFor();
  expect(await page.getByText("Your session ends").count()).toBe(0);

  await page.getByRole("button", { name: "Sign out" }).click();
  await page.getByLabel("API key").waitFor();
});

test("a person without a role learns why the console stays closed", async () => {
  const page = await open(cluster);
  await signInAs(page, "intern");
  await page.getByRole("alert").getByText(/role/).waitFor();
});

test("a viewer's key opens four pages without actions, until its session ends", async () => {
  const page = await open(cluster, "/nodes/2");
  for (const key of ["wrong", cluster.apiKey("viewer")]) {
    await page.getByLabel("API key").fill(key);
    await page.keyboard.press("Enter");
    if (key === "wrong") await page.getByRole("alert").waitFor();
  }
  await page.getByRole("heading", { name: "Details" }).waitFor();
  const pages = await page.getByRole("navigation").getByRole("link").allInnerTexts();
  expect(pages).toEqual(["Overview", "Nodes and shards", "Load", "Storage"]);
  expect(await page.getByRole("button", { name: "Drain" }).count()).toBe(0);

  await page.context().clearCookies();
  await page.getByLabel("API key").waitFor();
  expect(page.url()).toContain("#/nodes/2");
});

test("without a quorum and the provider, an admin signs in and sees the cause", async () => {
  stopProvider();
  await Promise.all([cluster.kill(2), cluster.kill(3)]);
  const view = /#(\/login\/\S+)/.exec(cluster.command("console"))![1];
  const page = await open(cluster, view);
  await page.getByRole("heading", { name: "This node reaches no quorum" }).waitFor();
  await page.getByText("It may be cut off while chat works").waitFor();
  expect(page.url()).not.toContain(view);
  for (const name of ["node 2", "node 3"]) {
    await page.getByRole("article").filter({ hasText: "Node down" }).getByRole("link", { name }).waitFor();
  }
  expect(await page.getByRole("article").getByRole("heading").first().innerText()).toBe("Node down");
  await checkScreen(page, "outage");

  // Then the last node dies. Its figures stay with their age, and prove nothing any more.
  await cluster.kill(1);
  await page.getByRole("heading", { name: "The state of the cluster is unknown" }).waitFor();
  await page
    .getByText(/As of \d+ s ago/)
    .nth(1)
    .waitFor();
  await page.getByText("1 of 3", { exact: true }).waitFor();
  await checkScreen(page, "old");
});
