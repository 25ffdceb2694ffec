"""The tables and the plot of the part `crowd`."""

import plots
from figures import number, table
from parts import CARILLON
from plots import DASHED, DOTTED, GREY, INDIGO, LEFT, ORANGE, SOLID, WIDTH

CASE_NAMES = {
    "restart": "rolling restart",
    "kill": "one node is killed",
    "pause": "one node is paused",
    "outage": "all nodes were down",
}


def is_crowd(run):
    return run["series"].startswith("crowd-")


def verdicts(report):
    """The idle crowd, and each condition of each case."""
    idle, streams = report["idle"], "gRPC streams" if report["grpc"] else "WebSockets"
    text = (
        f"{number(report['devices'])} {streams} with {report['watches']} watches each connected in "
        f"{number(idle['connect_s'])} s. The nodes then used {number(idle['cores'])} cores "
        f"and {number(idle['memory_mib'])} MiB."
    )
    if restart := report["cases"].get("restart"):
        text += f" The rolling restart took {number(restart['duration_s'])} s."
    rows = [
        [CASE_NAMES[name], cell["title"], number(cell["value"]), number(cell["bound"]), result(cell)]
        for name, case in report["cases"].items()
        for cell in case["checks"]
    ]
    return f"{text}\n\n{table(['case', 'figure', 'measured', 'at most', 'result'], rows)}"


def result(cell):
    return "pass" if cell["holds"] else "FAIL"


def has_passed(report):
    return all(cell["holds"] for case in report["cases"].values() for cell in case["checks"])


def own_runs(results):
    """The runs of the build that ran last, from the smallest crowd to the largest."""
    runs = [run for run in results.runs if is_crowd(run) and run["system"] == CARILLON]
    runs = [run for run in runs if run["setup"] == runs[-1]["setup"]]
    return sorted(runs, key=lambda run: run["report"]["devices"])


def largest(results):
    """The report of the largest crowd that has passed the rolling restart, or None."""
    reports = [run["report"] for run in own_runs(results) if "restart" in run["report"]["cases"]]
    passed = [of for of in reports if all(cell["holds"] for cell in of["cases"]["restart"]["checks"])]
    return passed[-1] if passed else None


def plot(report):
    curve = report["cases"]["restart"]["curve"]
    styles = [(INDIGO, SOLID), (ORANGE, DASHED), (GREY, DOTTED)]
    nodes = [
        (*style, [(second["time_s"], second["connected"][index]) for second in curve])
        for index, style in enumerate(styles)
    ]
    acks = [(second["time_s"], second["ack"]["p99_ms"]) for second in curve if second["ack"]["count"]]
    shapes = plots.panel(LEFT, "connected devices", "seconds", nodes, marks=False)
    if acks:
        line = [(INDIGO, SOLID, acks)]
        shapes += plots.panel(LEFT + WIDTH // 2, "ack p99 of all nodes, ms", "seconds", line, True, marks=False)
    legend = [(f"node {index}", *style) for index, style in enumerate(styles, 1)]
    return plots.image(f"A rolling restart with {report['devices']:,} devices", legend, shapes)
