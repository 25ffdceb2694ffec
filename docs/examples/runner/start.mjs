// Starts the cluster, the server and the page of the example app in the working directory. run.sh runs it.
import { spawn } from "node:child_process";
import { once } from "node:events";
import { createInterface } from "node:readline";
import { build, preview } from "vite";

const { CARILLON_BIN_DIR, CARILLON_ENDPOINTS, PAGE_PORT, PORT } = process.env;
const children = new Set();

/** Ends this process after its children. */
function stop(code) {
  process.exitCode ??= code;
  if (!children.size) process.exit();
  for (const child of children) if (!child.killed) child.kill();
}
for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"]) process.on(signal, () => stop(0));
process.on("uncaughtException", error => {
  console.error(error);
  stop(1);
});

/** Starts a program, and waits for its first line, which says that it is ready. */
async function start(program, args, onLine = () => {}) {
  const child = spawn(program, args, { stdio: ["ignore", "pipe", "inherit"] });
  children.add(child);
  child.on("close", code => {
    children.delete(child);
    if (code !== 0 || process.exitCode !== undefined) stop(1);
  });
  await once(createInterface({ input: child.stdout }).on("line", onLine), "line");
}

await build({ logLevel: "error" });
const cluster = ["dev", "--nodes=1", "--data=data", `--port-base=${PAGE_PORT}`, "--output=json"];
await start(`${CARILLON_BIN_DIR}/carillon`, cluster);
await start(process.execPath, ["server.ts"], console.log);
const proxy = { "/api": `http://127.0.0.1:${PORT}` };
await preview({ preview: { host: "127.0.0.1", port: Number(PAGE_PORT), strictPort: true, proxy } });
// Vite exits on SIGTERM without waiting for the cluster.
process.removeAllListeners("SIGTERM").on("SIGTERM", () => stop(0));
console.log(`For the CLI: export PATH="$PATH:${CARILLON_BIN_DIR}" CARILLON_ENDPOINTS=${CARILLON_ENDPOINTS}`);
console.log(`The console is at http://127.0.0.1:${Number(PAGE_PORT) + 301}/. Ctrl-C stops everything.`);
console.log(`Open http://127.0.0.1:${PAGE_PORT}/`);
