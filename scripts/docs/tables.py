#!/usr/bin/env python3
"""Finds broken tables in Markdown. GitHub and Zensical report none: they show the rows as text, or drop cells.

    scripts/docs/tables.py            checks all Markdown files of the clone, as `make docs` does
    scripts/docs/tables.py FILE...    checks these files
"""

import re
import subprocess
import sys
from itertools import groupby
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
CODE_BLOCK = re.compile(r"^ *(`{3,})[^`\n]*\n(?s:.*?)^ *\1$", re.MULTILINE)
DELIMITER_ROW = re.compile(r"(\| *:?-+:? *)+\|?")
# GitHub ends a cell at each | without a backslash, also inside of code.
CELL_BORDER = re.compile(r"(?<!\\)\|")
# A line of a rendered page that is a row, but in no table.
ROW_AS_TEXT = re.compile(r"^(?:<p>|<li>)? *\|.*\|", re.MULTILINE)

TABLE = "| a | b |\n|---|---|\n| 1 | 2 |\n"
# Texts, and the lines of their mistakes.
EXAMPLES = [
    (f"Text.\n\n{TABLE}| `x \\| y` | |\n\nText.\n", []),
    ("```\n| code |\n```\n", []),
    ("| a | b |\nText.\n\n|---|---|\n| 1 | 2 |\n", [1, 4]),
    (f"{TABLE}\n| 3 | 4 |\n", [5]),
    (f"{TABLE}| 3 |\n| `x | y` | 4 |\n", [4, 5]),
    (f"Text.\n{TABLE}Text.\n", [2, 5]),
]


def cell_count(row):
    return len(CELL_BORDER.split(re.sub(r"^\||(?<!\\)\|$", "", row)))


def is_text(line):
    """Whether a table would merge with this line, if no empty line is between them."""
    return bool(line) and not line.startswith("<!--")


def mistakes(page):
    """Yields the line number and the description of each mistake in the tables of a page."""
    page = CODE_BLOCK.sub(lambda block: "\n" * block[0].count("\n"), page)
    # The empty lines at both ends give each row two neighbours, and make its index its line number.
    lines = ["", *(line.strip() for line in page.split("\n")), ""]
    for is_row, group in groupby(range(len(lines)), lambda number: lines[number].startswith("|")):
        if not is_row:
            continue
        numbers = list(group)
        first, last = numbers[0], numbers[-1]
        if not DELIMITER_ROW.fullmatch(lines[first + 1]):
            yield first, "this row is in no table: a table begins with a header, and |---| directly below it"
            continue
        if is_text(lines[first - 1]):
            yield first, "the table needs an empty line before it"
        columns = cell_count(lines[first])
        for number in numbers:
            if (cells := cell_count(lines[number])) != columns:
                yield number, f"the header has {columns} cells, but this row has {cells}"
        if is_text(lines[last + 1]):
            yield last + 1, "this text becomes a row: the table needs an empty line after it"


def check_sources(paths=None):
    """Exits if one of these Markdown files has a broken table. The default is all files of the clone."""
    # A check that finds nothing may be broken.
    for page, expected in EXAMPLES:
        if [number for number, _ in mistakes(page)] != expected:
            sys.exit(f"error: {__file__} does not find the mistakes in the lines {expected} of its example\n{page}")
    if not paths:
        command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard", "*.md"]
        paths = [ROOT / name for name in subprocess.check_output(command, cwd=ROOT, text=True).split("\0")]
        paths = [path for path in paths if path.is_file()]
    errors = [f"error: {path}:{number}: {what}" for path in paths for number, what in mistakes(path.read_text())]
    if errors:
        sys.exit("\n".join([*errors, "  do:  correct these tables; inside of a cell, write | as \\|"]))


def check_site(site):
    """Exits if a built page shows a row as text, although its source is a table for GitHub."""
    errors = [
        f"error: {page.relative_to(site)} shows a row of a table as text: {row[0][:80]}"
        for page in sorted(site.rglob("*.html"))
        if (row := ROW_AS_TEXT.search(re.sub(r"(?s)<(pre|script)\b.*?</\1>", "", page.read_text())))
    ]
    if errors:
        sys.exit("\n".join([*errors, "  do:  put an empty line before and after the table, and do not indent it"]))


if __name__ == "__main__":
    check_sources([Path(name) for name in sys.argv[1:]])
