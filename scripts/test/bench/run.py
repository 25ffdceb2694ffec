#!/usr/bin/env python3
"""Measures Carillon beside NATS JetStream, and writes the tables and plots of the results.

`make bench` builds the programs, and runs all parts. docs/internals/performance.md describes the method.
The results of each run are saved at once. A selected part replaces its earlier results, unless --resume is given.
Variables that begin with CARILLON_NODE__ change the settings of the nodes.

The part large-store limits the memory of its node, which needs systemd-run with cgroups v2, or root with cgroups v1.
Its store stays in the directory large-store beside the results, and the next fill continues it. Delete it after a
change of the stored formats, or after some days: each copy first runs the timers that have become due.
"""

import argparse
import fcntl
import hashlib
import os
import platform
import resource
import shutil
import signal
import sys
import time
import traceback
from pathlib import Path

import crowd
import crowd_figures
import figures
import large_figures
import large_store
import pages
import plots
import servers
from parts import BASELINE, CARILLON, NATS, PARTS, Run
from results import Results

CACHE = Path(os.environ.get("CARILLON_CACHE", Path.home() / ".cache/carillon"))
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", CACHE / "target"))
CROWD, LARGE = "crowd", "large-store"
OTHER_SERIES = [series for part in PARTS.values() for series in part]
PLOTS = {"latency.svg": plots.latency, "endurance.svg": plots.endurance}


def names_of(known):
    def parse(text):
        if unknown := [name for name in text.split(",") if name not in known]:
            raise argparse.ArgumentTypeError(f"{unknown[0]} is not one of {','.join(known)}")
        return text.split(",")

    return parse


def positive(text):
    if int(text) < 1:
        raise argparse.ArgumentTypeError("must be at least 1")
    return int(text)


def parse_options():
    def path(text):
        return Path(text).resolve()

    systems, parts = [CARILLON, NATS, BASELINE], [*PARTS, CROWD, LARGE]
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("--parts", type=names_of(parts), default=parts, help=f"some of {','.join(parts)}")
    add("--skip", type=names_of(parts), default=[], metavar="PARTS", help="leave out these parts")
    add("--systems", type=names_of(systems), default=systems, help=f"some of {','.join(systems)}")
    add("--rounds", type=positive, default=3, help="runs of each system (%(default)s)")
    add("--warmup", type=positive, default=2, metavar="SECONDS", help="load before each measurement (%(default)s)")
    add("--duration", type=positive, default=6, metavar="SECONDS", help="each measurement (%(default)s)")
    add("--endurance-minutes", type=positive, default=30, metavar="N", help="each long load (%(default)s)")
    add("--users", type=positive, default=4000, help="online users, each with one device (%(default)s)")
    add("--binaries", type=path, default=TARGET / "release", metavar="DIR", help="carillon, its -bench and its -node")
    add("--baseline", type=path, metavar="DIR", help="also measure the older carillon-node in this directory")
    add("--nats-server", type=path, default=CACHE / "bin/nats-server", metavar="FILE", help="the program of NATS")
    add("--port-base", type=positive, default=8400, metavar="PORT", help="the servers use the next 410 ports")
    add("--out", type=path, default=TARGET / "bench", metavar="DIR", help="results, logs and data (%(default)s)")
    add("--resume", action="store_true", help="keep the finished runs of the same programs and options")
    add("--render", action="store_true", help="measure nothing; write the tables and plots again")
    add("--publish", action="store_true", help="also write the figures into the README and docs/")
    add = parser.add_argument_group(f"the part {CROWD}").add_argument
    add("--crowd-devices", type=positive, default=36_000, metavar="N", help="one for each user (%(default)s)")
    add("--crowd-watches", type=positive, default=crowd.WATCHES, metavar="N", help="of each device (%(default)s)")
    add("--crowd-grpc", action="store_true", help="use gRPC streams, which need fewer open files than WebSockets")
    cases = crowd.CASES
    add("--crowd-cases", type=names_of(cases), default=cases, metavar="NAMES", help=f"some of {','.join(cases)}")
    add("--crowd-limit", type=positive, metavar="SECONDS", help="each wait (60, and 1 for each 200 devices)")
    add = parser.add_argument_group(f"the part {LARGE}").add_argument
    for option, names in (("--large-steps", large_store.STEPS), ("--large-sizes", large_store.SIZES)):
        add(option, type=names_of(names), default=names, metavar="NAMES", help=f"some of {','.join(names)}")
    add("--large-users", type=positive, default=1_000_000, metavar="N", help="each sends 20 messages (%(default)s)")
    add("--large-memory", type=positive, default=512, metavar="MIB", help="with the page cache (%(default)s)")
    add("--large-ample-memory", type=positive, default=8192, metavar="MIB", help="of the long load (%(default)s)")
    add("--fill-minutes", type=positive, default=60, metavar="N", help="then the fill only compacts (%(default)s)")
    options = parser.parse_args()
    options.parts = [name for name in options.parts if name not in options.skip]
    return options


def planned_runs(options):
    """The systems alternate, so that a slow minute of the machine does not hit one of them only."""
    systems = [system for system in options.systems if system != BASELINE or options.baseline]
    parts = PARTS | {
        CROWD: crowd.series(options.crowd_devices),
        LARGE: large_store.series(options.large_sizes, options.large_steps),
    }
    return [
        (series, system, round_number)
        for name, part in parts.items()
        if name in options.parts
        for round_number in range(1, options.rounds + 1)
        for series in part
        for system in series.systems
        if system in systems and not (series.runs_once and round_number > 1)
    ]


def require(program, advice):
    if not shutil.which(program):
        sys.exit(f"error: cannot find the program {program}\n  do:  {advice}")
    return program


def setup_of(system, options):
    """Everything that must be equal in the runs of one median."""
    if system == NATS:
        program = require(options.nats_server, "run scripts/build/install-tools.sh bench, or set --nats-server")
        build = servers.output_of(program, "--version").split()[-1]
    else:
        directory = options.baseline if system == BASELINE else options.binaries
        program = require(directory / "carillon-node", "run make bench, or correct --binaries and --baseline")
        build = hashlib.sha256(program.read_bytes()).hexdigest()[:12]
    memory_gib = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30
    return {
        "build": build,
        "machine": f"{len(os.sched_getaffinity(0))} cores ({platform.machine()}) and {memory_gib:.0f} GiB",
        "settings": servers.NODE_SETTINGS,
        "users": options.users,
        "warmup_s": options.warmup,
        "duration_s": options.duration,
    }


def measure(options, results):
    """Runs the selected parts. Returns the names of the runs that failed."""
    planned = planned_runs(options)
    require(options.binaries / "carillon", "run make bench, or set --binaries")
    if any(series.name.endswith("-tls") for series, _, _ in planned):
        require("openssl", "install it, or add --skip transports")
    if any(series.name.endswith("-fill") for series, _, _ in planned):
        require(options.binaries / "examples/fill", "run make bench, or set --binaries")
    setups = {system: setup_of(system, options) for system in {system for _, system, _ in planned}}
    selected = {(series.name, system) for series, system, _ in planned}
    results.runs = [
        run
        for run in results.runs
        if (run["series"], run["system"]) not in selected or (options.resume and run["setup"] == setups[run["system"]])
    ]
    finished = {(run["series"], run["system"], run["round"]) for run in results.runs}
    planned = [run for run in planned if (run[0].name, *run[1:]) not in finished]
    failed = []
    for index, (series, system, round_number) in enumerate(planned, 1):
        name = f"{series.name}-{system}-{round_number}"
        log, began = options.out / f"logs/{name}.log", time.monotonic()
        print(f"[{index}/{len(planned)}] {time.strftime('%X')} {series.name}, {system}, round {round_number}: {log}")
        log.unlink(missing_ok=True)
        try:
            report = series.measure(Run(options, results, system, round_number, log))
        except Exception as error:
            if not isinstance(error, servers.BenchError):
                traceback.print_exc()
            print(f"error: {name} failed: {error}")
            failed.append(name)
            continue
        run = {"series": series.name, "system": system, "round": round_number}
        results.add(run | {"setup": setups[system], "report": report})
        progress = figures.progress if series in OTHER_SERIES else large_figures.progress
        if crowd_figures.is_crowd(run):
            progress = crowd_figures.verdicts
        print(f"{progress(report)}\n    took {time.monotonic() - began:.0f} s")
        if crowd_figures.is_crowd(run) and system == CARILLON and not crowd_figures.has_passed(report):
            failed.append(name)
    return failed


def render(options, results):
    tables = [figures.goals, figures.measured, figures.counts, figures.setup]
    report = "".join(f"## {table.__name__}\n\n{table(results)}\n\n" for table in tables)
    (options.out / "report.md").write_text(report)
    for name, plot in PLOTS.items():
        if svg := plot(results):
            (options.out / name).write_text(svg)
    print(f"\n{figures.measured(results)}\n\n{figures.goals(results)}\n\nresults: {options.out}/report.md")


def render_large(options, results):
    report = large_figures.large_store(results)
    (options.out / "large-store.md").write_text(report + "\n")
    print(f"\n{report}\n\nresults: {options.out}/large-store.md")


def render_crowds(options, results):
    for run in filter(crowd_figures.is_crowd, results.runs):
        path = options.out / f"{run['series']}-{run['system']}"
        path.with_suffix(".md").write_text(crowd_figures.verdicts(run["report"]) + "\n")
        if "restart" in run["report"]["cases"]:
            path.with_suffix(".svg").write_text(crowd_figures.plot(run["report"]))
        print(f"results: {path}.md")


def main():
    options = parse_options()
    sys.stdout.reconfigure(line_buffering=True)
    # The servers are in sessions of their own, and end only when the stack unwinds.
    for stop in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(stop, lambda *_: sys.exit("cancelled; --resume continues"))
    # Each device needs a descriptor in the load generator, and one in a server.
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    (options.out / "logs").mkdir(parents=True, exist_ok=True)
    with (options.out / "lock").open("w") as lock:
        try:
            if not options.render:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            sys.exit(f"error: another benchmark runs in {options.out}\n  do:  wait for it, or stop it")
        results = Results(options.out / "results.json")
        failed = [] if options.render else measure(options, results)
    large, others = results.of(large_store.series()), results.of(OTHER_SERIES)
    if others.runs:
        render(options, others)
    if large.runs:
        render_large(options, large)
    render_crowds(options, results)
    if failed:
        sys.exit(f"error: these runs failed: {', '.join(failed)}\n  do:  see their logs, and run again with --resume")
    if not results.runs:
        sys.exit(f"error: {results.path} has no results\n  do:  run make bench")
    if options.publish:
        # Readers of the pages do not have the older build.
        results.runs = [run for run in results.runs if run["system"] != BASELINE]
        try:
            pages.publish(results)
        except servers.BenchError as error:
            sys.exit(f"error: {error}")


if __name__ == "__main__":
    main()
