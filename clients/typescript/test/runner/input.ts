import { readFileSync } from "node:fs";
import { createInterface } from "node:readline";
import type { Command } from "./commands.ts";

/** The commands of the standard input, and then `end`. */
export async function* input(): AsyncGenerator<Command> {
  for await (const line of createInterface({ input: process.stdin })) {
    const command = JSON.parse(line);
    yield command.path ? { ...command, base64: readFileSync(command.path, "base64") } : command;
  }
  yield { op: "end" };
}
