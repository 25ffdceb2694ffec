// The built package as a user gets it: packed, and installed in an empty project.
import { execFile } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { afterAll, beforeAll, expect, test, vi } from "vitest";
import { startCluster } from "./support/cluster.ts";
import { gzippedBytes } from "./support/size.ts";

vi.setConfig({ testTimeout: 120_000, hookTimeout: 120_000 });

const CORE_BYTES_MAX = 35_000;
const HOOKS_BYTES_MAX = 15_000;
/** What the page's examples take from the application, and from packages that only phones have. */
const DECLARATIONS = `
declare const chat: import("@carillon/client").Chat;
declare const timeline: import("@carillon/client").Timeline;
declare const token: string, data: { carillon: string };
declare function paint(what: unknown): void;
declare module "expo-sqlite" {
  export function openDatabaseAsync(name: string): Promise<import("@carillon/client/react-native").ExpoDatabase>;
}
declare module "expo-secure-store" {
  export function getItemAsync(key: string): Promise<string | null>;
  export function setItemAsync(key: string, value: string): Promise<void>;
  export function deleteItemAsync(key: string): Promise<void>;
}
declare const keys: import("@carillon/client/push").KeyStorage;
declare module "expo-file-system" {
  export const Paths: { appleSharedContainers: Record<string, Directory> };
  export class Directory {
    constructor(parent: Directory, name: string);
    exists: boolean;
    create(): void;
    delete(): void;
  }
  export class File {
    constructor(parent: Directory, name: string);
    write(content: Uint8Array): void;
  }
}
declare module "react-native" {
  export const AppState: { addEventListener(type: "change", listener: (state: string) => void): void };
}`;

const root = fileURLToPath(new URL("..", import.meta.url));
const read = (path: string) => readFileSync(join(root, path), "utf8");
const pages = ["typescript", "feeds", "messenger"].map(name => read(`../../docs/sdks/${name}.md`)).join("");
const examples = [...pages.matchAll(/^```ts\n(.*?)^```/gms)].map(match => match[1]!);
let project: string;

const run = (command: string, ...args: string[]) =>
  new Promise<string>((resolve, reject) =>
    execFile(command, args, { cwd: project }, (error, output) =>
      error ? reject(new Error(error.message + output)) : resolve(output),
    ),
  );

beforeAll(async () => {
  project = mkdtempSync(join(tmpdir(), "carillon-package-"));
  writeFileSync(join(project, "package.json"), "{}");
  const archive = (await run("npm", "pack", "--silent", root)).trim();
  await run("npm", "install", "--offline", "--no-audit", `./${archive}`);
});
afterAll(() => rmSync(project, { recursive: true }));

test("the package has the version of the cluster", () => {
  expect(read("../../Cargo.toml")).toContain(`\nversion = "${JSON.parse(read("package.json")).version}"`);
});

test("the package has a README and all licences, and installs nothing else", async () => {
  const installed = (path: string) =>
    readFileSync(join(project, "node_modules/@carillon/client", path), "utf8");
  expect(installed("README.md")).toContain("ConversationView");
  expect(installed("LICENSE")).toBe(read("../../LICENSE"));
  expect(installed("dist/licences.txt")).toContain("@tanstack/react-virtual");
  expect(await run("ls", "node_modules")).toBe("@carillon\n");
});

test("the bundles are within their limits", async () => {
  const core = await gzippedBytes(["@carillon/client"], project);
  const withHooks = await gzippedBytes(["@carillon/client", "@carillon/client/react"], project);
  expect(core).toBeLessThanOrEqual(CORE_BYTES_MAX);
  expect(withHooks - core).toBeLessThanOrEqual(HOOKS_BYTES_MAX);
});

test("the examples of the guide compile", async () => {
  expect(examples.length).toBeGreaterThan(0);
  examples.forEach((code, index) => writeFileSync(join(project, `example-${index}.mts`), code));
  writeFileSync(join(project, "application.d.ts"), DECLARATIONS);
  const compilerOptions = { strict: true, noEmit: true, module: "nodenext", target: "es2023", types: [] };
  writeFileSync(join(project, "tsconfig.json"), JSON.stringify({ compilerOptions }));
  await run(join(root, "node_modules/.bin/tsc"));
});

test("the first chat, the feed and the bot of the guide do their work, and exit", async ({
  onTestFinished,
}) => {
  const cluster = await startCluster();
  onTestFinished(async () => void (await cluster.stop()));
  writeFileSync(join(project, "first.mts"), examples[0]!.replace("http://127.0.0.1:7801", cluster.endpoint));
  expect(await run("node", "first.mts")).toMatch(/Hello! sent\n$/);

  const feed = examples.find(code => code.includes("openFeed"))!;
  writeFileSync(join(project, "feed.mts"), feed.replace("http://127.0.0.1:7801", cluster.endpoint));
  expect(await run("node", "feed.mts")).toBe("alice: First light\n");

  const bot = examples.find(code => code.includes("incoming(chat)"))!;
  const once = bot.replace(
    "await ack();",
    "await ack(); await flush(chat); console.log(message.content.text); break;",
  );
  const source = `import { flush } from "@carillon/client/bot"; import { signOut } from "@carillon/client/push";
    ${once.replace('"bot"', '"bob"')} console.log(await signOut(chat));`;
  writeFileSync(join(project, "bot.mts"), source.replace("http://127.0.0.1:7801", cluster.endpoint));
  expect(await run("node", "bot.mts")).toBe("Hello!\ntrue\n");
});
