// Serves the SDK's sources to a browser without a bundler, and prints the URL. Ends with its input.
import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import { stripTypeScriptTypes } from "node:module";
import type { AddressInfo } from "node:net";

const server = createServer((request, response) => {
  const { pathname } = new URL(request.url!, "http://127.0.0.1");
  if (!pathname.endsWith(".ts")) return response.end("A page for the tests");
  const source = readFileSync(new URL(`../..${pathname}`, import.meta.url), "utf8");
  response.setHeader("content-type", "text/javascript; charset=utf-8").end(stripTypeScriptTypes(source));
});
server.listen(0, "127.0.0.1", () =>
  console.log(`http://127.0.0.1:${(server.address() as AddressInfo).port}/`),
);
process.stdin.resume().on("end", () => process.exit());
