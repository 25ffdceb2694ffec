#!/usr/bin/env python3
"""Builds the table of measured failures in docs/kubernetes/failures.md from a run of all tests on Kubernetes.

Usage: failure-table.py MEASUREMENTS. Prints the table, and fails if a test of a row has not run.
With CARILLON_WRITE_DOCS=1 it also writes the table to the page.
"""

import json
import os
import pathlib
import sys

PAGE = pathlib.Path(__file__).resolve().parents[2] / "docs/kubernetes/failures.md"
BEGIN, END = "<!-- begin: measured failures -->\n", "<!-- end: measured failures -->\n"
# The name of a test, and what fails in it.
ROWS = {
    "a killed Pod and a killed kubelet": "a Pod is killed, and then a kubelet",
    "a permanently lost Kubernetes node": "a Kubernetes node is off until its member is replaced, and then returns",
    "a zone is closed": "a zone evicts its Pods, and later opens again",
    "the API server is away": "the API server and a Kubernetes node are down for 60 s",
    "a deleted volume": "the volumes of two members are deleted, one after the other",
    "pruned claims": "all claims are deleted five times, every 6 s",
    "a small memory limit": "400 sends/s of 2 KiB under a limit of 512 MiB, and then a container is killed",
    "full disks": "disks fill up",
    "two concurrent node drains": "two Kubernetes nodes are drained at once",
    "specs that nodes reject": "invalid specs, and then a valid one",
    "an upgrade": "an upgrade is paused, resumed and rolled back",
    "a move to another storage class": "a misspelt storage class, and then a move to another one",
}
# The reason of an event, and what the operator has done. In the order of the table.
ACTIONS = {
    "DrainStarted": "drains members",
    "PodDeleted": "deletes Pods",
    "PodCreated": "creates Pods",
    "MemberAdded": "adds members",
    "MemberMarkedLost": "marks members as lost",
    "DecommissionStarted": "moves replicas",
    "VolumeDeleted": "deletes old volumes",
    "VolumeExpanding": "expands volumes",
}


def main() -> None:
    lines = pathlib.Path(sys.argv[1]).read_text().splitlines()
    measured = {one["test"]: one for one in map(json.loads, lines)}
    if missing := sorted(ROWS.keys() - measured.keys()):
        sys.exit(f"error: these tests have measured nothing: {missing}; run all tests, or correct ROWS")
    table = "| what fails | what clients notice | what the operator does | test, s |\n|---|---|---|---|\n"
    for test, failure in ROWS.items():
        one = measured[test]
        notice = f"{one['repeated']} of {one['sends']:,} sends repeated; the slowest took {one['longest_s']:.1f} s"
        actions = ", ".join(text for reason, text in ACTIONS.items() if reason in one["events"])
        table += f"| {failure} | {notice} | {actions or 'waits'} | {one['took_s']} |\n"
    print(table, end="")
    if os.environ.get("CARILLON_WRITE_DOCS"):
        page = PAGE.read_text()
        PAGE.write_text(page[: page.index(BEGIN) + len(BEGIN)] + table + page[page.index(END) :])


if __name__ == "__main__":
    main()
