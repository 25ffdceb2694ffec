"""The part `large-store`: one node with a million users, under a memory limit.

The step `fill` builds a store, which stays between runs. Each other step gets its own copy, outside the page cache.
"""

import base64
import contextlib
import functools
import json
import os
import random
import re
import shutil
import subprocess
import tempfile
import time
from pathlib import Path

import large_load
import servers
from parts import CARILLON, Series
from servers import CLIENT, HTTP, PEER, WEB, BenchError

# The divisors of the number of users.
SIZES = {"tenth": 10, "whole": 1}
SHARDS = 6
SEND_RATE, PAGE_RATE = 200, 100
# Too few sends in flight leave the node idle, and too many overload it.
CAPACITY_IN_FLIGHT = (128, 512)
# The long load has this share of the capacity. Its inbox entries expire after this share of its duration.
STEADY_SHARE, STEADY_TTL_SHARE = 0.7, 1 / 60
# Its capacity is the lowest of this many windows, which span two compactions of level 0.
STEADY_CAPACITY_WINDOWS = 16
OPERATION_LIMIT_S = 3600
ERASED_USERS = 20
# As in node/store/examples/fill.rs.
HISTORY_DAYS = 60
DAY_ERASURES, ERASURES_IN_FLIGHT = 1000, 4
# The store with which the long load is compared, and the duration of its load and of its warm-up.
EMPTY_USERS, EMPTY_S = large_load.BUSY_USERS, 30
# A node is at rest below this number of cores.
REST_CORES, REST_WINDOW_S, REST_LIMIT_S = 0.2, 0.5, 600
# The rate limit of moves and backups. It is so high that the measurement shows the store, and not the limit.
UNLIMITED_MB_PER_S = 1000
# The counts of one call, with the beginnings of their metrics.
CALL_COUNTS = {
    "call_reads": "state_reads_total",
    "call_misses": "state_cache_misses_total",
    "call_writes": "state_writes_total",
    "call_deletes": 'state_writes_total{kind="delete"}',
}
CGROUPS = Path("/sys/fs/cgroup")


@contextlib.contextmanager
def memory_limit(limit_bytes):
    """The beginning of a command that runs in a new cgroup. Its limit includes the page cache."""
    if not (own := re.search(r"^\d+:memory:/(.*)", Path("/proc/self/cgroup").read_text(), re.MULTILINE)):
        # In version 2, a cgroup with processes cannot limit its children. So systemd must create one elsewhere.
        scope = ["systemd-run", "--user" if os.getuid() else "--system", "--scope", "--quiet", "--collect"]
        scope += ["-p", f"MemoryMax={limit_bytes}", "-p", "MemorySwapMax=0"]
        probe = ["sh", "-c", f'cat "{CGROUPS}$(sed -n s/^0:://p /proc/self/cgroup)/memory.max"']
        if not shutil.which(scope[0]) or servers.output_of(*scope, *probe).strip() != str(limit_bytes):
            raise BenchError("systemd-run cannot limit the memory; use a host with systemd, or add --skip large-store")
        yield scope
        return
    # In a container, the root of the mount may be the own cgroup.
    parent = CGROUPS / "memory" / own[1]
    try:
        cgroup = Path(tempfile.mkdtemp(prefix="carillon-", dir=parent if parent.exists() else CGROUPS / "memory"))
    except OSError as error:
        raise BenchError(f"cannot create a cgroup: {error}; run as root, or add --skip large-store") from error
    try:
        (cgroup / "memory.limit_in_bytes").write_text(str(limit_bytes))
        (cgroup / "memory.swappiness").write_text("0")
        yield ["sh", "-c", 'echo $$ >"$0" && exec "$@"', cgroup / "cgroup.procs"]
    finally:
        cgroup.rmdir()


def copy_store(source, target):
    """Table files never change, so the copy shares them. No file stays in the page cache."""

    def copy(old, new):
        (os.link if old.endswith(".sst") else shutil.copy)(old, new)
        # Cached pages would count against the cgroup of this process, and not against the node's.
        with open(new, "rb") as file:
            os.fsync(file)
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)

    partial = target.with_suffix(".new")
    shutil.rmtree(partial, ignore_errors=True)
    shutil.copytree(source, partial, copy_function=copy)
    partial.rename(target)


def bytes_in(directory, pattern="*.sst"):
    return sum(file.stat().st_size for file in directory.rglob(pattern) if file.is_file())


def contents(store):
    users, messages, _ = map(int, (store / "filled").read_text().split())
    return {"users": users, "messages": messages, "store_bytes": bytes_in(store)}


class Node:
    """A cluster of one node, which ends with the stack."""

    def __init__(self, stack, run, store=None, settings="", memory_mib=None):
        self.stack, self.run, self.options = stack, run, run.options
        self.memory_mib = memory_mib or run.options.large_memory
        self.cluster = servers.new_cluster(stack, run.options, 1)
        self.directory, self.connections_min = self.cluster.directory, 0
        if store:
            self.users = contents(store)["users"]
            copy_store(store, self.directory / "1")
        self.began = time.monotonic()
        self.process = self.start(1, servers.initial_peers(self.cluster, SHARDS) + settings)
        self.ready_s = time.monotonic() - self.began

    def start(self, number, settings):
        config, log = self.directory / f"{number}.toml", self.run.log.with_suffix(f".node{number}.log")
        config.write_text(servers.node_toml(self.cluster, number) + settings + "[search]\nenabled = false\n")
        log.unlink(missing_ok=True)
        command = self.stack.enter_context(memory_limit(self.memory_mib << 20))
        command += [self.options.binaries / "carillon-node", "--config", config, "--dev", servers.NEW_CLUSTER]
        process = servers.process(command, log, servers.ENVIRONMENT | servers.NODE_SETTINGS)
        self.cluster.servers[log] = self.stack.enter_context(process)
        self.cluster.wait_until(lambda: self.cluster.get(number, "/readyz"))
        return self.cluster.servers[log]

    def save(self, store):
        """Stops the node, and copies its store."""
        self.process.terminate()
        self.process.wait(servers.START_LIMIT_S)
        copy_store(self.directory / "1", store)

    def admin(self, *words):
        command = [self.options.binaries / "carillon", "--endpoint", self.cluster.address(CLIENT, 1), "-o", "json"]
        return servers.output_of(*command, "admin", *map(str, words), timeout=OPERATION_LIMIT_S)

    def call(self, method, **request):
        command = [self.options.binaries / "carillon", "--endpoint", self.cluster.address(CLIENT, 1), "-o", "json"]
        return json.loads(servers.output_of(*command, "call", f"Backend.{method}", json.dumps(request)))

    def metrics(self):
        lines = re.findall(r"^carillon_(\S+) (\S+)$", self.cluster.get(1, "/metrics"), re.MULTILINE)
        return {name: float(value) for name, value in lines}

    def counters(self):
        process = Path(f"/proc/{self.process.pid}")
        times = (process / "stat").read_text().rpartition(")")[2].split()[11:13]
        store = {name: value for name, value in self.metrics().items() if re.match(r"state_\w+_total", name)}
        return {
            **{name: int(of) for name, of in re.findall(r"^(\w+_bytes): (\d+)", (process / "io").read_text(), re.M)},
            "seconds": time.monotonic(),
            "cpu_s": sum(map(int, times)) / os.sysconf("SC_CLK_TCK"),
            "generator_cpu_s": time.process_time(),
            **store,
        }

    @contextlib.contextmanager
    def measuring(self):
        """A report that gets the costs of the block."""
        report, before = {}, self.counters()
        try:
            yield report
        finally:
            self.cluster.check_running()
        report |= {name: value - before.get(name, 0) for name, value in self.counters().items()}

    def rest(self):
        """Waits for the work after a start. An older store has due timers."""
        for _ in range(round(REST_LIMIT_S / REST_WINDOW_S)):
            with self.measuring() as report:
                time.sleep(REST_WINDOW_S)
            if report["cpu_s"] < REST_CORES * report["seconds"]:
                return
        raise BenchError(
            f"the node is still busy {REST_LIMIT_S} s after its start; delete the store, and fill it again"
        )

    def check_delivered(self):
        metrics = self.metrics()
        if pending := metrics["deliveries_pending"] + metrics["deliveries_in_buffers"]:
            raise BenchError(f"{pending:.0f} messages are not in their inboxes")

    def load(self, call, rate, duration_s, drains=True, in_flight=large_load.CONNECTIONS_MAX, users=None):
        """Makes calls as random users, unless `users` lists them."""
        users = iter(users or large_load.random_users(self.users))
        in_flight = min(in_flight, rate or in_flight)
        connections = large_load.connections(self.cluster.address(WEB, 1), max(in_flight, self.connections_min))
        with connections as opened, self.measuring() as report:
            report |= large_load.run(opened, users, call, rate, duration_s, in_flight)
            report["undelivered"] = self.metrics()["deliveries_pending"]
            if drains:
                self.cluster.wait_until(self.check_delivered, REST_LIMIT_S)
        report |= {"per_s": report["calls"] / report["seconds"], "call_us": report["cpu_s"] * 1e6 / report["calls"]}
        for name, prefix in CALL_COUNTS.items():
            report[name] = sum(value for key, value in report.items() if key.startswith(prefix)) / report["calls"]
        with self.run.log.open("a") as log:
            print(json.dumps(report), file=log)
        return report

    def capacity(self, call, duration_s):
        reports = [self.load(call, None, duration_s, in_flight=count) for count in CAPACITY_IN_FLIGHT]
        return max(reports, key=lambda report: report["per_s"])


def create_store(run, store):
    with contextlib.ExitStack() as stack:
        node = Node(stack, run)
        node.admin("settings", "--rebalance", "false", "--snapshot-kib-per-s-max", UNLIMITED_MB_PER_S * 1000)
        # The log will lack the filled records. Once it is purged, a new replica gets a snapshot.
        for shard in range(1, SHARDS + 1):
            node.admin("flush", shard)
        node.save(store)


def fill(run, size):
    """Continues to fill a store. The whole begins as a copy of the tenth, and they share the time limit."""
    options, began = run.options, time.monotonic()
    store, tenth = options.out / "large-store" / size, options.out / "large-store/tenth"
    users = options.large_users // SIZES[size] if size in SIZES else EMPTY_USERS
    usable = store / "usable"
    if not store.exists():
        if size == "whole" and tenth.exists():
            copy_store(tenth, store)
        else:
            create_store(run, store)
    if not usable.exists() or contents(store)["users"] < users:
        usable.unlink(missing_ok=True)
        limit_s = max(1, round(options.fill_minutes * 60))
        command = [options.binaries / "examples/fill", store, users, limit_s]
        if run.execute(command, limit_s + OPERATION_LIMIT_S) != 0:
            raise BenchError(f"cannot fill {store}:\n{servers.tail(run.log)}")
        usable.touch()
        options.fill_minutes -= (time.monotonic() - began) / 60
    return contents(store)


def start(node):
    node.load(large_load.send, SEND_RATE, 1 / SEND_RATE, in_flight=1)
    report = {"ready_s": node.ready_s, "first_send_s": time.monotonic() - node.began}
    node.rest()
    return report | {"read_bytes": node.counters()["read_bytes"]}


def sends(node):
    node.load(large_load.send, SEND_RATE, node.options.warmup)
    paced = node.load(large_load.send, SEND_RATE, 2 * node.options.duration)
    return paced | {"capacity": node.capacity(large_load.send, 2 * node.options.duration)}


def pages(node):
    return node.load(large_load.old_page, PAGE_RATE, node.options.duration)


def move(node):
    token = json.loads(node.admin("join-token"))["join_token"]
    node.start(2, f'[join]\npeers = ["{node.cluster.address(PEER, 1)}"]\ntoken = "{token}"\n')
    share_bytes = bytes_in(node.directory / "1") / SHARDS
    with node.measuring() as report:
        node.admin("move", 1, "--from", 1, "--to", 2, "--force")
    if (moved := bytes_in(node.directory / "2/state")) < share_bytes / 2:
        raise BenchError(f"the new replica has only {moved} bytes, so it got no snapshot")
    return report | {"bytes": moved}


def backup(node):
    (target := node.directory / "backups").mkdir(exist_ok=True)
    before = bytes_in(target, "*")
    with node.measuring() as report:
        node.admin("backup", "create", "--store", target.as_uri(), "--rate", UNLIMITED_MB_PER_S)
    return report | {"bytes": bytes_in(target, "*") - before}


def erasure(node):
    """Erases users one after the other, as an app does. The deadline's pass does not begin."""
    with node.measuring() as report:
        for user in random.sample(range(node.users), ERASED_USERS):
            state = node.call("EraseUser", user_id=f"user-{user}")["erasure"]["state"]
            while state == "ERASURE_STATE_RUNNING":
                time.sleep(REST_WINDOW_S)
                state = node.call("GetErasure", user_id=f"user-{user}")["erasure"]["state"]
    return {name: value / ERASED_USERS for name, value in report.items()}


def day(node):
    """The sends of a day, and then its erasures. A backup follows each."""
    count = round(contents(node.directory / "1")["messages"] / HISTORY_DAYS)
    report = {"first_backup": backup(node)}
    for name, call, users, in_flight in (
        ("sends", large_load.send, random.choices(range(node.users), k=count), CAPACITY_IN_FLIGHT[0]),
        ("erasures", large_load.erase, random.sample(range(node.users), DAY_ERASURES), ERASURES_IN_FLIGHT),
    ):
        report[name] = node.load(call, None, OPERATION_LIMIT_S, in_flight=in_flight, users=users)
        report[name]["backup_bytes"] = backup(node)["bytes"]
    return report


def devices(node):
    """Like the paced sends, but each user has a push target, and some users are online."""
    (secret := node.directory / "secret").write_text(f"whsec_{base64.b64encode(random.randbytes(32)).decode()}")
    backend = node.cluster.address(HTTP, 2)
    settings = f'[webhooks]\nurl = "http://{backend}"\nsecret_file = "{secret}"\nevents = ["notification_created"]\n'
    # The devices send no heartbeats.
    settings += '[push]\n[clients]\nheartbeat = "1h"\n'

    # The ample memory only shortens the preparation.
    node.save(store := node.directory / "store")
    with contextlib.ExitStack() as stack:
        node = Node(stack, node.run, store, settings, node.options.large_ample_memory)
        shutil.rmtree(store)
        call, users, in_flight = large_load.set_push_target, range(node.users), CAPACITY_IN_FLIGHT[0]
        if failed := node.load(call, None, OPERATION_LIMIT_S, in_flight=in_flight, users=users)["failed"]:
            raise BenchError(f"{failed} push targets were not set")
        node.rest()
        node.save(store)

    with contextlib.ExitStack() as stack:
        node = Node(stack, node.run, store, settings)
        command = [Path(__file__).with_name("large_devices.py"), node.cluster.address(WEB, 1), backend, node.users]
        with servers.process(command, node.run.log, stdout=subprocess.PIPE) as online:
            if not (count := online.stdout.readline()):
                raise BenchError(f"the devices did not connect:\n{servers.tail(node.run.log)}")
            node.rest()
            # A notification follows its message after some seconds.
            node.load(large_load.send, SEND_RATE, node.options.duration)
            return node.load(large_load.send, SEND_RATE, 2 * node.options.duration) | {"devices": int(count)}


def steady_ttl_s(options):
    return round(options.endurance_minutes * 60 * STEADY_TTL_SHARE)


def steady(node):
    """Measures the capacity that the node always has, and then holds a share of it.

    A node is quicker after its start, while the page cache has most of its memory, and after each compaction.
    """
    minutes, ttl_s = node.options.endurance_minutes, steady_ttl_s(node.options)
    node.connections_min = CAPACITY_IN_FLIGHT[-1]
    window = functools.partial(node.load, large_load.skewed_send, None, ttl_s, in_flight=CAPACITY_IN_FLIGHT[0])
    windows = [window() for _ in range(STEADY_CAPACITY_WINDOWS)]
    capacity = min(windows, key=lambda report: report["per_s"])
    rate = round(STEADY_SHARE * capacity["per_s"])
    thirds = [node.load(large_load.skewed_send, rate, minutes * 60 / 3, drains=False) for _ in range(3)]
    return {"minutes": minutes, "inbox_ttl_s": ttl_s, "windows": windows, "thirds": thirds}


def empty(node):
    """The long load at its rate, on a store with only its busy users."""
    rate = node.run.results.value("large-whole-steady", CARILLON, "thirds", 0, "rate")
    if not rate:
        raise BenchError("the rate is unknown; run the step steady first")
    node.load(large_load.skewed_send, rate, EMPTY_S)
    return node.load(large_load.skewed_send, rate, 2 * EMPTY_S, drains=False)


def measure(run, size, step):
    if step is fill:
        return fill(run, size)
    if step is empty:
        fill(run, size := "empty")
    store = run.options.out / "large-store" / size
    if not (store / "usable").exists():
        raise BenchError(f"{store} is not filled; run the step fill first")
    settings = f'[clients]\ninbox_ttl = "{steady_ttl_s(run.options)}s"\n' if step in (steady, empty) else ""
    memory_mib = run.options.large_ample_memory if step in AMPLE_STEPS else run.options.large_memory
    with contextlib.ExitStack() as stack:
        node = Node(stack, run, store, settings, memory_mib)
        if step is not start:
            node.rest()
        return step(node) | contents(store) | {"memory_mib": memory_mib}


# These steps have ample memory. They and `devices` take long, so they run only on the whole store.
AMPLE_STEPS = (day, steady, empty)
STEPS = {step.__name__: step for step in (fill, start, sends, pages, move, backup, erasure, devices, *AMPLE_STEPS)}


def series(sizes=SIZES, steps=STEPS):
    return [
        Series(f"large-{size}-{name}", (CARILLON,), functools.partial(measure, size=size, step=step), runs_once=True)
        for size in SIZES
        for name, step in STEPS.items()
        if size in sizes and name in steps and (size == "whole" or step not in (devices, *AMPLE_STEPS))
    ]
