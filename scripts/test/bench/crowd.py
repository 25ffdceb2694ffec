"""The part `crowd`: three nodes restart, fail and return under `carillon bench crowd`. All cases share one load."""

import contextlib
import itertools
import json
import math
import operator
import os
import queue
import shutil
import signal
import subprocess
import threading
import time
from collections import Counter
from pathlib import Path

import servers
from parts import BASELINE, CARILLON, Series
from servers import BenchError

CASES = ["restart", "kill", "pause", "outage"]
WATCHES, SENDS_PER_S, IMPATIENT_SHARE = 20, 50, 0.5
ACK_P99_MS_MAX, MEMORY_FACTOR_MAX, RETURN_FACTOR_MAX, ATTEMPTS_MAX = 1000, 1.5, 2, 3
# An election, and the retries of the sends that it has interrupted.
ELECTION_ACK_MS_MAX = 5000

# A phase ends when all devices have been connected and caught up for this time, apart from a few redirected ones.
CALM_S, REDIRECTED_SHARE_MAX, REDIRECTED_MIN = 3, 0.002, 5
# The longest pause of a device between two rounds of attempts.
BACKOFF_MAX_S = 5
# The time limit of each wait grows with the crowd. A stopping node moves at least this many devices a second.
WAIT_LIMIT_S, DEVICES_PER_S_MIN = 60, 200
# A case has at most this number of waits, and the first connect may take as long as several.
WAITS_MAX, CONNECT_WAITS = 10, 3
# The nodes are balanced when each has this part of an equal share of the devices. That can take minutes, so a
# case waits only for this time, and for that of the redirects.
BALANCED_SHARE_MIN, BALANCE_LIMIT_S, REDIRECTS_PER_S = 0.7, 20, 1000
SECONDS_PER_LINE = 5


def total(second, name):
    return sum(node[name] for node in second["nodes"])


def online(second):
    """A device that a node has just sent away stays online for its user."""
    return total(second, "connected") + second["moving"]


def usage(pid):
    """The CPU seconds and the resident MiB of a process, or zeros after its end."""
    try:
        fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    except OSError:
        return 0, 0
    cpu_s = (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")
    return cpu_s, int(fields[21]) * os.sysconf("SC_PAGE_SIZE") / 2**20


def processes_of_group(group):
    pids = []
    for path in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            if os.getpgid(int(path.name)) == group:
                pids.append(int(path.name))
    return pids


def p99(values):
    return sorted(values)[math.ceil(len(values) * 0.99) - 1] if values else None


def acks_ms(sends):
    return [send["ack_us"] / 1000 for send in sends if send["ack_us"] is not None]


def failures(sends):
    return len(sends) - len(acks_ms(sends))


def check(title, value, bound):
    """A cell of the table. A value of None was not reached."""
    return {"title": title, "value": value, "bound": bound, "holds": value is not None and value <= bound}


class Load:
    """A running `carillon bench crowd`, and its seconds with the usage of the nodes."""

    def __init__(self, stack, run, cluster):
        options = run.options
        self.cluster, self.log, self.devices = cluster, run.log, options.crowd_devices
        self.limit_s = options.crowd_limit or WAIT_LIMIT_S + self.devices // DEVICES_PER_S_MIN
        self.seconds, self.unread = [], queue.Queue()
        # Whether the crowd has recovered from the last case.
        self.is_settled = True

        duration_s = self.limit_s * WAITS_MAX * (len(options.crowd_cases) + 1)
        command = [options.binaries / "carillon", "-o", "json", *cluster.options, "bench", "crowd"]
        command += ["--devices", self.devices, "--watches", options.crowd_watches, "--rate", SENDS_PER_S]
        command += ["--duration", f"{duration_s}s", "--impatient-share", IMPATIENT_SHARE, "--impatient-after-signal"]
        command += ["--grpc"] if options.crowd_grpc else []
        self.process = stack.enter_context(servers.process(command, run.log, stdout=subprocess.PIPE))
        threading.Thread(target=self.read, daemon=True).start()

    def read(self):
        """Samples the usage when each line arrives, also while the main thread waits for a node."""
        load_pids, cpu_s, time_ms = [], {}, 0

        def cores(pids, elapsed_s):
            now = {pid: usage(pid)[0] for pid in pids}
            used_s = sum(max(0, now[pid] - cpu_s.get(pid, now[pid])) for pid in pids)
            cpu_s.update(now)
            return used_s / elapsed_s

        with self.log.with_suffix(".jsonl").open("w", buffering=1) as file:
            for line in self.process.stdout:
                second = json.loads(line)
                elapsed_s, time_ms = max(1, second["time_ms"] - time_ms) / 1000, second["time_ms"]
                load_pids = load_pids or processes_of_group(self.process.pid)
                node_pids = [server.pid for server in self.cluster.servers.values()]
                second["memory_mib"] = [usage(pid)[1] for pid in node_pids]
                second["cores"], second["load_cores"] = cores(node_pids, elapsed_s), cores(load_pids, elapsed_s)
                print(json.dumps(second), file=file)
                self.unread.put(second)
        self.unread.put(None)

    def next(self):
        try:
            second = self.unread.get(timeout=self.limit_s)
        except queue.Empty:
            second = None
        if second is None:
            raise BenchError(f"the load reports nothing:\n{servers.tail(self.log)}")
        self.seconds.append(second)
        if len(self.seconds) % SECONDS_PER_LINE == 0:
            print(progress_line(self.seconds[-SECONDS_PER_LINE:]))
        return second

    def wait(self, is_done, limit_s=None):
        """Returns the first new second for which `is_done` holds, or None after the time limit."""
        began_ms = now_ms()
        while (second := self.next())["time_ms"] < began_ms + (limit_s or self.limit_s) * 1000:
            if second["time_ms"] > began_ms and is_done(second):
                return second
        return None

    def has_all(self, second):
        return online(second) == self.devices

    def wait_for_balance(self):
        least = BALANCED_SHARE_MIN * self.devices / self.cluster.size
        limit_s = BALANCE_LIMIT_S + self.devices / REDIRECTS_PER_S
        self.wait(lambda second: all(node["connected"] >= least for node in second["nodes"]), limit_s)

    def settle(self):
        """Waits until no device connects or catches up, and returns whether that happened."""

        def is_calm(second):
            busy = max(second["catching_up"], second["attempts"], second["moving"])
            return self.has_all(second) and busy <= max(REDIRECTED_MIN, REDIRECTED_SHARE_MAX * self.devices)

        began = len(self.seconds)
        return bool(self.wait(lambda _: sum(map(is_calm, self.seconds[began:][-CALM_S:])) == CALM_S))

    def recover(self):
        """Lets the nodes balance their devices after a case. Returns whether the next case can run."""
        if not self.is_settled:
            return False
        self.wait_for_balance()
        return self.settle()

    def finish(self, began_ms, lost_node=None):
        """Waits for the end of a case. Returns its seconds, and the sends that began in it."""
        self.is_settled = self.settle()
        ended_ms = self.seconds[-1]["time_ms"]
        # Unanswered sends count only when they fail.
        self.wait(lambda second: not second["oldest_send_ms"] or second["oldest_send_ms"] > ended_ms)

        seconds = [second for second in self.seconds if second["time_ms"] > began_ms]
        sends = [send for second in seconds for send in second["sends"] if began_ms <= send["began_ms"] <= ended_ms]
        return seconds, [send for send in sends if send["node"] != lost_node]

    def start_nodes(self, numbers):
        for number in numbers:
            self.cluster.start_again(number)

    def wait_until_ready(self, numbers):
        self.cluster.wait_until(lambda: [self.cluster.get(number, "/readyz") for number in numbers], self.limit_s)


def now_ms():
    return time.time() * 1000


def progress_line(seconds):
    last, sends = seconds[-1], [send for second in seconds for send in second["sends"]]
    errors = sum((Counter(second["errors"]) for second in seconds), Counter())
    counts = [f"{sum(second[name] for second in seconds)} {name}" for name in ("attempts", "rejected", "seen_offline")]
    cores, load_cores = (sum(second[name] for second in seconds) / len(seconds) for name in ("cores", "load_cores"))
    return (
        f"    {last['elapsed_s']:4.0f} s: {[node['connected'] for node in last['nodes']]} connected, "
        f"{last['catching_up']} catching up, {', '.join(counts)}, {sum(total(one, 'lost') for one in seconds)} lost, "
        f"{failures(sends)} of {len(sends)} sends failed, ack p99 {p99(acks_ms(sends)) or 0:.0f} ms, "
        f"{sum(last['memory_mib']):.0f} MiB, {cores:.2f} cores, load {load_cores:.2f}"
        + "".join(f"\n            {count} × {why}" for why, count in errors.most_common(3))
    )


def restart(load, idle):
    """Stops each node with SIGTERM. It starts again and is ready before the next one stops."""
    began_ms, absences = now_ms(), []
    for number, server in zip(load.cluster.numbers, list(load.cluster.servers.values())):
        print(f"    SIGTERM to node {number}")
        stopped_ms = now_ms()
        server.terminate()
        if not load.wait(lambda _: server.poll() is not None):
            raise BenchError(f"node {number} has not stopped after {load.limit_s} s")
        load.start_nodes([number])
        load.wait_until_ready([number])
        absences.append((stopped_ms, now_ms()))
    load.wait(load.has_all)
    back_ms = now_ms()

    # The redirects that fill the last node belong to the restart. But the calm time before them must not lower the p99.
    load.wait_for_balance()
    seconds, sends = load.finish(began_ms)
    during = [send for send in sends if send["began_ms"] <= back_ms]
    ack_p99_ms = max(filter(None, [p99(acks_ms(during)), p99(acks_ms(sends))]), default=None)

    lost = sum(
        second["nodes"][index]["lost"]
        for second in seconds
        for index, (stopped_ms, ready_ms) in enumerate(absences)
        if not stopped_ms < second["time_ms"] <= ready_ms
    )
    memory_mib = max(sum(second["memory_mib"]) for second in seconds)
    checks = [
        check("failed sends", failures(sends), 0),
        check("ack p99, ms", ack_p99_ms, ACK_P99_MS_MAX),
        check("devices that lost a node which stayed", lost, 0),
        check("times that a watcher saw a user go offline", sum(second["seen_offline"] for second in seconds), 0),
        check("highest memory, × idle", memory_mib / idle["memory_mib"], MEMORY_FACTOR_MAX),
        check("devices missing at the end", load.devices - online(seconds[-1]), 0),
    ]
    curve = [
        {
            "time_s": (second["time_ms"] - began_ms) / 1000,
            "connected": [node["connected"] for node in second["nodes"]],
            "ack": second["ack"],
        }
        for second in seconds
    ]
    cores = sum(second["cores"] for second in seconds) / len(seconds)
    return {"checks": checks, "duration_s": (absences[-1][1] - began_ms) / 1000, "cores": cores, "curve": curve}


def lose_node(load, idle, signal_number):
    """Kills or pauses the node that is nearest to an equal share of the devices."""
    held = [node["connected"] for node in load.seconds[-1]["nodes"]]
    index = min(range(len(held)), key=lambda index: abs(held[index] - load.devices / len(held)))
    server = list(load.cluster.servers.values())[index]
    print(f"    {signal_number.name} to node {index + 1}, which has {held[index]} devices")
    began_ms = now_ms()
    server.send_signal(signal_number)
    back = load.wait(lambda second: load.has_all(second) and not second["nodes"][index]["connected"])
    seconds, sends = load.finish(began_ms, lost_node=index)

    server.kill()
    server.wait()
    load.start_nodes([index + 1])
    load.wait_until_ready([index + 1])

    # A redirect between the other nodes causes one attempt, too.
    attempts = sum(second["attempts"] - total(second, "sent_away") for second in seconds)
    back_s = back and (back["time_ms"] - began_ms) / 1000
    checks = [
        check("failed sends on the other nodes", failures(sends), 0),
        check("slowest of these sends, ms", max(acks_ms(sends), default=None), ELECTION_ACK_MS_MAX),
        check("time until all devices are back, s", back_s, RETURN_FACTOR_MAX * idle["connect_s"]),
        check("attempts for each device of the node", attempts / max(1, held[index]), ATTEMPTS_MAX),
    ]
    return {"checks": checks}


def outage(load, _idle):
    """Kills all nodes. When they are back, all devices return at once, and some ignore the delays."""
    print("    SIGKILL to all nodes")
    load.process.send_signal(signal.SIGUSR1)
    for server in load.cluster.servers.values():
        server.kill()
        server.wait()
    load.wait(lambda second: not total(second, "connected"))

    # The load pauses until each backoff has ended. Failed attempts would only take the cores from the nodes' start.
    os.killpg(load.process.pid, signal.SIGSTOP)
    backoffs_end = time.monotonic() + BACKOFF_MAX_S
    load.start_nodes(load.cluster.numbers)
    load.wait_until_ready(load.cluster.numbers)
    time.sleep(max(0, backoffs_end - time.monotonic()))
    print("    all devices return")
    began_ms = now_ms()
    os.killpg(load.process.pid, signal.SIGCONT)
    back = load.wait(load.has_all)
    seconds, sends = load.finish(began_ms)

    counts = [online(second) for second in seconds]
    fall = max(map(operator.sub, itertools.accumulate(counts, max), counts))
    checks = [
        check("largest fall of the connected devices", fall, 0),
        check("failed sends", failures(sends), 0),
        check("time until all devices are back, s", back and (back["time_ms"] - began_ms) / 1000, load.limit_s),
    ]
    return {"checks": checks}


def connect(load):
    """Waits for the first connect, and returns the state of the idle crowd."""
    load.next()
    connected = load.wait(load.has_all, CONNECT_WAITS * load.limit_s)
    if not connected or not load.settle():
        raise BenchError(f"the {load.devices} devices have not connected and caught up in time; raise --crowd-limit")
    calm = load.seconds[-CALM_S:]
    return {
        "connect_s": connected["elapsed_s"],
        "memory_mib": sum(calm[-1]["memory_mib"]),
        "cores": sum(second["cores"] for second in calm) / len(calm),
    }


def keep_logs(cluster, log):
    for node_log in cluster.servers:
        shutil.copy(node_log, log.with_name(f"{log.stem}-node-{node_log.name}"))


def measure(run):
    cases = {
        "restart": restart,
        "kill": lambda *arguments: lose_node(*arguments, signal.SIGKILL),
        "pause": lambda *arguments: lose_node(*arguments, signal.SIGSTOP),
        "outage": outage,
    }
    options = run.options
    report = {"devices": options.crowd_devices, "watches": options.crowd_watches, "grpc": options.crowd_grpc}
    with run.cluster(worker_threads=0) as cluster, contextlib.ExitStack() as stack:
        stack.callback(keep_logs, cluster, run.log)
        print(f"    the nodes have the process IDs {cluster.pids()}")
        load = Load(stack, run, cluster)
        report |= {"idle": connect(load), "cases": {}}

        # The order is fixed, because devices ignore delays from the outage on.
        for name in filter(options.crowd_cases.__contains__, CASES):
            if report["cases"] and not load.recover():
                print(f"    the crowd has not recovered, so the cases from {name} on do not run")
                break
            report["cases"][name] = cases[name](load, report["idle"])
            for cell in report["cases"][name]["checks"]:
                if not cell["holds"]:
                    print(f"    {name} FAILS: {cell['title']}: {cell['value']}")
    return report


def series(devices):
    """Each size of the crowd keeps its own results."""
    return [Series(f"crowd-{devices}", (CARILLON, BASELINE), measure, runs_once=True)]
