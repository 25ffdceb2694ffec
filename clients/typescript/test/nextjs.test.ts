// The example for Next.js as a reader builds it: with the packed SDK, outside of the clone.
import { execFile, spawn } from "node:child_process";
import { createHmac, randomBytes } from "node:crypto";
import { once } from "node:events";
import { cpSync, globSync, mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { fileURLToPath } from "node:url";
import { expect, test, vi } from "vitest";
import { launch } from "./support/browser.ts";
import { startCluster } from "./support/cluster.ts";

vi.setConfig({ testTimeout: 600_000, hookTimeout: 120_000 });

const LINES_MAX = 99;
const root = fileURLToPath(new URL("..", import.meta.url));
const example = join(root, "../../docs/examples/nextjs");

test("the example is short, and has the versions of the package's peers", () => {
  const code = globSync(`${example}/app/*`).map(path => readFileSync(path, "utf8"));
  expect(code.join("").split("\n").length - 1).toBeLessThanOrEqual(LINES_MAX);
  const [own, its] = [root, example].map(path => JSON.parse(readFileSync(`${path}/package.json`, "utf8")));
  for (const name in own.peerDependencies)
    expect([name, its.dependencies[name]]).toEqual([name, own.devDependencies[name]]);
});

test("a user logs in to the built example, and reports a message", async ({ onTestFinished }) => {
  const cwd = mkdtempSync(join(tmpdir(), "carillon-nextjs-"));
  onTestFinished(() => rmSync(cwd, { recursive: true }));
  for (const name of ["app", "package.json", "tsconfig.json"])
    cpSync(join(example, name), join(cwd, name), { recursive: true });
  const tokenKey = randomBytes(32);
  const env = {
    ...process.env,
    NODE_ENV: undefined,
    NEXT_TELEMETRY_DISABLED: "1",
    PASSWORD: "open sesame",
    SESSION_KEY: randomBytes(32).toString("base64url"),
    CARILLON_TOKEN_KEY: tokenKey.toString("base64url"),
  };
  const run = (...args: string[]) =>
    new Promise<string>((resolve, reject) =>
      execFile("npm", args, { cwd, env }, (error, output) =>
        error ? reject(new Error(error.message + output)) : resolve(output),
      ),
    );
  const archive = (await run("pack", "--silent", root)).trim();
  await run("install", "--prefer-offline", "--no-audit", "--ignore-scripts", `./${archive}`);
  await run("run", "build");

  const [cluster, browser] = await Promise.all([startCluster(), launch()]);
  onTestFinished(async () => void (await Promise.all([browser.close(), cluster.stop()])));
  const server = spawn("node", ["node_modules/.bin/next", "start", "-H", "127.0.0.1", "-p", "0"], {
    cwd,
    env: { ...env, CARILLON_URL: cluster.endpoint },
    stdio: ["ignore", "pipe", "inherit"],
  });
  const exited = once(server, "exit");
  onTestFinished(async () => void (server.kill("SIGKILL"), await exited));
  let url: string | undefined;
  for await (const line of createInterface({ input: server.stdout }))
    if ((url = /http:\/\/127\.0\.0\.1:\d+/.exec(line)?.[0])) break;
  server.stdout.resume();

  const content = { text: "Buy **now**" };
  await cluster.as("bob")("SendMessage", { conversation_id: "@alice", client_message_id: "1", content });
  const page = await browser.newPage();
  page.setDefaultTimeout(60_000);
  const errors: Error[] = [];
  page.on("pageerror", error => errors.push(error));
  async function logIn(password: string) {
    await page.getByLabel("User").fill("alice");
    await page.getByLabel("Password").fill(password);
    await page.getByRole("button", { name: "Log in" }).click();
  }
  await page.goto(url!);
  await logIn("wrong");
  await page.getByText("The password is wrong.").waitFor();
  await page.reload();
  await logIn(env.PASSWORD);
  // An own bubble keeps the time of the default one.
  await page.locator(".acme-bubble time").waitFor();
  // Now the server renders the provider, too.
  expect((await page.reload())!.status()).toBe(200);

  await page.locator(".acme-bubble", { hasText: content.text }).hover();
  await page.getByRole("button", { name: "Report", exact: true }).click();
  await page.getByRole("radio").first().check();
  const call = page.waitForResponse(
    response => response.request().method() === "POST" && response.url().endsWith("/CreateReport"),
  );
  await page
    .getByRole("dialog")
    .getByRole("button", { name: /report/i })
    .click();
  // A node in development mode does not check tokens.
  const [header, claims, signature] = (await call).request().headers().authorization!.split(/[ .]/).slice(1);
  expect(createHmac("sha256", tokenKey).update(`${header}.${claims}`).digest("base64url")).toBe(signature);
  expect(JSON.parse(Buffer.from(claims!, "base64url").toString())).toMatchObject({ sub: "alice" });
  const request = { method: "POST", headers: { "content-type": "application/json" }, body: "{}" };
  const listed = await fetch(`${cluster.endpoint}/carillon.v1.Moderation/ListReports`, request);
  expect(await listed.json()).toMatchObject({
    reports: [{ user_id: "bob", conversation_id: "direct:alice,bob" }],
  });

  await page.keyboard.press("Escape");
  await page.getByRole("button", { name: "Log out" }).click();
  await page.getByRole("button", { name: "Log in" }).waitFor();
  expect(await page.evaluate(() => indexedDB.databases())).toEqual([]);
  expect(errors).toEqual([]);
});
