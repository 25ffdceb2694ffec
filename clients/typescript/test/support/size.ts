import { build, type BuildOptions } from "esbuild";
import { gzipSync } from "node:zlib";

/** Bundles all exports of the modules for a browser: minified, and without React. */
export function bundleOptions(modules: string[], project: string, external: string[] = []) {
  const contents = modules.map((name, index) => `export * as module${index} from "${name}";`).join("\n");
  return {
    stdin: { contents, resolveDir: project },
    bundle: true,
    minify: true,
    format: "esm",
    external: ["react", "react-dom", ...external],
    define: { "process.env.NODE_ENV": '"production"' },
    write: false,
    logLevel: "error",
  } satisfies BuildOptions;
}

/** The gzipped bytes of such a bundle. */
export async function gzippedBytes(modules: string[], project: string, external: string[] = []) {
  const { outputFiles } = await build(bundleOptions(modules, project, external));
  return gzipSync(outputFiles[0]!.contents, { level: 9 }).length;
}
