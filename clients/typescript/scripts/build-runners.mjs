// Bundles the runners of clients/conformance into build/runner, so that they start fast.
import { build } from "esbuild";
import { shrink } from "./shrink.mjs";

const common = { bundle: true, outdir: "build/runner", logLevel: "warning" };
const program = { ...common, platform: "node", format: "esm" };
await build({ ...common, ...shrink, entryPoints: ["test/runner/page.ts"] });
await build({ ...program, ...shrink, entryPoints: ["test/runner/node.ts"] });
await build({ ...program, entryPoints: ["test/runner/chromium.ts", "test/runner/browser.ts"] });
