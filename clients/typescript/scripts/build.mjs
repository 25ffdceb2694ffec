// Bundles each export of package.json into dist. The exports share their common code.
import { build } from "esbuild";
import { copyFileSync, globSync, readFileSync, rmSync, writeFileSync } from "node:fs";

const { exports, peerDependencies } = JSON.parse(readFileSync("package.json"));
const entryPoints = Object.values(exports).flatMap(target =>
  globSync((target.default ?? target).replace("./dist/", "src/").replace(/\.js$/, ".{ts,tsx}")),
);
rmSync("dist", { recursive: true, force: true });
const { metafile } = await build({
  entryPoints,
  outbase: "src",
  outdir: "dist",
  bundle: true,
  splitting: true,
  format: "esm",
  // Only /carillon.js needs the statements with this label.
  dropLabels: ["STANDALONE"],
  target: "es2022",
  // The libraries of the components are in the chunks, so an app installs one package, and a bot gets no React.
  external: ["node:*", ...Object.keys(peerDependencies)],
  alias: { "use-sync-external-store/shim": "react" },
  define: { "process.env.NODE_ENV": '"production"' },
  metafile: true,
  chunkNames: "chunks/[hash]",
  logLevel: "warning",
});

// Frameworks with server components, such as Next.js, run these modules in the browser. Bundling drops directives.
for (const path of Object.values(exports).map(target => target.default))
  if (path?.startsWith("./dist/react/")) writeFileSync(path, `"use client";\n${readFileSync(path)}`);

const bundled = Object.keys(metafile.inputs).flatMap(
  path => /.*node_modules\/(@.+?\/)?[^/]+/.exec(path)?.[0] ?? [],
);
const licences = [...new Set(bundled)].sort().map(directory => {
  const { name, version, license } = JSON.parse(readFileSync(`${directory}/package.json`));
  const texts = globSync(`${directory}/{LICENSE,license,NOTICE}*`).map(path => readFileSync(path));
  return [`# ${name} ${version} (${license})`, ...texts].join("\n\n");
});
writeFileSync("dist/licences.txt", licences.join("\n\n"));
copyFileSync("../../LICENSE", "LICENSE");
