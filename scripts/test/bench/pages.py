"""What the README and the pages show of a run. Unlike in the reports, each cell has one value."""

import math
import re

import crowd_figures
import figures
import large_store
import parts
import plots
from crowd import SENDS_PER_S
from figures import number, table
from parts import CARILLON, NATS, ROOT, STEADY_RATE, arrival
from servers import BenchError

MIB, GIB, TIB = 1 << 20, 1 << 30, 1 << 40
# The series whose figures the pages show, besides the crowd.
NEEDED = [
    ("latency", NATS),
    *((name, CARILLON) for name in ["latency", "app", *figures.TRANSPORTS]),
    *((f"counts-{nodes}", CARILLON) for nodes in parts.SIMULATED_NODES),
    *((f"large-{size}-sends", CARILLON) for size in large_store.SIZES),
    *((f"large-whole-{step}", CARILLON) for step in ("devices", "steady")),
]

# The sizing page states these assumptions. Each row has online users, and the cores and GiB of a node.
CLUSTERS = [(1_000, 1, 1), (20_000, 4, 2), (200_000, 8, 8), (1_000_000, 16, 16)]
USERS_PER_SEND_PER_S, MEMBERS, REPLICAS, BUSY_SHARE = 50, 10, 3, 0.5
MESSAGE_BYTES, VOLUME_FACTOR, BUSY_S_PER_YEAR = 380, 1.25, 365 * 8 * 3600
# The mean number of members that get a send to the large store.
LARGE_STORE_MEMBERS = 6


def checked(report, case, word):
    """The value of the check of a crowd's case that has this word in its title."""
    return next(check["value"] for check in report["cases"][case]["checks"] if word in check["title"])


def large(results, size, step):
    (report,) = results.reports(f"large-{size}-{step}")
    return report


def devices(results):
    crowd = crowd_figures.largest(results)
    rows = [
        [
            title,
            number(figures.device_kib(results, series)),
            number(results.value(series, CARILLON, "connect", "cpu_us_per_device") / 1000),
        ]
        for series, title in figures.TRANSPORTS.items()
    ]
    return (
        f"Three nodes held {number(crowd['devices'])} idle devices with {number(crowd['idle']['cores'])} cores "
        f"and {number(crowd['idle']['memory_mib'] / 1024)} GiB in all. "
        f"Each device watched whether {crowd['watches']} other users were online.\n\n"
    ) + table(["one connection, without watches", "memory, KiB", "CPU time to connect, ms"], rows)


def restart(results):
    crowd = crowd_figures.largest(results)
    # `largest` has no crowd with a failed send, or with a user who was seen offline.
    return (
        f"Three nodes restarted one after another under {number(crowd['devices'])} devices, "
        f"in {number(crowd['cases']['restart']['duration_s'])} s. No send failed, and no user appeared offline. "
        f"At {SENDS_PER_S} sends/s, the ack p99 was {number(checked(crowd, 'restart', 'ack p99'))} ms."
    )


def failures(results):
    crowd = crowd_figures.largest(results)
    rows = [
        [crowd_figures.CASE_NAMES[case], *(number(checked(crowd, case, word)) for word in ("failed sends", "are back"))]
        for case in crowd["cases"]
        if case != "restart"
    ]
    missed = [
        f"This run missed a goal of the case *{crowd_figures.CASE_NAMES[name]}*: "
        f"{number(check['value'])} {check['title']}, instead of at most {number(check['bound'])}."
        for name, case in crowd["cases"].items()
        for check in case["checks"]
        if not check["holds"]
    ]
    head = ["failure", "failed sends of connected devices", "time until all devices are back, s"]
    return "\n\n".join([table(head, rows), *missed])


def aged_store(results):
    stores = [large(results, size, "sends") for size in large_store.SIZES]
    rows = {
        "messages": lambda of: of["messages"],
        "size of the store, MiB": lambda of: of["store_bytes"] / MIB,
        "highest rate, sends/s": lambda of: of["capacity"]["per_s"],
        "CPU time of a send at that rate, ms": lambda of: of["capacity"]["call_us"] / 1000,
        f"ack p99 at {large_store.SEND_RATE} sends/s, ms": lambda of: of["p99_ms"],
    }
    head = [f"one node with {number(stores[0]['memory_mib'])} MiB", *(f"{number(of['users'])} users" for of in stores)]
    steady = large(results, "whole", "steady")
    thirds = steady["thirds"]
    return table(head, [[title, *(number(read(of)) for of in stores)] for title, read in rows.items()]) + (
        f"\n\nWith {number(steady['memory_mib'] / 1024)} GiB, the larger store took "
        f"{number(thirds[0]['rate'])} sends/s for {steady['minutes']} minutes. "
        f"The ack p99 stayed within {number(max(of['p99_ms'] for of in thirds))} ms, "
        f"and {sum(of['failed'] for of in thirds) or 'no'} sends failed."
    )


def beside_nats(results):
    def column(system):
        times = {
            f"{quantile} at {rate:,} sends/s, ms": results.at("latency", system, rate, arrival, f"{quantile}_ms")
            for rate in (100, STEADY_RATE)
            for quantile in ("p50", "p99")
        }
        highest = figures.highest_rate(results, "latency", system)
        return times | {f"highest rate with a p99 within {parts.ARRIVAL_P99_MS_MAX} ms, sends/s": highest}

    own, nats = column(CARILLON), column(NATS)
    rows = [[title, number(own[title]), number(nats[title])] for title in own]
    return table(["from a send to a device", "Carillon", "NATS"], rows)


def setup(results):
    runs = [run for run in results.runs if run["series"] == "latency"]
    of = next(run["setup"] for run in runs if run["system"] == NATS)
    return (
        f"The machine had {of['machine']}. Beside NATS {of['build']}, a figure is the median of "
        f"{max(run['round'] for run in runs)} rounds with {number(of['users'])} devices. "
        f"Each rate ran for {of['duration_s']} s, after {of['warmup_s']} s of warm-up."
    )


def unit_costs(results):
    """The busy cores of the whole cluster for one send a second, and for one device during a restart."""
    crowd = crowd_figures.largest(results)
    send_s = large(results, "whole", "sends")["capacity"]["call_us"] / 1e6
    return send_s * MEMBERS / LARGE_STORE_MEMBERS * REPLICAS, crowd["cases"]["restart"]["cores"] / crowd["devices"]


def needed_cores(results, users):
    send_cores, device_cores = unit_costs(results)
    return (users / USERS_PER_SEND_PER_S * send_cores + users * device_cores) / BUSY_SHARE


def clusters(results):
    rows = []
    for users, cores, memory_gib in CLUSTERS:
        sends_per_s = users // USERS_PER_SEND_PER_S
        # Each of three zones gets the same number of nodes.
        nodes = REPLICAS * math.ceil(needed_cores(results, users) / cores / REPLICAS)
        volume = sends_per_s * BUSY_S_PER_YEAR * MESSAGE_BYTES * REPLICAS / nodes * VOLUME_FACTOR
        size = f"{number(volume / TIB)} TiB" if volume >= TIB else f"{number(volume / GIB)} GiB"
        rows.append([*map(number, (users, sends_per_s, nodes, cores)), f"{memory_gib} GiB", size])
    head = ["online users", "sends/s", "nodes", "cores of a node", "memory of a node", "volume of a node, for a year"]
    return table(head, rows)


def calculation(results):
    users, node_cores, _ = CLUSTERS[2]
    sends_per_s = users // USERS_PER_SEND_PER_S
    send_cores, device_cores = unit_costs(results)
    sends, crowd = large(results, "whole", "sends"), crowd_figures.largest(results)
    with_push = large(results, "whole", "devices")["call_us"] / sends["call_us"]
    return (
        f"1. **Sends.** On [an aged store](../internals/performance.md#sends-on-an-aged-store), a send to "
        f"{LARGE_STORE_MEMBERS} members took {number(sends['capacity']['call_us'] / 1000)} ms of CPU time "
        f"on one replica. For {MEMBERS} members and {REPLICAS} replicas, that makes {number(send_cores * 1000)} ms. "
        f"So {number(sends_per_s)} sends/s take {number(sends_per_s * send_cores)} cores.\n"
        f"2. **Devices.** [A restart](../internals/performance.md#a-restart-under-a-crowd) under "
        f"{number(crowd['devices'])} devices took {number(crowd['cases']['restart']['cores'])} cores, "
        "all that the machine had left. "
        f"At the same pace, {number(users)} devices take {number(users * device_cores)} cores.\n"
        f"3. **Reserve.** Twice the sum is {number(needed_cores(results, users))} cores. "
        f"Divide by the {node_cores} cores of a node, "
        f"and round up to a multiple of {REPLICAS}, for {REPLICAS} zones.\n\n"
        f"When all users had push targets, and some were online, "
        f"a send took {number(with_push)} times as much CPU time."
    )


def cores(results):
    rows = [
        [f"{rate:,}", *(number(results.at(series, CARILLON, rate, "server_cores")) for series in ("latency", "app"))]
        for rate in parts.APP_RATES
    ]
    return table(["sends/s", "cores, messages only", "cores with cursors, typing and read marks"], rows)


def counts(results):
    names = ["offered_per_s", "entries", "syncs", "packets"]
    rows = [
        [str(nodes), *(number(figures.count(results, nodes, 1, name)) for name in names)]
        for nodes in parts.SIMULATED_NODES
    ]
    return table(["nodes", "sends/s", "log entries of a send", "syncs of a send", "packets of a send"], rows)


# A page has each text between `<!-- bench:NAME -->` and `<!-- /bench -->`.
PAGES = {
    "README.md": [restart],
    "docs/internals/performance.md": [devices, restart, failures, aged_store, beside_nats, setup],
    "docs/operate/sizing.md": [clusters, calculation, cores, counts],
}


def check(results):
    """Rejects results that are incomplete, or that do not belong together."""
    if missing := [f"{name} of {system}" for name, system in NEEDED if not results.reports(name, system)]:
        raise BenchError(f"cannot publish without {', '.join(missing)}\n  do:  run again with --resume")
    crowd = crowd_figures.largest(results)
    if not crowd or crowd["cases"].keys() != crowd_figures.CASE_NAMES.keys():
        raise BenchError(
            "cannot publish: no crowd has passed the restart and run all cases\n"
            "  do:  measure with fewer --crowd-devices"
        )
    shown = [run for run in results.runs if (run["series"], run["system"]) in NEEDED] + crowd_figures.own_runs(results)
    if len({run["setup"]["build"] for run in shown if run["system"] == CARILLON}) > 1:
        raise BenchError("cannot publish the figures of different builds\n  do:  run again with --resume")
    whole = large(results, "whole", "sends")
    if whole["store_bytes"] <= whole["memory_mib"] * MIB:
        raise BenchError("cannot publish: the large store fits into the memory\n  do:  fill it further, and measure")
    if {large(results, "whole", step)["users"] for step in ("devices", "steady")} != {whole["users"]}:
        raise BenchError("cannot publish: the steps of the large store had different stores\n  do:  run them again")
    compared = [large(results, "tenth", "sends"), large(results, "whole", "devices")]
    if {of["memory_mib"] for of in compared} != {whole["memory_mib"]}:
        raise BenchError("cannot publish: the steps of the large store had different limits\n  do:  run them again")


def publish(results):
    """Writes all pages and plots, or none."""
    check(results)
    files = {
        "docs/images/latency.svg": plots.latency(results),
        "docs/images/crowd.svg": crowd_figures.plot(crowd_figures.largest(results)),
    }
    for page, blocks in PAGES.items():
        text = (ROOT / page).read_text()
        for block in blocks:
            mark = f"<!-- bench:{block.__name__} -->"
            if not (old := re.search(f"{mark}.*?<!-- /bench -->", text, re.DOTALL)):
                raise BenchError(f"{page} has no place for its figures\n  do:  add {mark} and <!-- /bench -->")
            text = text.replace(old[0], f"{mark}\n\n{block(results)}\n\n<!-- /bench -->")
        files[page] = text
    for name, text in files.items():
        (ROOT / name).write_text(text)
        print(f"wrote {name}")
