#!/usr/bin/env python3
"""Plots the cost of a send over time from the CSV of the example apply_cost, and prints the SVG.

Usage: send_cost.py NAME=FILE... (at most three)
"""

import csv
import sys
from pathlib import Path

from plots import DASHED, DOTTED, GREY, INDIGO, LEFT, ORANGE, SOLID, WIDTH, image, panel

STYLES = [(INDIGO, SOLID), (GREY, DASHED), (ORANGE, DOTTED)]
PANELS = [
    (LEFT, "bytes compacted", "compacted_bytes"),
    (LEFT + WIDTH // 2, "CPU time of flushes and compactions, µs", "background_us"),
]


def points(path, column):
    return [(int(row["day"]), float(row[column])) for row in csv.DictReader(Path(path).read_text().splitlines())]


def main(arguments):
    if not 0 < len(arguments) <= len(STYLES) or not all("=" in argument for argument in arguments):
        sys.exit(__doc__)
    runs = [(*argument.split("=", 1), STYLES[index]) for index, argument in enumerate(arguments)]
    shapes = []
    for left, title, column in PANELS:
        shapes += panel(left, title, "days", [(*style, points(path, column)) for _, path, style in runs])
    legend = [(name, *style) for name, _, style in runs]
    print(image("Cost of a send on one replica over a year", legend, shapes), end="")


if __name__ == "__main__":
    main(sys.argv[1:])
