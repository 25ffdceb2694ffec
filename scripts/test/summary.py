#!/usr/bin/env python3
"""Prints the summary of `make test`, and fails if a test has failed.

    scripts/test/summary.py DIRECTORY SECONDS

For each suite, DIRECTORY has NAME.status with its exit code, and NAME.xml (JUnit) or NAME.log. Tests and
tests/run-test.sh report in lines that begin with SKIPPED, NOTE, REPEAT, CPU or kept.

If CARILLON_EXPECTED_SKIPS is set, a skip or a note fails the run unless it matches this regular expression.
"""

import collections
import os
import re
import sys
from pathlib import Path
from xml.etree import ElementTree

EXPENSIVE_TESTS_SHOWN = 10
REASON_CHARACTERS_MAX = 600


def lines(label, output):
    return re.findall(rf"^{label}: (.*)", output, re.MULTILINE)


def read_report(report):
    """Yields the name, the result and the output of each test."""
    for case in ElementTree.parse(report).iter("testcase"):
        output = "\n".join(case.findtext(part) or "" for part in ("system-out", "system-err"))
        if (skipped := case.find("skipped")) is not None:
            output += f"\nSKIPPED: {skipped.get('message')}"
        result = "skipped" if lines("SKIPPED", output) else "passed"
        if any(part.tag in ("failure", "error") for part in case):
            result = "failed"
        yield f"{case.get('classname')} {case.get('name')}", result, output


def read_suite(status):
    """Returns the tests of a suite. It counts as one test if it has no report, or fails outside of its tests."""
    report, log = status.with_suffix(".xml"), status.with_suffix(".log")
    tests = list(read_report(report)) if report.exists() else []
    output = log.read_text(errors="replace") if log.exists() else ""
    result = "passed" if int(status.read_text()) == 0 else "failed"
    if result == "failed":
        print(output)
    is_reported = tests and (result == "passed" or any(test[1] == "failed" for test in tests))
    return [*tests, (status.stem, None if is_reported else result, output)]


def print_costs(tests):
    by_layer, by_test = collections.Counter(), collections.Counter()
    for name, _, output in tests:
        for layer, *times in map(str.split, lines("CPU", output)[-1:]):
            by_test[name] = sum(float(time.replace(",", ".")) for time in times)
            by_layer[layer] += by_test[name]
    for title, costs in ("the most expensive tests", by_test), ("each layer", by_layer):
        print(f"\n== CPU time of {title}")
        for name, seconds in costs.most_common(EXPENSIVE_TESTS_SHOWN):
            print(f"{seconds:7.1f} s  {name}")


def main(directory, seconds):
    tests = [test for status in sorted(Path(directory).glob("*.status")) for test in read_suite(status)]
    print_costs(tests)
    print(f"\n== summary after {int(seconds) // 60} min {int(seconds) % 60} s")
    notes = collections.Counter(note for _, _, output in tests for note in lines("NOTE", output))
    omissions = [f"note on {count} tests: {note}" for note, count in notes.items()]
    for name, result, output in tests:
        for directory in re.findall(r"\bkept: (/.*)", output):
            print(f"logs and data of {name}, until you delete them: {directory}")
        if result == "skipped":
            omissions.append(f"skipped: {name}: {lines('SKIPPED', output)[0]}")
        elif result == "failed":
            print(f"FAILED: {name}")
            reasons = re.findall(r"(?:panicked at|^Error:) (.*?)(?=^note:|^----|^CPU:|^simulated |\Z)", output, re.M | re.S)
            for line in reasons[:1] + lines("REPEAT", output):
                print("   ", " ".join(line.split())[:REASON_CHARACTERS_MAX])
    expected = os.environ.get("CARILLON_EXPECTED_SKIPS", "")
    unexpected = [line for line in omissions if not re.search(expected, line)]
    for line in omissions:
        print(f"NOT EXPECTED: {line}" if line in unexpected else line)
    counts = collections.Counter(result for _, result, _ in tests)
    print(", ".join(f"{counts[result]} {result}" for result in ("passed", "failed", "skipped")))
    return bool(counts["failed"] or unexpected)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
