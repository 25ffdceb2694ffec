// Bundles the runners of clients/conformance into build/runner, so that they start fast.
import { build } from "esbuild";

const common = { bundle: true, outdir: "build/runner", logLevel: "warning" };
await build({ ...common, entryPoints: ["test/runner/page.ts"] });
await build({
  ...common,
  entryPoints: ["test/runner/node.ts", "test/runner/chromium.ts"],
  platform: "node",
  format: "esm",
});
