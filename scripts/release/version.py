#!/usr/bin/env python3
"""Keeps the version of Cargo.toml in all files that cannot derive it.

    scripts/release/version.py            prints the version
    scripts/release/version.py --check    fails if a file has another one
    scripts/release/version.py 1.2.3      writes this one; `make version` also builds the web bundles
"""

import re
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
VERSION = r"\d+\.\d+\.\d+"
SOURCE = r'\[workspace\.package\]\nversion = "@"'
# Pages with commands that a reader copies. Those about upgrades name other versions on purpose.
PAGES = [
    "README.md",
    "compose.yaml",
    "clients/*README.md",
    "docs",
    ":!docs/internals/decisions",
    ":!docs/reference",
    ":!docs/operate/upgrade.md",
]
# Git pathspecs, and a regular expression in which @ is the version. Each must match at least once.
PLACES = [
    (["Cargo.toml"], SOURCE),
    (["charts/carillon/Chart.yaml"], r'^(?:version: |appVersion: ")@'),
    (
        ["clients/*/package.json", "clients/*/package-lock.json"],
        r'"name": ".carillon/(?:client|backend)",\s+"version": "@"',
    ),
    (["clients/*/pom.xml"], r"<artifactId>carillon(?:-backend)?</artifactId>\s+<version>@<"),
    (["clients/backend/python/pyproject.toml"], r'^version = "@"'),
    (["clients/typescript/src/connection/connection.ts"], r'"carillon-js/@"'),
    # The row of the comparison stays after the first release. The sentence of the status does not.
    (["README.md"], r"(?:^\| Since; version \| \d+; |^Version )@"),
    (PAGES, r"carillon[a-z_-]*[-:_]@"),  # files, images and Maven coordinates
    (PAGES, r"^(?:  version: |VERSION=)@$"),
    (PAGES, r"^chat .* @ +True"),  # the output of kubectl get
]


def compiled(pattern: str) -> re.Pattern:
    return re.compile(pattern.replace("@", f"({VERSION})"), re.MULTILINE)


def places():
    """Yields each file with its text and the matches of one pattern."""
    for pathspecs, pattern in PLACES:
        command = ["git", "grep", "-IlE", r"[0-9]\.[0-9]+\.[0-9]", "--", *pathspecs]
        found = False
        for name in subprocess.run(command, cwd=ROOT, capture_output=True, text=True).stdout.splitlines():
            text = (ROOT / name).read_text()
            if matches := list(compiled(pattern).finditer(text)):
                found = True
                yield name, text, matches
        if not found:
            sys.exit(f"error: {pathspecs[0]} has no version like {pattern}\n  do:  update PLACES in {sys.argv[0]}")


def check(version: str) -> None:
    wrong = [
        f"error: {name}:{text.count(chr(10), 0, match.start(1)) + 1} has {match[1]}, and Cargo.toml has {version}"
        for name, text, matches in places()
        for match in matches
        if match[1] != version
    ]
    if wrong:
        sys.exit("\n".join([*wrong, f"  do:  run make version VERSION={version}"]))


def write(version: str) -> None:
    for name, text, matches in places():
        for match in reversed(matches):
            text = text[: match.start(1)] + version + text[match.end(1) :]
        # Cargo takes a new modification time for a change.
        if any(match[1] != version for match in matches):
            (ROOT / name).write_text(text)


if __name__ == "__main__":
    present = compiled(SOURCE).search((ROOT / "Cargo.toml").read_text())[1]
    match sys.argv[1:]:
        case []:
            print(present)
        case ["--check"]:
            check(present)
        case [new] if re.fullmatch(VERSION, new):
            write(new)
        case _:
            sys.exit(f"error: '{' '.join(sys.argv[1:])}' is no version\n  do:  run make version VERSION=1.2.3")
