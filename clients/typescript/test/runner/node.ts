// The runner `node`. It exits by itself, so a timer or a socket that outlives the chat fails a scenario.
import { setDefaultCACertificates } from "node:tls";
import { sqliteStore } from "../../src/node.ts";
import { commands } from "./commands.ts";
import { input } from "./input.ts";

const run = commands(console.log, directory => sqliteStore(`${directory}/chat.db`));
for await (const command of input()) {
  if (command.ca_pem) setDefaultCACertificates([command.ca_pem]);
  await run(command);
}
