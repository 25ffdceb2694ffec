"""Starts and stops the clusters of a benchmark: Carillon with and without TLS, and NATS JetStream."""

import contextlib
import dataclasses
import json
import os
import signal
import subprocess
import tempfile
import time
import urllib.request
from pathlib import Path

START_LIMIT_S = 90
CALL_LIMIT_S = 10
POLL_INTERVAL_S = 0.1
LOG_LINES_SHOWN = 15
# Server N listens on the base + N + one of these, as with `carillon dev`.
CLIENT, PEER, HTTP, WEB = 0, 100, 200, 400
SHARDS_PER_NODE = 2
# The settings of the caller's own cluster must not reach the benchmark's.
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith("CARILLON_")}
NODE_SETTINGS = {name: value for name, value in os.environ.items() if name.startswith("CARILLON_NODE__")}
# Each measurement creates its cluster.
NEW_CLUSTER = "--existing-cluster="


class BenchError(Exception):
    """A measurement has failed. The others continue."""


def tail(log):
    return "\n".join(log.read_text(errors="replace").splitlines()[-LOG_LINES_SHOWN:])


@contextlib.contextmanager
def process(command, log, environment=ENVIRONMENT, stdout=None, **options):
    """Runs a command until the block ends. Then kills it with its children: their data is temporary."""
    with log.open("a") as output:
        child = subprocess.Popen(
            [str(word) for word in command],
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=stdout or output,
            stderr=output,
            start_new_session=True,
            **options,
        )
    try:
        yield child
    finally:
        if child.poll() is None:
            os.killpg(child.pid, signal.SIGKILL)
            child.wait()


def output_of(*command, timeout=CALL_LIMIT_S, **options):
    done = subprocess.run(command, env=ENVIRONMENT, capture_output=True, text=True, timeout=timeout, **options)
    if done.returncode != 0:
        raise BenchError(f"{' '.join(map(str, command))} failed: {done.stderr.strip()}")
    return done.stdout


@dataclasses.dataclass
class Cluster:
    """Running servers."""

    directory: Path
    port_base: int
    size: int
    # The options with which `carillon bench` reaches the servers.
    options: list = dataclasses.field(default_factory=list)
    servers: dict = dataclasses.field(default_factory=dict)
    # The arguments of `start` for each server.
    starts: dict = dataclasses.field(default_factory=dict)

    @property
    def numbers(self):
        return range(1, self.size + 1)

    def address(self, kind, number):
        return f"127.0.0.1:{self.port_base + kind + number}"

    def addresses(self, kind):
        return ",".join(self.address(kind, number) for number in self.numbers)

    def pids(self):
        return ",".join(str(server.pid) for server in self.servers.values())

    def get(self, number, path):
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with direct.open(f"http://{self.address(HTTP, number)}{path}", timeout=CALL_LIMIT_S) as response:
            return response.read().decode()

    def check_running(self):
        for log, server in self.servers.items():
            if server.poll() is not None:
                raise BenchError(f"server {log.stem} exited with {server.returncode}:\n{tail(log)}")

    def wait_until(self, check, limit_s=START_LIMIT_S):
        """Repeats a check until it raises no error."""
        deadline = time.monotonic() + limit_s
        while True:
            time.sleep(POLL_INTERVAL_S)
            self.check_running()
            try:
                return check()
            except (OSError, subprocess.TimeoutExpired, BenchError) as error:
                if time.monotonic() > deadline:
                    raise BenchError(f"the cluster is not ready after {limit_s} s: {error}") from error

    def start(self, stack, number, command, environment=ENVIRONMENT):
        log = self.directory / f"{number}.log"
        self.servers[log] = stack.enter_context(process(command, log, environment))
        self.starts[number] = (stack, number, command, environment)

    def start_again(self, number):
        self.start(*self.starts[number])


def new_cluster(stack, options, size):
    # Not in /tmp, which may be in memory: syncs would cost nothing.
    directory = stack.enter_context(tempfile.TemporaryDirectory(prefix="cluster-", dir=options.out))
    return Cluster(Path(directory), options.port_base, size)


def write_credentials(directory, cli):
    """Creates a CA, certificates for the nodes and an operator, and an API key. Returns their settings."""

    def openssl(arguments):
        output_of("openssl", *arguments.split(), cwd=directory)

    key = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
    usage = "-addext keyUsage=critical,keyCertSign"
    openssl(f"req -x509 {key} {usage} -days 2 -subj /CN=bench-ca -keyout ca.key -out ca.pem")
    for role in ("node", "admin"):
        (directory / "extensions").write_text(
            f"subjectAltName=URI:carillon://bench/{role}/bench,IP:127.0.0.1\nextendedKeyUsage=serverAuth,clientAuth\n"
        )
        openssl(f"req -new {key} -subj /CN={role} -keyout {role}.key -out {role}.csr")
        openssl(f"x509 -req -in {role}.csr -CA ca.pem -CAkey ca.key -days 2 -extfile extensions -out {role}.pem")
    scopes = "chat.read,chat.write,users"
    api_key = json.loads(output_of(cli, "-o", "json", "api-key", "create", "bench", "--scope", scopes))
    (directory / "token").write_text(api_key["secret"])
    (directory / "api-keys.toml").write_text(api_key["entry"])
    return (
        f'[tls]\nca = "{directory}/ca.pem"\ncertificate = "{directory}/node.pem"\nkey = "{directory}/node.key"\n'
        f'[auth]\napi_keys = "{directory}/api-keys.toml"\n'
    )


def node_toml(cluster, number, worker_threads=1):
    # The cluster assigns the ids of nodes that join later.
    node_id = f"node_id = {number}" if number in cluster.numbers else ""
    return f"""{node_id}
cluster_name = "bench"
data_dir = "{cluster.directory}/{number}"
# The nodes and the load generator share the machine.
worker_threads = {worker_threads}
[listen]
client = "{cluster.address(CLIENT, number)}"
peer = "{cluster.address(PEER, number)}"
http = "{cluster.address(HTTP, number)}"
web = "{cluster.address(WEB, number)}"
"""


def initial_peers(cluster, shards):
    text = f"[cluster]\nshards = {shards}\nreplication_factor = {min(3, cluster.size)}\n"
    for peer in cluster.numbers:
        text += f'[[initial_peers]]\nnode_id = {peer}\npeer_address = "{cluster.address(PEER, peer)}"\n'
        text += f'client_address = "{cluster.address(CLIENT, peer)}"\n'
    return text


@contextlib.contextmanager
def carillon(options, node, size=3, tls=False, settings="", worker_threads=1):
    """A new cluster of this `carillon-node`, in which each shard has its preferred leader."""
    cli = options.binaries / "carillon"
    with contextlib.ExitStack() as stack:
        cluster = new_cluster(stack, options, size)
        directory = cluster.directory
        cluster.options = ["--endpoint", cluster.addresses(CLIENT)]
        admin = list(cluster.options)
        if tls:
            settings += write_credentials(directory, cli)
            cluster.options += ["--ca", directory / "ca.pem", "--token-file", directory / "token"]
            admin += ["--ca", directory / "ca.pem"]
            admin += ["--certificate", directory / "admin.pem", "--key", directory / "admin.key"]
        for number in cluster.numbers:
            config = directory / f"{number}.toml"
            peers = initial_peers(cluster, size * SHARDS_PER_NODE)
            config.write_text(node_toml(cluster, number, worker_threads) + peers + settings)
            command = [node, "--config", config, NEW_CLUSTER, *([] if tls else ["--dev"])]
            cluster.start(stack, number, command, ENVIRONMENT | NODE_SETTINGS)

        def check_leaders():
            for number in cluster.numbers:
                cluster.get(number, "/readyz")
            for shard in json.loads(output_of(cli, *admin, "-o", "json", "admin", "shards"))["shards"]:
                if shard.get("shard_id") and shard.get("leader_node_id") != shard["preferred_leader_node_id"]:
                    raise BenchError(f"the preferred node does not lead shard {shard['shard_id']}")

        cluster.wait_until(check_leaders)
        yield cluster


@contextlib.contextmanager
def nats(options):
    """A new cluster of three NATS servers that sync each message."""
    with contextlib.ExitStack() as stack:
        cluster = new_cluster(stack, options, 3)
        cluster.options = ["--nats", cluster.addresses(CLIENT)]
        routes = ", ".join(f"nats://{cluster.address(PEER, number)}" for number in cluster.numbers)
        for number in cluster.numbers:
            config = cluster.directory / f"{number}.conf"
            config.write_text(f"""server_name: n{number}
listen: {cluster.address(CLIENT, number)}
http: {cluster.address(HTTP, number)}
jetstream {{ store_dir: "{cluster.directory}/{number}", sync_interval: always }}
cluster {{ name: bench, listen: {cluster.address(PEER, number)}, routes: [{routes}] }}
""")
            cluster.start(stack, number, [options.nats_server, "--config", config])

        def check_leader():
            views = [json.loads(cluster.get(number, "/jsz")).get("meta_cluster", {}) for number in cluster.numbers]
            followers = [replica for view in views for replica in view.get("replicas", []) if replica["current"]]
            if not all(view.get("leader") for view in views) or len(followers) < cluster.size - 1:
                raise BenchError("JetStream has no leader with two followers")

        cluster.wait_until(check_leader)
        yield cluster
