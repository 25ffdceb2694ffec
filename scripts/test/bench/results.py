"""The reports of all runs, in one JSON file, and their medians."""

import copy
import json
import statistics

from parts import CARILLON


class Results:
    def __init__(self, path):
        self.path = path
        # Each has `series`, `system`, `round`, `setup` and `report`.
        self.runs = json.loads(path.read_text()) if path.exists() else []

    def add(self, run):
        self.runs.append(run)
        # An interrupted write must not destroy the earlier runs.
        new = self.path.with_suffix(".new")
        new.write_text(json.dumps(self.runs, indent=1) + "\n")
        new.replace(self.path)

    def of(self, series):
        """The runs of these series."""
        selected = copy.copy(self)
        selected.runs = [run for run in self.runs if any(run["series"] == one.name for one in series)]
        return selected

    def reports(self, series, system=CARILLON):
        return [run["report"] for run in self.runs if (run["series"], run["system"]) == (series, system)]

    def median(self, series, system, read):
        """The median of a value over the rounds that have it, or None."""
        values = [value for report in self.reports(series, system) if (value := read(report)) is not None]
        return statistics.median(values) if values else None

    def at(self, series, system, rate, *path):
        """The median of a value of the step with this rate."""

        def read(report):
            return dig(next((step for step in report["steps"] if step["offered_per_s"] == rate), None), *path)

        return self.median(series, system, read)

    def value(self, series, system, *path):
        return self.median(series, system, lambda report: dig(report, *path))


def dig(value, *path):
    """Follows keys, indexes and functions. Returns None if one of them leads to nothing."""
    for part in path:
        if value is None or value == []:
            return None
        value = part(value) if callable(part) else value[part]
    return value
