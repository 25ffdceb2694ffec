// The runner `node`. It exits by itself, so a timer or a socket that outlives the chat fails a scenario.
import { sqliteStore } from "../../src/node.ts";
import { commands } from "./commands.ts";
import { input } from "./input.ts";

const run = commands(console.log, directory => sqliteStore(`${directory}/chat.db`));
for await (const command of input()) await run(command);
