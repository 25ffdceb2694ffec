"""A cluster as `carillon dev` starts it, its users, and a server for static files."""

import contextlib
import functools
import http.server
import json
import os
import pathlib
import socket
import threading
import time
import uuid
from collections.abc import Callable, Iterable, Iterator
from unittest import mock

import requests
from websockets.exceptions import ConnectionClosed
from websockets.sync import client as websocket

import cluster as clusters
from browser import POLL_SECONDS, WAIT_SECONDS_MAX

GENERATED = pathlib.Path(__file__).parents[3] / "node/gateway/src/web/generated"
# With this variable, the tests use the built page without a new build of the node.
IS_PAGE_FROM_FILES = bool(os.environ.get("CARILLON_PAGE_FROM_FILES"))
# The page tries the two ports on each side of its own.
NEIGHBOURS = 2


def wait_until(holds: Callable[[], object], what: object) -> None:
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    while not holds():
        assert time.monotonic() < deadline, f"timed out waiting for {what() if callable(what) else what}"
        time.sleep(POLL_SECONDS)


class QuietHandler(http.server.SimpleHTTPRequestHandler):
    def log_message(self, *_: object) -> None:
        pass


@contextlib.contextmanager
def serve(directory: pathlib.Path, port: int = 0) -> Iterator[str]:
    """Serves files, and yields their URL."""
    handler = functools.partial(QuietHandler, directory=directory)
    with http.server.ThreadingHTTPServer(("127.0.0.1", port), handler) as server:
        threading.Thread(target=server.serve_forever, args=[0.05], daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}/"
        finally:
            server.shutdown()


def consecutive_ports(count: int) -> range:
    for _ in range(clusters.PORT_TRIES_MAX):
        (first,) = clusters.free_ports(1)
        with contextlib.suppress(OSError), contextlib.ExitStack() as held:
            for port in range(first, first + count):
                held.enter_context(socket.socket()).bind(("127.0.0.1", port))
            return range(first, first + count)
    raise clusters.ClusterError(f"found no {count} free consecutive ports")


class Site:
    """Nodes with search, a media store and consecutive web ports, and the URL of their web chat."""

    def __init__(self, nodes: int, media: pathlib.Path, sections: str = "") -> None:
        # Each node has four ports, and its web port is the last. The others come from the start of the range.
        free = consecutive_ports(4 * nodes + 2 * NEIGHBOURS + 1)
        web = free[3 * nodes + NEIGHBOURS + 1 :]
        ports = [port for index in range(nodes) for port in (*free[3 * index : 3 * index + 3], web[index])]
        with mock.patch.object(clusters, "free_ports", return_value=ports):
            self.cluster = clusters.Cluster(
                nodes, shards=4, extra=f'[search]\n[media]\nstore = "file://{media}"\n{sections}'
            )
        self.nodes = self.cluster.nodes
        self._page_port = web[0] - 1 if IS_PAGE_FROM_FILES else web[0]
        self.url = f"http://127.0.0.1:{self._page_port}/"
        self._files = contextlib.ExitStack()

    def _serve_files(self) -> None:
        if IS_PAGE_FROM_FILES:
            self._files.enter_context(serve(GENERATED, self._page_port))

    @contextlib.contextmanager
    def running(self) -> Iterator[Site]:
        with self.cluster, self._files:
            self._serve_files()
            yield self

    @contextlib.contextmanager
    def unreachable(self) -> Iterator[None]:
        """Kills everything that the page could reach, and starts it again afterwards."""
        self._files.close()
        for node in self.nodes:
            node.kill()
        try:
            yield
        finally:
            for node in self.nodes:
                node.start()
            for node in self.nodes:
                node.wait_ready()
            self._serve_files()


class User:
    """A new user with a name, who makes calls: `alice.call("ListMessages", conversation_id="team")`."""

    def __init__(self, site: Site, name: str) -> None:
        self.id = f"{name.split()[0].lower()}-{uuid.uuid4().hex[:8]}"
        self.url = f"{site.url}?as={self.id}"
        self._address = site.nodes[0].web
        self.call("UpdateProfile", update={"name": name})

    def call(self, method: str, **request: object) -> dict:
        """Makes a call, and repeats it after transient errors."""
        url, headers = f"http://{self._address}/carillon.v1.Chat/{method}", {"carillon-user": self.id}
        deadline = time.monotonic() + WAIT_SECONDS_MAX
        while True:
            try:
                answer = requests.post(url, json=request, headers=headers, timeout=WAIT_SECONDS_MAX)
                if answer.ok:
                    return answer.json()
                assert "google.rpc.RetryInfo" in answer.text, answer.text
                failure = answer.text
            except requests.ConnectionError as error:
                failure = error
            assert time.monotonic() < deadline, failure
            time.sleep(POLL_SECONDS)

    def say(self, conversation: str, text: str, **content: object) -> int:
        request = {"client_message_id": uuid.uuid4().hex, "content": {"text": text, **content}}
        return self.call("SendMessage", conversation_id=conversation, **request)["seq"]

    def create_group(self, name: str, *members: User) -> str:
        request = {"request_id": uuid.uuid4().hex, "name": name, "member_ids": [one.id for one in members]}
        return self.call("CreateConversation", **request)["conversation"]["conversation_id"]

    def wait_until_found(self, query: str) -> None:
        """Waits for the search index, which follows the messages with a delay."""
        wait_until(lambda: self.call("Search", query=query).get("hits"), f"a message with {query}")

    @contextlib.contextmanager
    def _open_stream(self) -> Iterator[tuple[websocket.ClientConnection, dict]]:
        """Yields a stream and its limits. A busy node rejects streams for a while."""
        url = f"ws://{self._address}/carillon.v1.Chat/Connect"
        hello = {"hello": {"user_id": self.id, "device_id": "test", "platform": "test"}}
        deadline = time.monotonic() + WAIT_SECONDS_MAX
        while True:
            with websocket.connect(url, subprotocols=["carillon.v1.json"], max_queue=None) as stream:
                with contextlib.suppress(ConnectionClosed):
                    stream.send(json.dumps(hello))
                frame = json.loads(stream.recv(WAIT_SECONDS_MAX))
                if "welcome" in frame:
                    yield stream, frame["welcome"]["limits"]
                    return
            assert time.monotonic() < deadline, frame
            time.sleep(POLL_SECONDS)

    def say_many(self, messages: Iterable[tuple[str, str]]) -> None:
        """Sends (conversation, text) pairs in order on a stream, which is faster than calls."""
        in_flight: dict[int, dict] = {}
        with self._open_stream() as (stream, limits):

            def wait_for_answers(in_flight_max: int) -> None:
                while len(in_flight) > in_flight_max:
                    frame = json.loads(stream.recv(WAIT_SECONDS_MAX))
                    if ack := frame.get("send_ack"):
                        del in_flight[ack["request_id"]]
                    elif error := frame.get("error"):
                        assert "retry_delay_ms" in error, error
                        self.call("SendMessage", **in_flight.pop(error["request_id"]))

            for number, (conversation, text) in enumerate(messages, 1):
                wait_for_answers(limits["sends_in_flight_max"] - 1)
                ids = {"conversation_id": conversation, "client_message_id": uuid.uuid4().hex}
                in_flight[number] = {**ids, "content": {"text": text}}
                stream.send(json.dumps({"request_id": number, "send": in_flight[number]}))
            wait_for_answers(0)
