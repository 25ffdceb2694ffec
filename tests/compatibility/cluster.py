"""Starts and stops nodes as real processes on free loopback ports.

Each Node owns its process, and stops only the child process that it started. The
data directory is deleted at the end unless CARILLON_TEST_KEEP is set.
"""

import contextlib
import dataclasses
import os
import pathlib
import random
import shutil
import signal
import socket
import subprocess
import tempfile
import time
import urllib.error
import urllib.request

# Below the range that Linux uses for outgoing connections, so that no client can take the port of a
# node before the node listens on it. The tests of `carillon dev` run beside these, on lower ports.
PORTS = range(21_000, 32_000)
PORT_TRIES_MAX = 1_000
READY_SECONDS_MAX = 60.0
STOP_SECONDS_MAX = 30.0
POLL_SECONDS = 0.05
LOG_LINES_SHOWN = 40


class ClusterError(Exception):
    """A node failed. The message has the end of its log."""


def node_binary() -> pathlib.Path:
    """Returns the binary to test, which run.sh has found."""
    return pathlib.Path(os.environ["CARILLON_NODE_BIN"])


def free_ports(count: int) -> list[int]:
    """Returns different free ports. Each one stays bound until the last one is found."""
    with contextlib.ExitStack() as held:
        ports = []
        for _ in range(PORT_TRIES_MAX):
            if len(ports) == count:
                return ports
            taken = held.enter_context(socket.socket(socket.AF_INET, socket.SOCK_STREAM))
            port = random.choice(PORTS)
            try:
                taken.bind(("127.0.0.1", port))
            except OSError:
                continue
            ports.append(port)
        raise ClusterError(f"found fewer than {count} free ports in {PORT_TRIES_MAX} attempts")


@dataclasses.dataclass
class Node:
    """A node: its addresses (host:port), its directory, and its process while it runs."""

    node_id: int
    client: str
    peer: str
    http: str
    web: str
    directory: pathlib.Path
    process: subprocess.Popen | None = None
    # Development mode: no certificates, and no authentication of clients.
    dev: bool = True

    @property
    def log(self) -> pathlib.Path:
        return self.directory / "node.log"

    def start(self) -> None:
        assert self.process is None, f"node {self.node_id} is already running"
        command = [str(node_binary()), "--config", str(self.directory / "node.toml")]
        if self.dev:
            command.append("--dev")
        # The nodes exit when the process of the tests is killed.
        if setpriv := shutil.which("setpriv"):
            command = [setpriv, "--pdeathsig", "KILL", *command]
        # The tests choose the node of each stream.
        env = {**os.environ, "CARILLON_NODE__CLIENTS__REDIRECTS_PER_S": "0"}
        # A busy machine must not make a node shed load: the clients of the tests do not retry.
        env["CARILLON_NODE__CLIENTS__LOAD_SHEDDING_DELAY"] = "0s"
        # A node without data creates the cluster.
        env.setdefault("CARILLON_EXISTING_CLUSTER", "")
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(
                command, env=env, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )

    def signal(self, number: signal.Signals) -> None:
        assert self.process is not None, f"node {self.node_id} is not running"
        self.process.send_signal(number)

    def wait(self) -> int:
        """Waits until the node has stopped, and returns the exit code."""
        assert self.process is not None, f"node {self.node_id} is not running"
        code = self.process.wait(timeout=STOP_SECONDS_MAX)
        self.process = None
        return code

    def kill(self) -> None:
        if self.process is not None:
            self.process.kill()
            self.wait()

    def probe(self, path: str) -> tuple[int, str]:
        """Returns the status (0 without an answer) and the body of a path on the HTTP port."""
        try:
            with urllib.request.urlopen(f"http://{self.http}{path}", timeout=2) as answer:
                return answer.status, answer.read().decode()
        except urllib.error.HTTPError as error:
            with error:
                return error.code, error.read().decode()
        except OSError as error:
            return 0, str(error)

    def wait_ready(self) -> None:
        deadline = time.monotonic() + READY_SECONDS_MAX
        while True:
            status, body = self.probe("/readyz")
            if status == 200:
                return
            code = self.process.poll() if self.process else None
            if code is not None:
                raise ClusterError(f"node {self.node_id} exited with {code}\n{self.log_end()}")
            if time.monotonic() > deadline:
                raise ClusterError(
                    f"node {self.node_id} is not ready after {READY_SECONDS_MAX:.0f} s: "
                    f"{status} {body.strip()}\n{self.log_end()}"
                )
            time.sleep(POLL_SECONDS)

    def log_end(self) -> str:
        lines = self.log.read_text(errors="replace").splitlines() if self.log.exists() else []
        return "\n".join(lines[-LOG_LINES_SHOWN:]) or "(its log is empty)"


class Cluster:
    """The nodes of a cluster. They stop at the end of the `with` block."""

    def __init__(
        self,
        nodes: int = 3,
        shards: int = 16,
        extra: str = "",
        replication_factor: int | None = None,
        dev: bool = True,
    ) -> None:
        """By default, each shard has a replica on each node, and at most three."""
        factor = replication_factor or min(3, nodes)
        self.directory = pathlib.Path(tempfile.mkdtemp(prefix="carillon-compatibility-"))
        ports = iter(free_ports(4 * nodes))
        self.nodes = [
            Node(
                number,
                *(f"127.0.0.1:{next(ports)}" for _ in range(4)),
                directory=self.directory / f"node-{number}",
                dev=dev,
            )
            for number in range(1, nodes + 1)
        ]
        for node in self.nodes:
            node.directory.mkdir()
            shape = f"[cluster]\nshards = {shards}\nreplication_factor = {factor}\n"
            start = f"node_id = {node.node_id}\n"
            self._configure(node, start, f"{self._initial_peers()}{shape}{extra}")

    def _initial_peers(self) -> str:
        return "".join(
            "[[initial_peers]]\n"
            f"node_id = {peer.node_id}\n"
            f'peer_address = "{peer.peer}"\n'
            f'client_address = "{peer.client}"\n'
            for peer in self.nodes
        )

    def _configure(self, node: Node, start: str, sections: str) -> None:
        (node.directory / "node.toml").write_text(
            f"{start}"
            'cluster_name = "compatibility"\n'
            f'data_dir = "{node.directory}"\n'
            "[listen]\n"
            f'client = "{node.client}"\n'
            f'peer = "{node.peer}"\n'
            f'http = "{node.http}"\n'
            f'web = "{node.web}"\n'
            f"{sections}"
        )

    def replacement(self, gone: Node, token: str) -> Node:
        """Returns a new node at the address of a lost one. It joins the cluster when it starts."""
        number = len(self.nodes) + 1
        directory = self.directory / f"node-{number}"
        node = dataclasses.replace(gone, node_id=number, directory=directory, process=None)
        directory.mkdir()
        peers = ", ".join(f'"{peer.peer}"' for peer in self.nodes if peer is not gone)
        self._configure(node, "", f'[join]\npeers = [{peers}]\ntoken = "{token}"\n')
        self.nodes.append(node)
        return node

    def __enter__(self) -> "Cluster":
        try:
            for node in self.nodes:
                node.start()
            for node in self.nodes:
                node.wait_ready()
        except BaseException:
            self.close()
            raise
        return self

    def __exit__(self, failed: type[BaseException] | None, *_: object) -> None:
        if failed is not None:
            for node in self.nodes:
                print(f"---- the end of {node.log}\n{node.log_end()}")
        self.close()

    def close(self) -> None:
        """Kills all running nodes. Other tests cover graceful stops."""
        for node in self.nodes:
            node.kill()
        if os.environ.get("CARILLON_TEST_KEEP"):
            print(f"kept: {self.directory}")
        else:
            shutil.rmtree(self.directory, ignore_errors=True)
