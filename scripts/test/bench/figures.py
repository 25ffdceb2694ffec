"""The tables of the report: measured figures, goals, and the counts of the simulation."""

import functools
import operator

import parts
from parts import BASELINE, CARILLON, NATS, STEADY_RATE, arrival, inbox

SYSTEM_NAMES = {CARILLON: "Carillon", NATS: "NATS", BASELINE: "older build"}
COUNTS = ["entries", "syncs", "frames", "packets"]
TRANSPORTS = {"websocket": "WebSocket", "websocket-tls": "WebSocket, TLS", "grpc": "gRPC", "grpc-tls": "gRPC, TLS"}


def number(value):
    if value is None:
        return "n/a"
    if value >= 100 or value == int(value):
        return f"{value:,.0f}"
    return f"{value:.{0 if value >= 10 else 1 if value >= 2 else 2 if value >= 0.1 else 3}f}"


def cell(values):
    return " / ".join(map(number, values)) if any(value is not None for value in values) else ""


def table(head, rows):
    lines = ["| " + " | ".join(row) + " |" for row in [head, *rows]]
    lines.insert(1, "|---" * len(head) + "|")
    return "\n".join(lines)


def computed(function, *values):
    """None if a value is not measured."""
    return None if None in values else function(*values)


def ratio(value, base):
    return computed(operator.truediv, value, base or None)


def highest_rate(results, series, system, latency=arrival):
    def read(report):
        return max((step["offered_per_s"] for step in report["steps"] if parts.passes(step, latency)), default=0)

    return results.median(series, system, read)


def send_us(results, series, system, rate):
    """The CPU time of all servers for a send, including their idle work."""
    return results.at(series, system, rate, lambda step: ratio(step["server_cores"] * 1e6, step["acked_per_s"]))


def growth_with_nodes(results, system, rate):
    return ratio(send_us(results, "nodes-9", system, rate), send_us(results, "nodes-3", system, rate))


def device_kib(results, series, system=CARILLON):
    return results.value(series, system, "connect", "memory_kib_per_device")


def windows(report):
    """The windows of an endurance run that have acknowledgements."""
    return [window for window in report["steps"][0]["windows"] if window["ack"]]


def endurance(results, system, *path):
    """A value in the first, the middle and the last window."""
    picks = [0, lambda all_windows: all_windows[len(all_windows) // 2], -1]
    return [results.value("endurance", system, windows, pick, *path) for pick in picks]


def overload(results, system, *path):
    """A value at the capacity, and in the first and the last window at twice that."""
    places = [(0,), (1, "windows", 0), (1, "windows", -1)]
    return [results.value("overload", system, "steps", *place, *path) for place in places]


def measured_rows(results, system):
    """The titles of the rows, and the values of one system."""

    def at(series, rate, *path):
        return results.at(series, system, rate, *path)

    def value(series, *path):
        return results.value(series, system, *path)

    def quantiles(series, rate, latency):
        return [at(series, rate, latency, quantile) for quantile in ("p50_ms", "p99_ms")]

    def by_step(series, indexes, *path):
        return [value(series, "steps", index, *path) for index in indexes]

    rows = {}
    for rate in (100, STEADY_RATE):
        rows[f"arrival at {rate:,} sends/s, p50 / p99 ms"] = quantiles("latency", rate, arrival)
        rows[f"in the inbox at {rate:,} sends/s, p50 / p99 ms"] = (
            [] if system == NATS else quantiles("latency", rate, inbox)
        )
    rows["cores at 0 / 100 / 1,000 sends/s"] = [at("latency", rate, "server_cores") for rate in (0, 100, STEADY_RATE)]
    rows["highest rate with arrival p99 ≤ 100 ms, sends/s"] = [highest_rate(results, "latency", system)]
    rows["the same in the inbox, at least"] = [] if system == NATS else [highest_rate(results, "latency", system, inbox)]
    rows["the same arrival with cursors, typing and read marks"] = [highest_rate(results, "app", system)]
    rows["the same for the standard workload"] = [highest_rate(results, "standard", system)]
    rows["mixed workload at 1,000 sends/s: arrival p50 / p99 ms / cores"] = [
        *quantiles("default", STEADY_RATE, arrival),
        at("default", STEADY_RATE, "server_cores"),
    ]
    for name, title in TRANSPORTS.items():
        # NATS has its own protocol.
        series = "latency" if (system, name) == (NATS, "websocket") else name
        rows[f"{title}: KiB of an idle device / cores at 1,000 sends/s"] = [
            device_kib(results, series, system),
            at(series, STEADY_RATE, "server_cores"),
        ]
    rows["CPU time of a send with 9 nodes against 3, at 100 / 1,000 sends/s"] = [
        growth_with_nodes(results, system, rate) for rate in (100, STEADY_RATE)
    ]
    rows["all devices reconnect: s until the last / CPU s / missing messages"] = [
        value("reconnect", "reconnect_all", key) for key in ("seconds_until_all", "server_cpu_s", "missing")
    ]
    rows["overload: offered sends/s at the capacity / at twice that"] = by_step("overload", (0, 1), "offered_per_s")
    phases = f"at the capacity / first / last {parts.OVERLOAD_WINDOW_S} s at twice that"
    rows[f"overload: acknowledged sends/s {phases}"] = overload(results, system, "acked_per_s")
    rows["overload: ack p99 ms at the same times"] = overload(results, system, "ack", "p99_ms")
    rows["overload: rejected sends/s / missing messages / ack p99 ms afterwards"] = [
        value("overload", "steps", 1, "rejected_per_s"),
        value("overload", "steps", 1, "missing"),
        value("overload", "steps", 2, "ack", "p99_ms"),
    ]
    minutes = number(value("endurance", "minutes"))
    long = f"{minutes} minutes at {parts.ENDURANCE_RATE:,} sends/s, start / middle / end"
    rows[f"{long}: acknowledged sends/s"] = endurance(results, system, "acked_per_s")
    rows[f"{long}: ack p99 ms"] = endurance(results, system, "ack", "p99_ms")
    rows[f"{long}: memory, MiB"] = endurance(results, system, "server_memory_mib")
    return rows


def measured(results):
    systems = [system for system in SYSTEM_NAMES if any(run["system"] == system for run in results.runs)]
    columns = [measured_rows(results, system) for system in systems]
    titles = measured_rows(results, CARILLON)
    rows = [[title, *(cell(column.get(title, [])) for column in columns)] for title in titles]
    head = ["measured", *(SYSTEM_NAMES[system] for system in systems)]
    return table(head, [row for row in rows if any(row[1:])]) + saturation(results)


def saturation(results):
    """Names the steps that the load generator has distorted."""
    rates = {}
    for run in results.runs:
        for step in filter(parts.generator_is_saturated, run["report"]["steps"]):
            rates.setdefault(f"`{run['series']}` of {SYSTEM_NAMES[run['system']]}", set()).add(step["offered_per_s"])
    places = [f"{name} ({cell(sorted(of))} sends/s)" for name, of in rates.items()]
    if not places:
        return ""
    return f"\n\nThe load generator was short of CPU time in {', '.join(places)}. Those latencies include its delay."


def goals(results):
    """Compares the figures with their goals."""
    rows = []

    def goal(title, value, sign, bound):
        holds = computed(operator.le if sign == "≤" else operator.ge, value, bound)
        verdict = {None: "not measured", True: "met", False: "MISSED"}[holds]
        rows.append([title, "" if value is None else f"{value:.2f}", f"{sign} {bound}", verdict])

    def against(other, title, read, sign, bound):
        goal(f"{title}, × {SYSTEM_NAMES[other]}", ratio(read(CARILLON), read(other)), sign, bound)

    def latency(rate, *path):
        return lambda system: results.at("latency", system, rate, *path)

    for rate, cores_max in ((100, 1.2), (STEADY_RATE, 0.9)):
        against(NATS, f"arrival p50 at {rate}/s", latency(rate, arrival, "p50_ms"), "≤", 2)
        goal(f"inbox p99 at {rate}/s, ms", latency(rate, inbox, "p99_ms")(CARILLON), "≤", 100)
        against(NATS, f"cores at {rate}/s", latency(rate, "server_cores"), "≤", cores_max)
        goal(f"CPU time of a send at {rate}/s, 9 nodes × 3", growth_with_nodes(results, CARILLON, rate), "≤", 1.25)
    for series, other, factor in (("latency", NATS, 1.5), ("app", BASELINE, 2.5), ("standard", BASELINE, 2)):
        against(other, f"highest rate of `{series}`", functools.partial(highest_rate, results, series), "≥", factor)
    against(BASELINE, "idle cores", latency(0, "server_cores"), "≤", 0.333)
    goal("idle WebSocket, KiB", device_kib(results, "websocket"), "≤", 10)
    against(BASELINE, "idle gRPC device", functools.partial(device_kib, results, "grpc"), "≤", 0.5)
    capacity, _, overloaded = overload(results, CARILLON, "acked_per_s")
    goal("throughput in overload, × capacity", ratio(overloaded, capacity), "≥", 0.9)
    # A cluster that only queues its sends keeps its throughput, too.
    goal("ack p99 in overload, ms", overload(results, CARILLON, "ack", "p99_ms")[-1], "≤", parts.INBOX_P99_MS_MAX)
    goal("endurance: minutes", results.value("endurance", CARILLON, "minutes"), "≥", 30)
    # Rejections keep the latency level, too.
    goal("endurance: rejected sends/s", results.value("endurance", CARILLON, "steps", 0, "rejected_per_s"), "≤", 0)
    first, _, last = endurance(results, CARILLON, "ack", "p99_ms")
    goal("endurance: ack p99 at the end, × start", ratio(last, first), "≤", 1.5)
    _, middle, last = endurance(results, CARILLON, "server_memory_mib")
    goal("endurance: memory at the end, × middle", ratio(last, middle), "≤", 1.1)
    return table(["figure", "median", "goal", "result"], rows)


def count(results, nodes, index, name):
    return results.value(f"counts-{nodes}", CARILLON, "steps", index, name)


def counts(results):
    rows = [
        [str(nodes), *(number(count(results, nodes, index, name)) for name in ["offered_per_s", *COUNTS])]
        for index in (0, 1)
        for nodes in parts.SIMULATED_NODES
    ]
    return table(["nodes", "sends/s", "log entries", "syncs", "frames", "packets"], rows)


def progress(report):
    """The steps of one run, for the terminal."""

    def line(step):
        if "entries" in step:
            return ", ".join(f"{number(step[name])} {name}" for name in COUNTS)
        latencies = {"ack": step["ack"], "arrival": arrival(step), "inbox": inbox(step)}
        words = [f"{name} {cell([of['p50_ms'], of['p99_ms']])} ms" for name, of in latencies.items() if of]
        words.append(f"{number(step['server_cores'])} cores, generator {number(step.get('generator_cores'))}")
        if parts.generator_is_saturated(step):
            words.append("GENERATOR SATURATED")
        words += [f"{number(step[name])} {name}" for name in ("rejected_per_s", "errors", "missing") if step[name]]
        return ", ".join(words)

    return "\n".join(f"    {number(step['offered_per_s']):>6}/s: {line(step)}" for step in report["steps"])


def setup(results):
    """Says where the figures come from."""
    own = [run for run in results.runs if run["system"] == CARILLON]

    def all_of(key, runs=results.runs):
        values = sorted({run["setup"][key] for run in runs})
        return " and ".join(value if isinstance(value, str) else number(value) for value in values)

    rounds = max(run["round"] for run in results.runs)
    source = f"the median of {rounds} rounds" if rounds > 1 else "from a single round"
    text = (
        f"Measured on {all_of('machine')}, with {all_of('users')} devices. A figure is {source}. "
        f"Each rate ran for {all_of('duration_s')} s after {all_of('warmup_s')} s of warm-up."
    )
    if brokers := [run for run in results.runs if run["system"] == NATS]:
        text += f" The version of NATS is {all_of('build', brokers)}."
    if len(builds := {run["setup"]["build"] for run in own}) > 1:
        text += f" The figures are from {len(builds)} different builds of Carillon."
    return text
