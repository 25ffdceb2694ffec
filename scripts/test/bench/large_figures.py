"""The tables of the large store."""

from figures import cell, number, ratio, table
from large_load import PAGE_MESSAGES
from large_store import PAGE_RATE, SEND_RATE, SHARDS, SIZES, STEADY_SHARE
from parts import CARILLON

MIB = 1 << 20


def column(results, size):
    """The titles of the rows, and the values of one size. Sizing needs the first rows, and not the others."""

    def of(step, *path):
        return results.value(f"large-{size}-{step}", CARILLON, *path)

    def latency(step):
        return [of(step, name) for name in ("p50_ms", "p99_ms", "failed")]

    def cost(step):
        return [of(step, "call_us"), ratio(ratio(of(step, "read_bytes"), 1024), of(step, "calls"))]

    def transfer(step):
        return [of(step, "seconds"), ratio(of(step, "bytes"), MIB)]

    counts, store_bytes = [of("fill", "users"), of("fill", "messages")], of("fill", "store_bytes")
    return {
        "users / messages": counts,
        "store / memory limit, MiB": [ratio(store_bytes, MIB), of("sends", "memory_mib")],
        "bytes of the store ÷ users / ÷ messages": [ratio(store_bytes, count) for count in counts],
        "capacity: sends/s / CPU µs of a send": [of("sends", "capacity", name) for name in ("per_s", "call_us")],
    }, {
        f"{SEND_RATE} sends/s: ack p50 / p99 ms / failed sends": latency("sends"),
        "one of these sends: CPU µs / KiB from the disk": cost("sends"),
        f"{PAGE_RATE} old pages/s of {PAGE_MESSAGES} messages: p50 / p99 ms / failed pages": latency("pages"),
        "one of these pages: CPU µs / KiB from the disk": cost("pages"),
        "start: s until ready / until a send is delivered": [of("start", "ready_s"), of("start", "first_send_s")],
        f"move of one of {SHARDS} replicas: s / MiB": transfer("move"),
        "first backup: s / MiB": transfer("backup"),
        "erasure of a user: s / CPU s": [of("erasure", "seconds"), of("erasure", "cpu_s")],
    }


def by_size(columns):
    rows = [[title, *(cell(values[title]) for values in columns)] for title in columns[0]]
    return table(["one node", "a tenth", "the whole"], [row for row in rows if any(row[1:])])


def large_sizing(results):
    return by_size([column(results, size)[0] for size in SIZES])


def large_store(results):
    machines = " and ".join(sorted({run["setup"]["machine"] for run in results.runs}))
    columns = [sizing | others for sizing, others in (column(results, size) for size in SIZES)]
    long_loads = map(steady, results.reports("large-whole-steady"))
    return "\n\n".join([f"Measured once, on {machines}.", by_size(columns), *long_loads])


def steady(report):
    rows = {
        "acknowledged sends/s": ["per_s"],
        "ack p50 / p99 ms": ["p50_ms", "p99_ms"],
        "rejected or failed sends": ["failed"],
        "CPU µs of a send": ["call_us"],
        "deleted keys for each send": ["call_deletes"],
        "messages that wait for their inboxes at the end": ["undelivered"],
    }
    thirds = report["thirds"]
    rates = sorted(window["per_s"] for window in report["windows"])
    return (
        f"Before the long load, the capacity of the whole store was between {number(rates[0])} and "
        f"{number(rates[-1])} sends/s, with a median of {number(rates[len(rates) // 2])}. "
        f"The node then got {STEADY_SHARE * 100:.0f} % of the lowest:\n\n"
    ) + table(
        [f"{report['minutes']} minutes at {thirds[0]['rate']:,} sends/s", "first third", "middle third", "last third"],
        [[title, *(cell([third.get(name) for name in names]) for third in thirds)] for title, names in rows.items()],
    )


def progress(report):
    """The numbers of one step, for the terminal."""
    return "    " + ", ".join(f"{name} {number(of)}" for name, of in report.items() if isinstance(of, int | float))
