import { build } from "esbuild";
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { fileURLToPath } from "node:url";
import { chromium, type BrowserContext, type Page } from "playwright-core";
import type { View } from "../../src/api.ts";

declare global {
  /** In a page: the package with its notifications, and `until`. */
  const sdk: typeof import("../../src/index.ts") &
    typeof import("../../src/messenger/index.ts") &
    typeof import("../../src/push/index.ts") & {
      until<Snapshot>(view: View<Snapshot>, holds: (snapshot: Snapshot) => unknown): Promise<Snapshot>;
    };
}

export const launchOptions = () => ({
  executablePath:
    process.env.CHROMIUM ?? execFileSync("sh", ["-c", "command -v chromium"], { encoding: "utf8" }).trim(),
  args: ["--enable-precise-memory-info", "--js-flags=--expose-gc"],
});

export const launch = () => chromium.launch(launchOptions());

/** Serves a page that has the global `sdk`. */
export async function servePage() {
  const { outputFiles } = await build({
    stdin: {
      contents: [
        "../../src/index.ts",
        "../../src/messenger/index.ts",
        "../../src/push/index.ts",
        "./until.ts",
      ]
        .map(path => `export * from "${path}";`)
        .join(""),
      resolveDir: fileURLToPath(new URL(".", import.meta.url)),
    },
    bundle: true,
    globalName: "sdk",
    write: false,
  });
  const server = createServer((_request, response) => {
    response.setHeader("content-type", "text/html; charset=utf-8");
    response.end(`<!doctype html><script>${outputFiles[0]!.text}</script>`);
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  return {
    async openTab(context: BrowserContext) {
      const tab = await context.newPage();
      tab.on("pageerror", console.error);
      await tab.goto(`http://localhost:${(server.address() as AddressInfo).port}/`);
      return tab;
    },
    stop: () => server.close().closeAllConnections(),
  };
}

/** Shows a conversation with the components, and gives the page the global `room`. */
export async function showRoom(tab: Page, endpoint: string, user: string, id: string) {
  const { outputFiles } = await build({
    entryPoints: ["room-page.tsx", "../../src/react/styles.css"].map(path =>
      fileURLToPath(new URL(path, import.meta.url)),
    ),
    bundle: true,
    define: { "process.env.NODE_ENV": '"production"' },
    dropLabels: ["STANDALONE"],
    outdir: "unused",
    write: false,
  });
  for (const { path, text: content } of outputFiles)
    await (path.endsWith(".css") ? tab.addStyleTag({ content }) : tab.addScriptTag({ content }));
  await tab.evaluate(args => room.show(...args), [endpoint, user, id] as const);
  await tab.locator("article").last().waitFor();
}
