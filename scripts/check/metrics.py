#!/usr/bin/env python3
"""Checks that the dashboard shows each metric that an alert uses, and that live processes export the
metrics and labels of both.

usage: scripts/check/metrics.py [METRICS.txt]...    responses to GET /metrics of nodes and of the operator

Without files, only the first check runs.
Labels are checked only for metrics that have a sample. This file lists the labels that Prometheus adds
(namespace, job, pod and others), and the metrics of other programs. Unused metrics are not an error.
"""

import json
import pathlib
import re
import sys

FILES = pathlib.Path(__file__).resolve().parents[2] / "charts/carillon/files"
FROM_SCRAPING = {"namespace", "job", "pod", "instance", "container", "endpoint", "le"}
# Metrics of Prometheus and the kubelets.
FROM_OTHERS = {"up", "ALERTS", "kubelet_volume_stats_available_bytes", "kubelet_volume_stats_capacity_bytes"}
OPERATOR = "carillon_operator_"
# NAME{LABELS} VALUE
SAMPLE = re.compile(r"^([a-zA-Z_:][\w:]*)(?:\{(.*)\})? ")
LABEL = re.compile(r'(\w+)="')
NAME = re.compile(r"\b((?:carillon|kubelet|kube)_\w+|up|ALERTS)\b(?:\{([^}]*)\})?")
MATCHER = re.compile(r'(\w+)\s*(?:=~|!~|!=|=)\s*"')


def exported(paths):
    """The exported metrics and their labels; None for a metric without samples."""
    labels, families = {}, {}
    for path in paths:
        for line in pathlib.Path(path).read_text().splitlines():
            if line.startswith("# TYPE "):
                _, _, name, kind = line.split()
                families[name] = kind
            elif match := SAMPLE.match(line):
                labels.setdefault(match[1], set()).update(LABEL.findall(match[2] or ""))
    for name, kind in families.items():
        suffixes = {"counter": ["_total"], "histogram": ["_sum", "_count", "_bucket"]}.get(kind, [""])
        for suffix in suffixes:
            labels.setdefault(name + suffix, None)
    return labels


def expressions():
    """The expressions of the rules and the panels, each with its place."""
    for line in (FILES / "alerts.yaml").read_text().splitlines():
        # Skip comments and annotations: they are prose.
        if not re.match(r"\s*(#|summary:|description:|runbook_url:|- alert:|- name:)", line):
            yield "alerts.yaml", line
    dashboard = json.loads((FILES / "dashboard.json").read_text())
    for panel in dashboard["panels"]:
        for target in panel.get("targets", []):
            yield f"dashboard.json, {panel['title']}", target["expr"]


def variables():
    """The queries of the dashboard's variables, each with its place."""
    for variable in json.loads((FILES / "dashboard.json").read_text())["templating"]["list"]:
        if isinstance(variable["query"], dict):
            yield f"dashboard.json, {variable['name']}", variable["query"]["query"]


def check_panels():
    """Fails if no panel shows a metric of a rule. Any series of a histogram stands for all of them."""
    in_rules, in_panels = set(), set()
    for where, expression in expressions():
        names = {re.sub(r"_(bucket|count|sum)$", "", name) for name, _ in NAME.findall(expression)}
        (in_rules if where == "alerts.yaml" else in_panels).update(names)
    if missing := sorted(in_rules - in_panels):
        sys.exit(f"error: alerts use {', '.join(missing)}, but no panel does\n  do:  add panels to {FILES}/dashboard.json")


def main():
    check_panels()
    if len(sys.argv) < 2:
        return
    known = exported(sys.argv[1:])
    has_operator = any(name.startswith(OPERATOR) for name in known)
    asked, wrong = set(), []
    for where, expression in [*expressions(), *variables()]:
        for name, selector in NAME.findall(expression):
            if name.startswith(OPERATOR) and not has_operator:
                continue
            asked.add(name)
            if name in FROM_OTHERS:
                continue
            if name not in known:
                wrong.append(f"{where}: no process exports {name}")
                continue
            if known[name] is None:
                continue
            for label in set(MATCHER.findall(selector)) - FROM_SCRAPING - known[name]:
                wrong.append(f"{where}: {name} has no label {label}, only {sorted(known[name])}")
    if not known or len(asked) < 10:
        wrong.append(f"found only {len(known)} exported and {len(asked)} used metrics: this script cannot parse a file")
    for line in sorted(set(wrong)):
        print(f"error: {line}", file=sys.stderr)
    if wrong:
        sys.exit(1)
    print(f"all {len(asked)} metrics of the alerts and the dashboard exist")
    if not has_operator:
        print("skipped: the operator's metrics; pass a file with them to check these, too")


main()
