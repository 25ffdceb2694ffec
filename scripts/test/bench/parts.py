"""The parts of the benchmark. A part is a list of series, and each system runs a series once in each round."""

import dataclasses
import functools
import json
import re
import shlex
import statistics
import subprocess
from collections.abc import Callable
from pathlib import Path

import servers
from servers import BenchError

ROOT = Path(__file__).resolve().parents[3]
CARILLON, NATS, BASELINE = "carillon", "nats", "baseline"

# A rate passes if 99 % of the messages arrive within this time, and no send fails.
ARRIVAL_P99_MS_MAX = 100
# Inboxes must keep up, too. Otherwise the cluster cannot sustain the rate.
INBOX_P99_MS_MAX = 500
# The rates that a ladder can try. Each is about 15 % above the one before.
RUNGS = [base << doublings for doublings in range(8) for base in (250, 290, 330, 375, 435)]
# Until a rate fails, a ladder climbs this number of rungs at once.
RUNGS_AT_ONCE = 4
# A ladder ends when the next rung has failed, and this number of rates above the highest passing one.
FAILING_RATES_MIN = 2
# The rates that the tables need. A ladder begins with them, on one cluster.
LATENCY_RATES = [0, 100, 1000, 2000, 3000]
APP_RATES = [0, 100, 1000, 2000]
STANDARD_RATES = [4000]
# Beyond one of these, the load generator distorts a step. It has one thread, and shares the cores.
GENERATOR_CORES_MAX, GENERATOR_LAG_P99_MS_MAX = 0.85, 25
# The rate of the parts that compare conditions, and not rates.
STEADY_RATE = 1000
# The limit of sends needs some seconds to settle, so the first and the last window differ.
OVERLOAD_S, OVERLOAD_WINDOW_S = 18, 6
ENDURANCE_RATE = 2500
# The first one that divides the duration applies, so that the last window is as long as the first.
ENDURANCE_WINDOWS_S = (45, 20)
SIMULATED_NODES = [3, 6, 9, 15, 30]

# Time limits of the load generator beyond its measurements: to connect, and to wait for late messages.
SETUP_LIMIT_S, STEP_LIMIT_S = 180, 60
# Includes a build of the tests.
COUNTS_LIMIT_S = 3600

GROUPS = ["--conversations", "groups", "--members", 10]
QUIET = [*GROUPS, "--transport", "websocket", "--behaviour", "quiet"]
APP = [*GROUPS, "--transport", "websocket", "--behaviour", "app"]


@dataclasses.dataclass
class Series:
    name: str
    systems: tuple
    # Takes a Run, and returns its report.
    measure: Callable
    runs_once: bool = False


@dataclasses.dataclass
class Run:
    """One series of one system in one round."""

    options: object
    results: object
    system: str
    round_number: int
    log: Path

    def cluster(self, **shape):
        if self.system == NATS:
            return servers.nats(self.options)
        directory = self.options.baseline if self.system == BASELINE else self.options.binaries
        return servers.carillon(self.options, directory / "carillon-node", **shape)

    def execute(self, command, limit_s, **options):
        with servers.process(command, self.log, **options) as child:
            try:
                return child.wait(limit_s)
            except subprocess.TimeoutExpired:
                raise BenchError(f"{command[0]} took more than {limit_s} s:\n{servers.tail(self.log)}") from None

    def load(self, cluster, rates, workload, duration_s=None):
        """Runs `carillon bench`, and returns its report."""
        warmup_s, duration_s = self.options.warmup, duration_s or self.options.duration
        report = cluster.directory / "load.json"
        report.unlink(missing_ok=True)
        command = [self.options.binaries / "carillon", "bench", *cluster.options, "--pids", cluster.pids(), *workload]
        command += ["--rate", ",".join(map(str, rates)), "--warmup", f"{warmup_s}s", "--duration", f"{duration_s}s"]
        # All systems get the same sends in a round.
        command += ["--seed", self.round_number, "--out", cluster.directory]
        if "--standard" not in workload:
            command += ["--users", self.options.users]
        self.execute(command, SETUP_LIMIT_S + len(rates) * (warmup_s + duration_s + STEP_LIMIT_S))
        cluster.check_running()
        # A report with failed sends is a result, whatever the exit code.
        if not report.exists():
            raise BenchError(f"{shlex.join(map(str, command))} wrote no report:\n{servers.tail(self.log)}")
        return json.loads(report.read_text())


def arrival(step):
    """The latency until the first copy of a message is on a device that shows its conversation."""
    return step.get("open") or step.get("inbox")


def inbox(step):
    return step.get("inbox")


def passes(step, latency=arrival):
    has_failures = step["rejected_per_s"] or step["errors"] or step["missing"]
    limits = [(latency(step), ARRIVAL_P99_MS_MAX), (inbox(step), INBOX_P99_MS_MAX)]
    return not has_failures and all(of and of["p99_ms"] <= limit for of, limit in limits)


def generator_is_saturated(step):
    lag_ms = (step.get("generator_lag") or {}).get("p99_ms", 0)
    return (step.get("generator_cores") or 0) > GENERATOR_CORES_MAX or lag_ms > GENERATOR_LAG_P99_MS_MAX


def steps(run, rates, workload, **shape):
    with run.cluster(**shape) as cluster:
        return run.load(cluster, rates, workload)


def next_rate(done):
    """The rate to try after these steps, or None if the highest rate is known."""
    passed = max((step["offered_per_s"] for step in done if passes(step)), default=0)
    failed = [step["offered_per_s"] for step in done if step["offered_per_s"] > passed]
    untried = [rate for rate in RUNGS if rate > passed and rate not in failed]
    if not untried:
        return None
    if not failed:
        return untried[:RUNGS_AT_ONCE][-1]
    if between := [rate for rate in untried if rate < min(failed)]:
        return between[len(between) // 2]
    # One stall of the machine must not end the ladder.
    return untried[0] if len(failed) < FAILING_RATES_MIN else None


def ladder(run, rates, workload):
    """Searches the highest rate that passes. Each try gets a new cluster, without the backlog of another."""
    report = steps(run, rates, workload)
    while rate := next_rate(report["steps"]):
        report["steps"] += steps(run, [rate], workload)["steps"]
    report["steps"].sort(key=lambda step: step["offered_per_s"])
    return report


def app(run):
    # The tables need only the highest rate of the older build.
    return ladder(run, [STEADY_RATE] if run.system == BASELINE else APP_RATES, APP)


def overload(run):
    """The highest throughput of the part `latency`, twice as much, and then an ordinary rate."""
    ladders = run.results.reports("latency", run.system)
    if not ladders:
        raise BenchError("the capacity is not known; run the part `latency` first")
    highest = statistics.median(max(step["acked_per_s"] for step in report["steps"]) for report in ladders)
    capacity = round(highest / 100) * 100
    with run.cluster() as cluster:
        report = run.load(cluster, [capacity], QUIET)
        overloaded = run.load(cluster, [2 * capacity], [*QUIET, "--window", f"{OVERLOAD_WINDOW_S}s"], OVERLOAD_S)
        report["steps"] += overloaded["steps"] + run.load(cluster, [STEADY_RATE], QUIET)["steps"]
    return report


def endurance(run):
    with run.cluster() as cluster:
        minutes = run.options.endurance_minutes
        window_s = next(length for length in ENDURANCE_WINDOWS_S if minutes * 60 % length == 0)
        workload = [*QUIET, "--window", f"{window_s}s"]
        return run.load(cluster, [ENDURANCE_RATE], workload, minutes * 60) | {"minutes": minutes}


def counts(run, nodes):
    """Runs a measurement of tests/cluster/counts.rs, with the debug build of this clone."""
    script = '. scripts/environment.sh && run_nextest "$1" --run-ignored only --success-output immediate -E "$2"'
    test = f"binary_id(carillon-tests::cluster) & test(=counts::nodes_{nodes})"
    command = ["bash", "-c", script, "bash", run.log.with_suffix(".xml"), test]
    run.execute(command, COUNTS_LIMIT_S, environment=None, cwd=ROOT)
    lines = re.findall(r"counts: (\{.*\})", run.log.read_text(errors="replace"))
    if len(lines) != 2:
        raise BenchError(f"the test printed no counts for its two rates; see {run.log}:\n{servers.tail(run.log)}")
    return {"steps": [json.loads(line) for line in lines]}


def transport(name, tls):
    workload = [*GROUPS, "--transport", name, "--behaviour", "quiet"]
    measure = functools.partial(steps, rates=[0, STEADY_RATE], workload=workload, tls=tls)
    return Series(f"{name}-tls", (CARILLON,), measure) if tls else Series(name, (CARILLON, BASELINE), measure)


def series(name, systems, measure, **arguments):
    return Series(name, systems, functools.partial(measure, **arguments))


PARTS = {
    "latency": [series("latency", (CARILLON, NATS, BASELINE), ladder, rates=LATENCY_RATES, workload=QUIET)],
    "app": [Series("app", (CARILLON, BASELINE), app)],
    "standard": [series("standard", (CARILLON, BASELINE), ladder, rates=STANDARD_RATES, workload=["--standard"])],
    "default": [series("default", (CARILLON, BASELINE), steps, rates=[100, STEADY_RATE], workload=[])],
    "transports": [transport(name, tls) for name in ("websocket", "grpc") for tls in (False, True)],
    "nodes": [
        series(f"nodes-{size}", (CARILLON, BASELINE), steps, rates=[100, STEADY_RATE], workload=QUIET, size=size)
        for size in (3, 9)
    ],
    "reconnect": [series("reconnect", (CARILLON, NATS), steps, rates=[100], workload=[*QUIET, "--reconnect-all"])],
    "overload": [Series("overload", (CARILLON,), overload)],
    "counts": [
        Series(f"counts-{nodes}", (CARILLON,), functools.partial(counts, nodes=nodes), runs_once=True)
        for nodes in SIMULATED_NODES
    ],
    "endurance": [Series("endurance", (CARILLON,), endurance, runs_once=True)],
}
