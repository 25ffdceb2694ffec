import { build } from "esbuild";
import { gzipSync } from "node:zlib";

/** The bytes of all exports of the modules in a browser's bundle: minified and gzipped, without React. */
export async function gzippedBytes(modules: string[], project: string, external: string[] = []) {
  const contents = modules.map((name, index) => `export * as module${index} from "${name}";`).join("\n");
  const { outputFiles } = await build({
    stdin: { contents, resolveDir: project },
    bundle: true,
    minify: true,
    format: "esm",
    external: ["react", "react-dom", ...external],
    define: { "process.env.NODE_ENV": '"production"' },
    write: false,
  });
  return gzipSync(outputFiles[0]!.contents, { level: 9 }).length;
}
