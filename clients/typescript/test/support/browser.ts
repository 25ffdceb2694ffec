import { build } from "esbuild";
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { fileURLToPath } from "node:url";
import { chromium, type BrowserContext } from "playwright-core";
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
