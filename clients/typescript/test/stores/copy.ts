import { copyFileSync, mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";

/** Copies the database of a baseline directory. The copy lasts until the process ends. */
export function copyOf(directory: string) {
  const copy = mkdtempSync(join(tmpdir(), "carillon-store-"));
  process.once("exit", () => rmSync(copy, { recursive: true }));
  copyFileSync(join(directory, "chat.sqlite"), join(copy, "chat.sqlite"));
  return join(copy, "chat.sqlite");
}
