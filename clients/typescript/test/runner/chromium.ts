// The runner `chromium`: a page with its profile in the device's directory. It uses the DevTools protocol
// directly, because Playwright starts the browser outside of the process group that the driver kills.
import { spawn } from "node:child_process";
import { hash, X509Certificate } from "node:crypto";
import { once } from "node:events";
import { readFileSync, readlinkSync, rmSync } from "node:fs";
import { dirname } from "node:path";
import type { Readable, Writable } from "node:stream";
import { input } from "./input.ts";

const PAGE_URL = "http://localhost/";
const FLAGS = [
  "--headless",
  "--remote-debugging-pipe",
  "--no-sandbox",
  "--log-level=3",
  "--no-zygote",
  "--no-first-run",
  "--no-proxy-server",
  "--disable-gpu",
  "--in-process-gpu",
  "--disable-extensions",
  "--disable-component-update",
  "--disable-component-extensions-with-background-pages",
  "--disable-background-networking",
  "--disable-background-timer-throttling",
  "--disable-dev-shm-usage",
  "--disable-field-trial-config",
  "--password-store=basic",
  "--enable-features=NetworkServiceInProcess2",
  // The page comes from this process, so Chromium cannot tell that it is local.
  "--disable-features=LocalNetworkAccessChecks,SpareRendererForSitePerProcess,InitialWebUI,WebUIOmniboxPopup,WebUIOmniboxAimPopup",
];

/** A killed browser leaves its lock, and a directory with its socket. */
function removeLock(profile: string) {
  try {
    rmSync(dirname(readlinkSync(`${profile}/SingletonSocket`)), { recursive: true });
  } catch {
    // The browser has not run yet, or has ended normally.
  }
  rmSync(`${profile}/SingletonLock`, { force: true });
}

/** The flags with which Chromium accepts the certificates of a CA. */
function trust(caPem?: string) {
  if (!caPem) return [];
  const key = new X509Certificate(caPem).publicKey.export({ type: "spki", format: "der" });
  return [`--ignore-certificate-errors-spki-list=${hash("sha256", key, "base64")}`];
}

async function openPage(profile: string, caPem?: string) {
  removeLock(profile);
  const browser = spawn(
    process.env.CHROMIUM ?? "chromium",
    [...FLAGS, ...trust(caPem), `--user-data-dir=${profile}`, "about:blank"],
    {
      stdio: ["ignore", "ignore", "inherit", "pipe", "pipe"],
    },
  );
  const [requests, responses] = [browser.stdio[3] as Writable, browser.stdio[4] as Readable];
  const waiting = new Map<number | string, (result: any) => void>();
  let [lastId, rest] = [0, ""];
  let sessionId: string | undefined;

  const next = (key: number | string) => new Promise<any>(resolve => waiting.set(key, resolve));
  function send(method: string, params = {}) {
    requests.write(JSON.stringify({ id: ++lastId, method, params, sessionId }) + "\0");
    return next(lastId);
  }
  responses.setEncoding("utf8").on("data", chunk => {
    const messages = (rest + chunk).split("\0");
    rest = messages.pop()!;
    for (const { id, method, params, result, error } of messages.map(text => JSON.parse(text))) {
      if (error) throw new Error(`Chromium rejects a command: ${error.message}`);
      if (method === "Runtime.bindingCalled") console.log(params.payload);
      if (method === "Runtime.consoleAPICalled" || method === "Runtime.exceptionThrown") {
        console.error(JSON.stringify(params.args ?? params.exceptionDetails));
      }
      waiting.get(id ?? method)?.(result ?? params);
      waiting.delete(id ?? method);
    }
  });
  const onExit = () => process.exit(1);
  browser.on("exit", onExit);

  const attached = next("Target.attachedToTarget");
  send("Target.setAutoAttach", {
    autoAttach: true,
    waitForDebuggerOnStart: false,
    flatten: true,
    filter: [{ type: "page" }],
  });
  sessionId = (await attached).sessionId;

  await send("Fetch.enable", { patterns: [{ urlPattern: PAGE_URL }] });
  const paused = next("Fetch.requestPaused");
  const navigated = send("Page.navigate", { url: PAGE_URL });
  const { requestId } = await paused;

  send("Fetch.fulfillRequest", { requestId, responseCode: 200, body: btoa("<!doctype html>") });
  await navigated;
  await send("Runtime.enable");
  await send("Runtime.addBinding", { name: "printLine" });

  async function evaluate(expression: string) {
    const { exceptionDetails } = await send("Runtime.evaluate", { expression, awaitPromise: true });
    if (exceptionDetails) throw new Error(JSON.stringify(exceptionDetails));
  }
  await evaluate(readFileSync(new URL("page.js", import.meta.url), "utf8"));
  return {
    evaluate,
    async close() {
      browser.off("exit", onExit);
      send("Browser.close");
      await once(browser, "exit");
    },
  };
}

let page: Awaited<ReturnType<typeof openPage>> | undefined;
for await (const command of input()) {
  if (command.op === "start") page = await openPage(`${command.directory}/profile`, command.ca_pem);
  await page?.evaluate(`run(${JSON.stringify(command)})`);
}
await page?.close();
