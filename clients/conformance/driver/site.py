"""A running cluster as the scenarios use it: its configuration, calls, tokens and metrics."""

import asyncio
import contextlib
import json
import pathlib
import re
import shutil
import signal
import ssl
import time
from collections.abc import AsyncIterator

import httpx
from certificates import CertificateAuthority
from cluster import Cluster, Node, node_binary
from signers import Signers
from websockets.asyncio import client as websocket
from websockets.exceptions import WebSocketException

from . import Failure, push
from .proxy import Tls
from .scenario import calls

SHARDS = 3
# Fewer than 256 inbox entries expire an hour late, so the short TTL affects only longer scenarios.
# The long election timeouts keep the leaders in place on a busy machine.
SETTINGS = """[raft]
heartbeat_interval = "400ms"
election_timeout_min = "1600ms"
election_timeout_max = "2s"
[clients]
drain_time = "1s"
inbox_ttl = "1s"
session_queue_bytes_max = 65536
load_shedding_delay = "0s"
"""
# The rates allow bursts of ten times as many.
SECURED_CLIENTS = (
    'heartbeat = "3s"\nsends_per_s = 2\ndevice_sends_per_s = 2\ncan_add = "everyone"\n'
)
# The page of the runner `chromium`.
ORIGIN = "http://localhost"
TOKEN_SECONDS = 3_600
CALL_SECONDS_MAX = 30
RETRY_SECONDS = 0.1
SENDS_IN_FLIGHT_MAX = 200


class Rejected(Failure):
    """The cluster rejected a call of the driver."""

    def __init__(self, method: str, error: dict) -> None:
        super().__init__(f"{method} failed: {error}")
        self.reason = error["details"][0]["debug"].get("reason")


class Site:
    """`development` has three nodes and media; `secured` has one node, tokens and rate limits."""

    def __init__(self, kind: str, directory: pathlib.Path, wait_seconds: float) -> None:
        directory.mkdir()
        self._wait_seconds = wait_seconds
        self._ca = self._signers = None
        self._backups = directory / "backups"
        if kind == "development":
            (directory / "media").mkdir()
            media = f'[media]\nstore = "file://{directory}/media"\n'
            self.cluster = Cluster(shards=SHARDS, extra=SETTINGS + media)
        else:
            self._ca, self._signers = CertificateAuthority(directory), Signers(directory)
            certificate, key = self._ca.issue("carillon://compatibility/node/n1", "IP:127.0.0.1")
            self._chain, self._key = directory / "chain.pem", key
            self._chain.write_text(certificate.read_text() + self.ca_pem())
            self._jwks = directory / "jwks.json"
            self._jwks.write_text(self._signers.jwks())
            sections = (
                f'[tls]\nca = "{self._ca.certificate}"\n'
                f'certificate = "{certificate}"\nkey = "{key}"\n'
                f'[auth]\njwks = "{self._jwks}"\nclock_skew = "0s"\n'
                f'[web]\norigins = ["{ORIGIN}"]\n'
            )
            extra = SETTINGS + SECURED_CLIENTS + sections + push.section(directory)
            self.cluster = Cluster(nodes=1, shards=1, extra=extra, dev=False)
        tls = self.tls("web")
        self.http = httpx.AsyncClient(
            verify=tls.to_node if tls else False, timeout=CALL_SECONDS_MAX, trust_env=False
        )
        self._paused: set[int] = set()

    def ca_pem(self) -> str | None:
        return self._ca and self._ca.certificate.read_text()

    def tls(self, port: str) -> Tls | None:
        """Returns the TLS settings for a node's `client` or `web` port, if it has TLS."""
        if self._ca is None:
            return None
        to_node = ssl.create_default_context(cafile=self._ca.certificate)
        to_node.verify_flags &= ~ssl.VERIFY_X509_STRICT
        to_device = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        to_device.load_cert_chain(self._chain, self._key)
        for context in to_device, to_node:
            context.set_alpn_protocols(["h2" if port == "client" else "http/1.1"])
        return Tls(to_device, to_node)

    def token(self, user: str, seconds: int = TOKEN_SECONDS) -> str | None:
        if self._signers is None:
            return None
        return self._signers.token("HS256", sub=user, exp=int(time.time()) + seconds)

    def live_nodes(self) -> list[Node]:
        nodes = self.cluster.nodes
        return [node for node in nodes if node.process and node.node_id not in self._paused]

    async def call(self, user: str, method: str, **request: object) -> dict:
        """Makes a call as a user, and retries by the contract's rule."""
        headers = {"carillon-user": user}
        if token := self.token(user):
            headers["authorization"] = f"Bearer {token}"
        deadline = time.monotonic() + self._wait_seconds
        while True:
            url = (
                f"http{'s' if self._ca else ''}://{self.live_nodes()[-1].web}{calls()[method].path}"
            )
            try:
                response = await self.http.post(url, json=request, headers=headers)
            except httpx.TransportError as error:
                problem = repr(error)
            else:
                if response.is_success:
                    return response.json()
                if "google.rpc.RetryInfo" not in response.text:
                    raise Rejected(method, response.json())
                problem = response.text
            if time.monotonic() > deadline:
                raise Failure(f"{method} still fails after {self._wait_seconds} s: {problem}")
            await asyncio.sleep(RETRY_SECONDS)

    @contextlib.asynccontextmanager
    async def stream(self, node: Node, user: str, device: str) -> AsyncIterator:
        """Opens a stream in development mode, and reads its welcome."""
        url = f"ws://{node.web}/carillon.v1.Chat/Connect"
        async with websocket.connect(
            url, subprotocols=["carillon.v1.json"], proxy=None, max_queue=None
        ) as socket:
            await socket.send(json.dumps({"hello": {"user_id": user, "device_id": device}}))
            await asyncio.wait_for(socket.recv(), self._wait_seconds)
            yield socket

    async def send(self, user: str, requests: list[dict]) -> list[int]:
        """Sends messages in their order, and returns their seqs."""
        seqs: dict[int, int] = {}
        # A stream lets the cluster store many messages at once. Calls repeat what it leaves.
        if len(requests) > 2 and self._ca is None:
            with contextlib.suppress(OSError, WebSocketException, asyncio.TimeoutError):
                await self._send_on_stream(user, requests, seqs)
        for index, request in enumerate(requests):
            if index not in seqs:
                seqs[index] = (await self.call(user, "SendMessage", **request))["seq"]
        return [seqs[index] for index in range(len(requests))]

    async def _send_on_stream(self, user: str, requests: list[dict], seqs: dict[int, int]) -> None:
        padded = "attachments" in requests[0]["content"]
        in_flight_max = 10 if padded else SENDS_IN_FLIGHT_MAX
        async with self.stream(self.live_nodes()[-1], user, "driver") as socket:
            sent = 0
            while len(seqs) < len(requests):
                while sent < min(len(requests), len(seqs) + in_flight_max):
                    await socket.send(json.dumps({"request_id": sent + 1, "send": requests[sent]}))
                    sent += 1
                frame = json.loads(await asyncio.wait_for(socket.recv(), CALL_SECONDS_MAX))
                if "error" in frame:
                    return
                if ack := frame.get("send_ack"):
                    seqs[ack["request_id"] - 1] = ack["seq"]

    async def counts(self) -> dict[tuple[int, str, str], int]:
        """Returns each process's counters of `resyncs`, `disconnects` and `sends`, by label."""
        counts = {}
        for node in self.live_nodes():
            pid = node.process.pid
            text = (await self.http.get(f"http://{node.http}/metrics")).text
            pattern = r'gateway_(resyncs|disconnects|sends)_total\{\w+="(\w+)"\} (\d+)'
            for metric, label, count in re.findall(pattern, text):
                counts[pid, metric, label] = int(count)
        return counts

    async def disturb(self, action: str, number: int | None) -> None:
        """Runs one of the steps that act on a node, or without a number on the cluster."""
        if number is None:
            await getattr(self, f"_{action}")()
            return
        node = self.cluster.nodes[number - 1]
        match action:
            case "kill_node":
                node.kill()
            case "drain_node":
                node.signal(signal.SIGTERM)
                await asyncio.to_thread(node.wait)
            case "start_node":
                # Not in another thread: a node dies with the thread that started it.
                node.start()
                await asyncio.to_thread(node.wait_ready)
            case "pause_node":
                node.signal(signal.SIGSTOP)
                self._paused.add(number)
            case "resume_node":
                node.signal(signal.SIGCONT)
                self._paused.discard(number)

    async def _rotate_key(self) -> None:
        """Replaces the key of the tokens, and waits until the node has reloaded it."""
        self._signers.rotate()
        written = self._jwks.with_suffix(".new")
        written.write_text(self._signers.jwks())
        written.replace(self._jwks)
        deadline = time.monotonic() + self._wait_seconds
        while True:
            try:
                await self.call("driver", "ListDevices")
                return
            except Rejected:
                if time.monotonic() > deadline:
                    raise
            await asyncio.sleep(RETRY_SECONDS)

    async def _back_up(self) -> None:
        """Creates a backup in development mode, instead of any earlier one."""
        shutil.rmtree(self._backups, ignore_errors=True)
        self._backups.mkdir()
        command = await asyncio.create_subprocess_exec(
            node_binary().with_name("carillon"),
            *("admin", "backup", "create", "--store", f"file://{self._backups}"),
            *("--endpoint", ",".join(node.client for node in self.live_nodes())),
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.STDOUT,
        )
        try:
            output, _ = await asyncio.wait_for(command.communicate(), self._wait_seconds)
        except TimeoutError:
            command.kill()
            raise Failure(f"the backup is not complete after {self._wait_seconds} s") from None
        if command.returncode != 0:
            raise Failure(f"the backup failed: {output.decode()}")

    async def _restore(self) -> None:
        """Replaces the cluster by a new one at the same addresses, which starts from the backup."""
        section = f'[restore]\nstore = "file://{self._backups}"\n'
        self._paused.clear()
        for node in self.cluster.nodes:
            node.kill()
            path = node.directory / "node.toml"
            config, log = path.read_text().removesuffix(section), node.log.read_bytes()
            shutil.rmtree(node.directory)
            node.directory.mkdir()
            path.write_text(config + section)
            node.log.write_bytes(log)
        await self.repair()

    async def repair(self) -> None:
        """Resumes and starts the nodes that a scenario has left paused or dead."""
        for number in list(self._paused):
            await self.disturb("resume_node", number)
        for node in self.cluster.nodes:
            if node.process is None:
                node.start()
        for node in self.cluster.nodes:
            await asyncio.to_thread(node.wait_ready)
