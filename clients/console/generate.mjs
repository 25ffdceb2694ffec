// Writes src/contract: the types of the calls of Admin, Backend and Moderation, from the .proto files.
import { execFileSync } from "node:child_process";
import { mkdirSync, writeFileSync } from "node:fs";
import { contract } from "../typescript/scripts/generate.mjs";

const run = (...command) =>
  execFileSync(command[0], command.slice(1), { encoding: "utf8", maxBuffer: 1 << 26 }).trim();
/** `Backend.BanUser` for `/carillon.v1.Backend/BanUser`. */
const nameOf = path => JSON.stringify(path.split(".").at(-1).replace("/", "."));

process.chdir(import.meta.dirname);
const python = `${run("../../tests/compatibility/venv.sh")}/bin/python`;
mkdirSync("src/contract", { recursive: true });
for (const [file, name] of Object.entries({ admin: "carillon.admin.v1", v1: "carillon.v1" })) {
  const types = JSON.parse(run(python, "-B", "../../node/proto/openapi/generate.py", "--types", name));
  writeFileSync(`src/contract/${file}.ts`, contract(types, nameOf));
}
run("node", "../typescript/scripts/generate.mjs");
