// Bundles the runners of clients/conformance into build/runner, so that they start fast.
import { build } from "esbuild";

// The runners test the code of the package, which lacks these statements.
const dropLabels = ["STANDALONE"];
const common = { bundle: true, outdir: "build/runner", logLevel: "warning" };
const program = { ...common, platform: "node", format: "esm" };
await build({ ...common, dropLabels, entryPoints: ["test/runner/page.ts"] });
await build({ ...program, dropLabels, entryPoints: ["test/runner/node.ts"] });
await build({ ...program, entryPoints: ["test/runner/chromium.ts", "test/runner/browser.ts"] });
