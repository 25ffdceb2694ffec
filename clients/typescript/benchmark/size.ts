// The size of this SDK and of others in a browser's bundle, measured in the same way.
import { build } from "esbuild";
import { execFileSync } from "node:child_process";
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { gzipSync } from "node:zlib";
import { bundleOptions, gzippedBytes } from "../test/support/size.ts";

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

/** The components load parts with `import()`, so their bundle is split as an app's is. */
async function printComponents() {
  const { metafile, outputFiles } = await build({
    ...bundleOptions(["./dist/index.js", "./dist/react/components/index.js"], "."),
    splitting: true,
    outdir: "split",
    metafile: true,
  });
  const { outputs } = metafile;
  const paths = Object.keys(outputs);
  const atStart = new Set(paths.filter(path => outputs[path]!.entryPoint === "<stdin>"));
  for (const path of atStart) {
    for (const one of outputs[path]!.imports)
      if (one.kind === "import-statement" && !one.external) atStart.add(one.path);
  }
  const bytesOf = (paths: string[]) =>
    paths.reduce(
      (sum, path) =>
        sum + gzipSync(outputFiles.find(file => file.path.endsWith(path))!.contents, { level: 9 }).length,
      0,
    );
  const later = paths.filter(path => !atStart.has(path));
  const hasEmoji = (chunk: string) => readFileSync(chunk, "utf8").includes("// node_modules/emoji-picker");
  const emoji = later.filter(path => Object.keys(outputs[path]!.inputs).some(hasEmoji));
  print("react/components adds at the start", bytesOf([...atStart]) - core);
  print("  and on demand", bytesOf(later) - bytesOf(emoji));
  for (const path of emoji) print("  and the emoji of one language", bytesOf([path]));
}

const core = await gzippedBytes(["./dist/index.js"], ".");
print("@carillon/client", core);
for (const part of ["feed", "messenger/index", "react/index"]) {
  print(`${part} adds`, (await gzippedBytes(["./dist/index.js", `./dist/${part}.js`], ".")) - core);
}
await printComponents();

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
