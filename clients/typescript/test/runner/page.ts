// The page of the runner `chromium`. `printLine` writes to the runner's output.
import { commands } from "./commands.ts";

declare const printLine: (line: string) => void;

Object.assign(globalThis, { run: commands(printLine, () => undefined) });
