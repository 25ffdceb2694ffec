"""Plays the examples of the protocol against a new cluster, in the order that docs/chat/README.md lists.

A comment such as `// SendMessageRequest from alice` begins an example. A page may leave out
fields of an answer. Its times, tokens and "…" stand for any value.
"""

import contextlib
import json
import pathlib
import re
import subprocess
import time
from collections.abc import Iterator
from typing import NamedTuple

import requests
from client import WAIT_SECONDS_MAX
from cluster import Cluster
from websockets.sync import client as websocket

DOCS = pathlib.Path(__file__).resolve().parents[2] / "docs"
FIRST_PAGE = DOCS / "chat/README.md"
NEXT_PAGE = re.compile(r"^\d+\. \[.*\]\((.*)\)$", re.MULTILINE)
BLOCK = re.compile(r"^```jsonc\n(.*?)^```", re.DOTALL | re.MULTILINE)
LABEL = re.compile(r"^// (\w+)(?: (?:from|to) (\w+))?.*\n", re.MULTILINE)
TIMES = ("_at_ms",)
# Inboxes and the search index follow their conversations a moment later, so these calls are
# repeated until they match.
INBOX_READS = ("ListConversations", "Search", "Sync")
CALLS = re.compile(r"^```console\n((?:\$ .*\n)*\$ carillon call .*\n)```", re.MULTILINE)
DECLARATIONS = re.compile(r"^```toml\n(\[search\.attributes\]\n.*?)^```", re.DOTALL | re.MULTILINE)


class Example(NamedTuple):
    type: str
    user: str | None
    value: dict


def blocks(page: pathlib.Path) -> list[str]:
    return BLOCK.findall(page.read_text(encoding="utf-8"))


def pages() -> list[pathlib.Path]:
    """The first page, and those of its numbered list."""
    links = NEXT_PAGE.findall(FIRST_PAGE.read_text(encoding="utf-8"))
    return [FIRST_PAGE, *((FIRST_PAGE.parent / link).resolve() for link in links)]


def examples() -> Iterator[Example]:
    for block in (block for page in pages() for block in blocks(page)):
        parts = LABEL.split(block)[1:]
        for name, user, text in zip(parts[::3], parts[1::3], parts[2::3]):
            yield Example(name, user, json.loads(text))


class Story:
    """The users of the page, with their streams and the tokens that they have got."""

    def __init__(self, address: str, opened: contextlib.ExitStack) -> None:
        self.address = address
        self.opened = opened
        self.tokens: dict[str, str] = {}
        self.sockets: dict[str, websocket.ClientConnection] = {}
        self.unmatched: dict[str, list[dict]] = {}

    def matches(self, shown: object, actual: object, name: str = "") -> bool:
        if isinstance(shown, dict):
            return isinstance(actual, dict) and all(
                key in actual and self.matches(value, actual[key], key)
                for key, value in shown.items()
            )
        if isinstance(shown, list):
            if name == "profiles":
                actual = sorted(actual, key=lambda profile: profile["user_id"])
            return len(shown) == len(actual) and all(map(self.matches, shown, actual))
        if name.endswith("_token"):
            self.tokens[shown] = actual
        if name.endswith((*TIMES, "_token")) or shown == "…":
            return type(shown) is type(actual)
        return shown == actual

    def call(self, request: Example, shown: Example) -> None:
        method = request.type.removesuffix("Request")
        assert shown.type in (f"{method}Response", "Error"), request
        body = {
            name: self.tokens.get(value, value) if isinstance(value, str) else value
            for name, value in request.value.items()
        }
        url = f"http://{self.address}/carillon.v1.Chat/{method}"
        headers = {"carillon-user": request.user}
        deadline = time.monotonic() + WAIT_SECONDS_MAX
        while True:
            answer = requests.post(url, json=body, headers=headers, timeout=WAIT_SECONDS_MAX)
            if answer.ok == (shown.type != "Error") and self.matches(shown.value, answer.json()):
                return
            may_repeat = method in INBOX_READS and time.monotonic() < deadline
            assert may_repeat, f"the page shows {shown.value}, the node answers {answer.text}"
            time.sleep(0.05)

    def connect(self, user: str, hello: dict) -> None:
        url = f"ws://{self.address}/carillon.v1.Chat/Connect"
        socket = websocket.connect(url, subprotocols=["carillon.v1.json"])
        self.sockets[user] = self.opened.enter_context(socket)
        self.unmatched[user] = []
        socket.send(json.dumps(hello))

    def hello(self, frame: Example, shown: Example) -> None:
        """Opens a stream once the inbox has the entries that the welcome reports."""
        head = {"inbox_head": shown.value["welcome"]["inbox_head"]}
        self.call(Example("SyncRequest", frame.user, {}), Example("SyncResponse", None, head))
        self.connect(frame.user, frame.value)
        self.receive(shown)

    def send(self, frame: Example) -> None:
        if frame.user not in self.sockets:
            self.connect(frame.user, {"hello": {"user_id": frame.user, "device_id": "page"}})
            self.receive(Example("ServerFrame", frame.user, {"welcome": {}}))
        self.sockets[frame.user].send(json.dumps(frame.value))

    def receive(self, shown: Example) -> None:
        """Waits for a frame. Frames of different kinds may come in another order."""
        frames = self.unmatched[shown.user]
        while not (found := [one for one in frames if self.matches(shown.value, one)]):
            try:
                frames.append(json.loads(self.sockets[shown.user].recv(timeout=WAIT_SECONDS_MAX)))
            except TimeoutError:
                raise AssertionError(f"the page shows {shown.value}, got {frames}") from None
        frames.remove(found[0])


def test_first_page_lists_all_pages_with_examples():
    assert set(pages()) == {page for page in DOCS.rglob("*.md") if blocks(page)}


def test_node_answers_as_the_examples_show():
    declared = DECLARATIONS.search((DOCS / "chat/attributes.md").read_text(encoding="utf-8"))[1]
    with Cluster(nodes=1, shards=2, extra=declared) as cluster, contextlib.ExitStack() as opened:
        story = Story(cluster.nodes[0].web, opened)
        remaining = examples()
        for example in remaining:
            if example.type == "ServerFrame":
                story.receive(example)
            elif example.type != "ClientFrame":
                story.call(example, next(remaining))
            elif "hello" in example.value:
                story.hello(example, next(remaining))
            else:
                story.send(example)
        assert story.sockets, "the page has no examples of frames"


def test_node_accepts_the_commands_of_the_pages():
    # The shell resolves the quotes and variables, and prints the user, the method and the request.
    script = 'carillon() { echo "$3 $4 $5"; }\n'
    for page in sorted(DOCS.glob("chat/*.md")):
        commands = "".join(CALLS.findall(page.read_text(encoding="utf-8")))
        script += re.sub(r"(?m)^\$ ", "", commands)
    calls = subprocess.check_output(["bash", "-ec", script], text=True).splitlines()
    assert calls
    with Cluster(nodes=1, shards=2) as cluster:
        for call in calls:
            user, method, request = call.split(" ", 2)
            url = f"http://{cluster.nodes[0].web}/carillon.v1.Chat/{method}"
            headers, body = {"carillon-user": user}, json.loads(request or "{}")
            deadline = time.monotonic() + WAIT_SECONDS_MAX
            # A call may need the delivery of the one before it.
            while True:
                answer = requests.post(url, json=body, headers=headers, timeout=WAIT_SECONDS_MAX)
                if answer.ok:
                    break
                assert time.monotonic() < deadline, f"{call}: {answer.text}"
                time.sleep(0.1)
