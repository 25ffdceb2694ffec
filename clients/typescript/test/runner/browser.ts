// The runners `firefox` and `webkit`: a page with its profile in the device's directory. Their automation
// protocols would cost time, and WebKit's has no persistent storage, so the page fetches its commands.
import { spawn, type ChildProcess } from "node:child_process";
import { randomInt } from "node:crypto";
import { once } from "node:events";
import { existsSync, globSync, mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { createServer, type Server } from "node:http";
import type { Readable } from "node:stream";
import { text } from "node:stream/consumers";
import { input } from "./input.ts";

/** Beyond the ports of nodes, and those of outgoing connections. */
const PORTS = [61_000, 65_536] as const;
const PORT_TRIES_MAX = 100;
/** The page prints one line at a time, so that the lines keep their order. */
const PAGE = `<!doctype html><meta charset="utf-8"><script>
  let printed = Promise.resolve();
  const post = (path, body) => (printed = printed.then(() => fetch(path, { method: "POST", body })));
  const printLine = line => post("/out", line);
  console.error = (...parts) => post("/log", parts.join(" "));
  onerror = console.error;
  onunhandledrejection = event => console.error(event.reason);
</script><script src="/page.js"></script><script type="module">
  for (;;) {
    const command = await (await fetch("/next", { method: "POST" })).json();
    await run(command);
    await printed;
  }
</script>`;
const FIREFOX_PREFERENCES = {
  "browser.shell.checkDefaultBrowser": false,
  "browser.startup.homepage_override.mstone": "ignore",
  "browser.sessionstore.resume_from_crash": false,
  "browser.newtabpage.enabled": false,
  "browser.newtab.preload": false,
  // After a restart, Firefox would load a hidden copy of the page for a thumbnail, which takes commands.
  "browser.pagethumbnails.capturing_disabled": true,
  "datareporting.policy.dataSubmissionEnabled": false,
  "termsofuse.bypassNotification": true,
  "toolkit.startup.max_resumed_crashes": -1,
  "dom.ipc.processPrelaunch.enabled": false,
  "fission.autostart": false,
  "network.proxy.type": 0,
  "network.captive-portal-service.enabled": false,
  "network.connectivity-service.enabled": false,
  // Firefox would delay each reconnect by up to a minute.
  "network.websocket.delay-failed-reconnects": false,
};

const children: ChildProcess[] = [];

function start(program: string, args: string[], env: object = {}) {
  // The driver kills the process group, which has these processes, too.
  const child = spawn(program, args, { env: { ...process.env, ...env }, stdio: ["ignore", 2, 2, "pipe"] });
  children.push(child.on("exit", () => process.exit(1)));
  return child;
}

const BROWSERS: Record<string, (url: string, profile: string) => unknown> = {
  firefox(url, profile) {
    const lines = Object.entries(FIREFOX_PREFERENCES).map(
      ([name, value]) => `user_pref("${name}", ${JSON.stringify(value)});\n`,
    );
    writeFileSync(`${profile}/user.js`, lines.join(""));
    rmSync(`${profile}/lock`, { force: true });
    start("firefox-esr", ["--headless", "--no-remote", "--profile", profile, url], { HOME: profile });
  },
  async webkit(url, profile) {
    // Without a file for its socket, a killed server leaves nothing behind.
    const display = start("Xvfb", ["-displayfd", "3", "-nolisten", "unix", "-screen", "0", "640x480x24"]);
    const [number] = await once(display.stdio[3] as Readable, "data");
    const [program = "MiniBrowser"] = globSync("/usr/lib/*/webkit2gtk-*/MiniBrowser");
    start(program, [url], {
      DISPLAY: `:${String(number).trim()}`,
      HOME: profile,
      XDG_DATA_HOME: `${profile}/data`,
      XDG_CACHE_HOME: `${profile}/cache`,
      GIO_USE_PROXY_RESOLVER: "dummy",
      NO_AT_BRIDGE: "1",
      WEBKIT_DISABLE_COMPOSITING_MODE: "1",
    });
  },
};

/** The port is a part of the page's origin, and so of its store's name. It stays over a restart. */
async function listen(server: Server, file: string) {
  for (let tried = 1; ; tried++) {
    const port = existsSync(file) ? Number(readFileSync(file, "utf8")) : randomInt(...PORTS);
    try {
      await once(server.listen(port, "127.0.0.1"), "listening");
      writeFileSync(file, String(port));
      return port;
    } catch (error) {
      if (tried === PORT_TRIES_MAX) throw error;
    }
  }
}

const commands = input();
let first = (await commands.next()).value;
if (first.op === "end") process.exit(0);

const server = createServer(async (request, response) => {
  const body = await text(request);
  if (request.url === "/") return response.setHeader("content-type", "text/html").end(PAGE);
  if (request.url === "/page.js") return response.end(readFileSync(new URL("page.js", import.meta.url)));
  if (request.url === "/out") console.log(body);
  if (request.url === "/log") console.error(body);
  if (request.url !== "/next") return response.end();
  const command = first ?? (await commands.next()).value;
  first = undefined;
  if (command) return response.end(JSON.stringify(command));
  for (const child of children.reverse()) child.kill();
  process.exit(0);
});
const profile = `${first.directory}/profile`;
mkdirSync(profile, { recursive: true });
const port = await listen(server, `${first.directory}/port`);
await BROWSERS[process.argv[2]!]!(`http://127.0.0.1:${port}/`, profile);
