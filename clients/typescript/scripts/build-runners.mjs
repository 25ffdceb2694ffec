// Bundles the runners of clients/conformance into build/runner, so that they start fast.
import { build } from "esbuild";
import { shrink } from "./shrink.mjs";

const common = { bundle: true, ...shrink, outdir: "build/runner", logLevel: "warning" };
await build({ ...common, entryPoints: ["test/runner/page.ts"] });
await build({
  ...common,
  entryPoints: ["test/runner/node.ts", "test/runner/chromium.ts", "test/runner/browser.ts"],
  platform: "node",
  format: "esm",
});
