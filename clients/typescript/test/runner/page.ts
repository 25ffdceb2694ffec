// The page of the runners in browsers. `printLine` writes to the runner's output.
import { commands } from "./commands.ts";

declare const printLine: (line: string) => void;

Object.assign(globalThis, { run: commands(printLine, () => undefined) });
