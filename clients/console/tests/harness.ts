// Opens the console in Chromium. A test fails if a page throws, breaks the node's policy or asks another host.
import axe from "axe-core";
import { execFileSync } from "node:child_process";
import { chromium, type BrowserContext, type Page } from "playwright-core";
import { afterAll, beforeAll, expect, onTestFinished } from "vitest";
import { Cluster, type Person } from "./cluster.ts";

const WAIT_MS_MAX = 30_000;
const BUILT = `${import.meta.dirname}/../../../node/console/src/generated`;
const SCREENS = {
  narrow: { width: 390, colorScheme: "light" },
  dark: { width: 1360, colorScheme: "dark" },
  wide: { width: 1360, colorScheme: "light" },
} as const;

const browser = await chromium.launch({
  executablePath:
    process.env.CHROMIUM ?? execFileSync("sh", ["-c", "command -v chromium"], { encoding: "utf8" }).trim(),
});
afterAll(() => browser.close());

/** Starts a cluster for the tests of a file: `const cluster = await shareCluster()`. */
export async function shareCluster(...options: Parameters<typeof Cluster.start>) {
  const cluster = await Cluster.start(...options);
  beforeAll(() => () => cluster.stop());
  return cluster;
}

/** Replaces the app with its built files. The headers stay those of the node. */
async function serveFiles(context: BrowserContext, origin: string) {
  // Chromium takes a replaced page for a public one, which may open no WebSocket to this machine.
  await context.grantPermissions(["local-network-access"]);
  for (const [path, file] of Object.entries({ "": "index.html", "console.js": "", "console.css": "" })) {
    await context.route(`${origin}/${path}`, async route => {
      const {
        "content-encoding": _,
        "content-length": __,
        etag: ___,
        ...headers
      } = (await route.fetch()).headers();
      await route.fulfill({ headers, path: `${BUILT}/${file || path}` });
    });
  }
}

/** The pages whose session a test has ended. Their stream may reconnect before they learn that. */
export const signedOut = new WeakSet<Page>();

/** Opens a view, such as "/users/bob", in a new browser profile. In a secure cluster, `person` signs in. */
export async function open(cluster: Cluster, view = "/", person?: Person) {
  const context = await browser.newContext({
    ignoreHTTPSErrors: true,
    reducedMotion: "reduce",
    viewport: { width: SCREENS.wide.width, height: 850 },
  });
  context.setDefaultTimeout(WAIT_MS_MAX);
  const [origin, faults] = [cluster.url(), [] as string[]];
  if (process.env.CARILLON_PAGE_FROM_FILES) await serveFiles(context, origin);
  if (person) {
    const data = { api_key: cluster.apiKey(person) };
    expect((await context.request.post(`${origin}/session`, { headers: { origin }, data })).status()).toBe(
      200,
    );
  }
  const page = await context.newPage();
  page.on("pageerror", error => faults.push(String(error.stack)));
  page.on(
    "request",
    request => /^(blob:|data:|https?:\/\/127\.0\.0\.1:)/.test(request.url()) || faults.push(request.url()),
  );
  page.on("console", message => {
    // The browser logs each call that fails, and the page shows those.
    const text = message.text();
    const isRejectedStream = signedOut.has(page) && /^WebSocket .* HTTP Authentication failed/.test(text);
    const isExpected = text.startsWith("Failed to load resource") || isRejectedStream;
    if (message.type() === "error" && !isExpected) faults.push(message.text());
  });
  onTestFinished(async ({ task }) => {
    if (task.result?.state === "fail") console.log(await page.locator("body").ariaSnapshot());
    await context.close();
    expect(faults).toEqual([]);
  });
  await page.goto(`${origin}/#${view}`);
  return page;
}

/** Asserts that axe finds nothing, and that nothing overflows, on a narrow, a dark and a wide screen. */
export async function checkScreen(page: Page, name: string) {
  await page.locator(".placeholder").first().waitFor({ state: "detached" });
  await page.evaluate(axe.source);
  for (const [screen, { width, colorScheme }] of Object.entries(SCREENS)) {
    await page.setViewportSize({ width, height: 850 });
    await page.emulateMedia({ colorScheme });
    const faults = await page.evaluate(async isDark => {
      await new Promise(drawn => requestAnimationFrame(() => requestAnimationFrame(drawn)));
      // Only colours differ in the dark.
      const options = isDark ? { runOnly: ["color-contrast"] } : {};
      const { violations } = await (window as unknown as { axe: typeof axe }).axe.run({
        ...options,
        preload: false,
      });
      const found = violations.flatMap(({ id, nodes }) => nodes.map(node => `${id}: ${node.html}`));
      return document.documentElement.scrollWidth > innerWidth
        ? [...found, "the page scrolls sideways"]
        : found;
    }, screen === "dark");
    const directory = process.env.CARILLON_SCREENSHOTS;
    if (directory) await page.screenshot({ path: `${directory}/${name}-${screen}.png`, fullPage: true });
    expect.soft(faults, `${name}, ${screen}`).toEqual([]);
  }
}
