// Bundles each export of package.json into dist. The exports share their common code.
import { build } from "esbuild";
import { globSync, readFileSync, writeFileSync } from "node:fs";

const { exports } = JSON.parse(readFileSync("package.json"));
const entryPoints = Object.values(exports).flatMap(target =>
  globSync((target.default ?? target).replace("./dist/", "src/").replace(/\.js$/, ".{ts,tsx}")),
);
await build({
  entryPoints,
  outbase: "src",
  outdir: "dist",
  bundle: true,
  splitting: true,
  format: "esm",
  // Only /carillon.js needs the statements with this label.
  dropLabels: ["STANDALONE"],
  target: "es2022",
  packages: "external",
  chunkNames: "chunks/[hash]",
  logLevel: "warning",
});

// Frameworks with server components, such as Next.js, run these modules in the browser. Bundling drops directives.
for (const path of Object.values(exports).map(target => target.default))
  if (path?.startsWith("./dist/react/")) writeFileSync(path, `"use client";\n${readFileSync(path)}`);
