#!/usr/bin/env python3
"""Prints the licences of all code of others in the programs, or in the native library of the SDKs.

    scripts/release/licences.py programs|library >THIRD-PARTY-LICENSES.txt

It copies the files of each crate, also those of the C and C++ code below it, which the crate's
`license` field leaves out. It fails if it finds no text for a crate.
"""

import json
import re
import subprocess
import sys
from collections import defaultdict
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
PACKAGES = {
    # As in scripts/build/release.sh.
    "programs": ["node", "cli", "import-export", "bench", "kubectl", "operator"],
    "library": ["ffi"],
}
LICENCE_FILE = re.compile(r"(?i)((un)?licen[cs]e|copying|copyright|notice)(?!.*\.rs$)")
NOT_COMPILED = {"contrib", "examples", "programs", "tests"}
# These offer a choice of licences, and Carillon takes the one that is not the GPL.
GPL_IS_OPTIONAL = {"librocksdb-sys", "zstd-sys"}
GPL = re.compile(r"\s*GNU (AFFERO |LESSER )?GENERAL PUBLIC LICENSE")
# More files of a crate. With a phrase, the licence is the file's first comment that has it.
MORE = {
    "carillon-console": ("src/generated/console.js", "contains the following packages"),
    "carillon-gateway": ("src/web/generated/licences.txt", None),
    "librocksdb-sys": ("rocksdb/util/xxhash.h", "BSD 2-Clause"),
    "libsqlite3-sys": ("sqlite3/sqlite3.h", "disclaims copyright"),
}
# For crates without a file. These licences name no owner, so their standard text suffices.
STANDARD = {
    "Apache-2.0": (ROOT / "LICENSE").read_text(),
    "MPL-2.0": "This code is subject to the Mozilla Public License 2.0: https://mozilla.org/MPL/2.0/",
}


def cargo(*arguments: str) -> str:
    command = ["cargo", *arguments, "--locked", "--all-features", "--quiet"]
    return subprocess.run(command, cwd=ROOT, check=True, stdout=subprocess.PIPE, text=True).stdout


def fail(crate: dict, what: str):
    sys.exit(f"error: the crate {crate['name']} {what}\n  do:  read its licence, and update {sys.argv[0]}")


def files_of(crate: dict):
    """Yields the path and the text of each licence that a crate has."""
    directory = Path(crate["manifest_path"]).parent
    for file in sorted(directory.rglob("*")) if crate["source"] else []:
        path = file.relative_to(directory)
        if LICENCE_FILE.match(file.name) and file.is_file() and not NOT_COMPILED & set(path.parts):
            text = file.read_text(errors="replace")
            if not GPL.match(text):
                yield str(path), text
            elif crate["name"] not in GPL_IS_OPTIONAL:
                fail(crate, f"has the GPL in {path}")
    if crate["name"] in MORE:
        path, phrase = MORE[crate["name"]]
        text = (directory / path).read_text()
        if phrase:
            comments = (match[1] for match in re.finditer(r"(?s)/\*(.*?)\*/", text) if phrase in match[1])
            text = next(comments, None) or fail(crate, f"has no comment with '{phrase}' in {path}")
        yield path, text


def own_licence(crate: dict, crates: list[dict]) -> list[tuple[str, str]]:
    """Returns the licence of a crate whose archive lacks it."""
    for name, text in STANDARD.items():
        if name in re.split(r" OR | ?/ ?", crate["license"]):
            return [(name, text)]
    # Many projects pack the file only with their main crate.
    for other in crates:
        if crate["repository"] and all(other[key] == crate[key] for key in ("repository", "license")):
            if found := [file for file in files_of(other) if "/" not in file[0]]:
                return found
    fail(crate, "has no licence file")


def main(packages: list[str]) -> None:
    selection = [f"--package=carillon-{package}" for package in packages]
    tree = cargo("tree", "--edges=normal,no-proc-macro", "--prefix=none", *selection)
    linked = set(re.findall(r"(?m)^(\S+) v(\S+)", tree))
    host = subprocess.check_output(["rustc", "--print=host-tuple"], cwd=ROOT, text=True).strip()
    known = json.loads(cargo("metadata", "--format-version=1", "--filter-platform", host))["packages"]
    crates = [crate for crate in known if (crate["name"], crate["version"]) in linked]

    users = defaultdict(list, {STANDARD["Apache-2.0"].strip("\n"): ["The standard library of Rust"]})
    for crate in crates:
        files = list(files_of(crate))
        if crate["source"] and all("/" in path for path, _ in files):
            files += own_licence(crate, crates)
        for path, text in files:
            users[text.strip("\n")].append(f"{crate['name']} {crate['version']}: {path}")
    print("Carillon contains the following code of others. Each list is followed by its licence.")
    print("The source of each crate is at https://crates.io/crates/NAME/VERSION.")
    for text, names in users.items():
        print("", "=" * 80, *names, "-" * 80, text, sep="\n")


if __name__ == "__main__":
    if len(sys.argv) != 2 or sys.argv[1] not in PACKAGES:
        sys.exit(f"usage: {sys.argv[0]} programs|library")
    main(PACKAGES[sys.argv[1]])
