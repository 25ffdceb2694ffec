"""The tables of the large store."""

from figures import cell, number, ratio, table
from large_load import PAGE_MESSAGES
from large_store import EMPTY_USERS, PAGE_RATE, SEND_RATE, SHARDS, SIZES, STEADY_SHARE
from parts import CARILLON

MIB = 1 << 20
# As in node/backup/format/src/stripes.rs.
BACKUP_STRIPES = 32


def column(results, size):
    """The titles of the rows, and the values of one size."""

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
        "one of these sends: cache misses": [of("sends", "capacity", "call_misses")],
        f"{SEND_RATE} sends/s: ack p50 / p99 ms / failed sends": latency("sends"),
        "one of these sends: CPU µs / KiB from the disk / cache misses": [*cost("sends"), of("sends", "call_misses")],
        "the same with push targets and online devices": [*cost("devices"), of("devices", "call_misses")],
        "with them: ack p50 / p99 ms / failed sends": latency("devices"),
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


def large_store(results):
    machines = " and ".join(sorted({run["setup"]["machine"] for run in results.runs}))
    columns = [column(results, size) for size in SIZES]
    long_loads = (steady(report, results.reports("large-whole-empty")) for report in results.reports("large-whole-steady"))
    days = map(day, results.reports("large-whole-day"))
    return "\n\n".join([f"Measured once, on {machines}.", by_size(columns), *long_loads, *days])


def day(report):
    stripe_bytes = report["first_backup"]["bytes"] / BACKUP_STRIPES
    rows = {
        "calls / failed ones": lambda of: [of["calls"], of["failed"]],
        "CPU s": lambda of: [of["cpu_s"]],
        "written keys, which compactions must merge": lambda of: [of["call_writes"] * of["calls"]],
        "MiB that the next backup uploads": lambda of: [of["backup_bytes"] / MIB],
        f"the same without the 1/{BACKUP_STRIPES} of the state that each backup uploads": lambda of: [
            (of["backup_bytes"] - stripe_bytes) / MIB
        ],
    }
    return table(
        [f"one day with {report['memory_mib']:,} MiB", "sends", "erasures"],
        [[title, cell(values(report["sends"])), cell(values(report["erasures"]))] for title, values in rows.items()],
    )


def steady(report, empty_reports):
    rows = {
        "acknowledged sends/s": ["per_s"],
        "ack p50 / p99 ms": ["p50_ms", "p99_ms"],
        "rejected or failed sends": ["failed"],
        "CPU µs of a send": ["call_us"],
        "cache misses of a send": ["call_misses"],
        "deleted keys for each send": ["call_deletes"],
        "messages that wait for their inboxes at the end": ["undelivered"],
    }
    thirds = report["thirds"]
    columns = thirds + empty_reports
    titles = ["first third", "middle third", "last third", f"a store with {EMPTY_USERS:,} users"]
    rates = sorted(window["per_s"] for window in report["windows"])
    return (
        f"With {report['memory_mib']:,} MiB, the capacity of the whole store was between {number(rates[0])} and "
        f"{number(rates[-1])} sends/s, with a median of {number(rates[len(rates) // 2])}. "
        f"The node then got {STEADY_SHARE * 100:.0f} % of the lowest:\n\n"
    ) + table(
        [f"{report['minutes']} minutes at {thirds[0]['rate']:,} sends/s", *titles[: len(columns)]],
        [[title, *(cell([of.get(name) for name in names]) for of in columns)] for title, names in rows.items()],
    )


def progress(report):
    """The numbers of one step, for the terminal."""
    return "    " + ", ".join(f"{name} {number(of)}" for name, of in report.items() if isinstance(of, int | float))
