// The size of this SDK and of others in a browser's bundle, measured in the same way.
import { execFileSync } from "node:child_process";
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { gzippedBytes } from "../test/support/size.ts";

/** The modules of each package that an app with a conversation list needs. */
const OTHERS = {
  "stream-chat": ["stream-chat"],
  "@sendbird/chat": ["@sendbird/chat", "@sendbird/chat/groupChannel"],
  "matrix-js-sdk": ["matrix-js-sdk"],
};
/** Loaded only for encryption, which Carillon's SDK does not have; or only in Node.js. */
const LEFT_OUT = ["@matrix-org/matrix-sdk-crypto-wasm", "*/rust-crypto/index.js", "ws"];

const print = (name: string, bytes: number) =>
  console.log(`${name}: ${(bytes / 1_000).toFixed(1)} kB gzipped`);

const core = await gzippedBytes(["./dist/index.js"], ".");
print("@carillon/client", core);
for (const part of ["react", "react/components"]) {
  print(
    `@carillon/client/${part} adds`,
    (await gzippedBytes(["./dist/index.js", `./dist/${part}/index.js`], ".")) - core,
  );
}

const project = `${process.env.CARILLON_CACHE}/typescript-others`;
mkdirSync(project, { recursive: true });
writeFileSync(`${project}/package.json`, "{}");
execFileSync("npm", ["install", "--silent", "--ignore-scripts", "--no-audit", ...Object.keys(OTHERS)], {
  cwd: project,
});
for (const [name, modules] of Object.entries(OTHERS)) {
  const { version } = JSON.parse(readFileSync(`${project}/node_modules/${name}/package.json`, "utf8"));
  print(`${name} ${version}`, await gzippedBytes(modules, project, LEFT_OUT));
}
