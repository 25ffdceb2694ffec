"""Web pages in Chromium: the app of clients/examples/minimal, and the chat of `carillon dev`."""

import functools
import http.server
import pathlib
import struct
import threading
import zlib
from collections.abc import Callable, Iterator

import pytest
from browser import PROGRAM, Window, chromium, element
from client import direct
from cluster import Cluster
from web import JsonCaller

CLIENTS = pathlib.Path(__file__).parents[2] / "clients"
WIDTH, HEIGHT = 240, 120

pytestmark = pytest.mark.skipif(PROGRAM is None, reason="Chromium is not installed")


@pytest.fixture(scope="module")
def cluster(tmp_path_factory) -> Iterator[Cluster]:
    """A cluster of one node with a media store, as `carillon dev` has it."""
    store = tmp_path_factory.mktemp("media")
    with Cluster(nodes=1, shards=4, extra=f'[media]\nstore = "file://{store}"\n') as running:
        yield running


@pytest.fixture
def open_window(tmp_path) -> Iterator[Callable[[str], Window]]:
    with chromium(tmp_path / "profile") as open_one:
        yield open_one


@pytest.fixture
def app(cluster) -> Iterator[str]:
    """Serves the example as its README tells, and returns its URL."""
    handler = functools.partial(http.server.SimpleHTTPRequestHandler, directory=CLIENTS)
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        port = cluster.nodes[0].web.split(":")[1]
        yield f"http://127.0.0.1:{server.server_port}/examples/minimal/?port={port}"
        server.shutdown()


def png() -> bytes:
    """Returns a picture with a grey gradient."""
    header = b"IHDR" + struct.pack(">IIBBBBB", WIDTH, HEIGHT, 8, 0, 0, 0, 0)
    pixels = b"IDAT" + zlib.compress((b"\0" + bytes(range(WIDTH))) * HEIGHT)
    return b"\x89PNG\r\n\x1a\n" + b"".join(
        struct.pack(">I", len(chunk) - 4) + chunk + struct.pack(">I", zlib.crc32(chunk))
        for chunk in (header, pixels, b"IEND")
    )


def send(window: Window, text: str) -> None:
    window.type("#text", text)
    window.click("form button")


def test_example_has_under_150_lines():
    lines = (CLIENTS / "examples/minimal/index.html").read_text().splitlines()
    assert len(lines) < 150
    assert max(map(len, lines)) <= 120


def test_two_users_can_chat_in_example(cluster, app, open_window, tmp_path):
    node = cluster.nodes[0]
    alice, bob = JsonCaller(node, "alice"), JsonCaller(node, "bob")
    alice.UpdateProfile(update={"name": "Alice"})
    bob.UpdateProfile(update={"name": "Bob"})
    alice.say(alice.create(bob, name="Team"), "Lunch?")
    left = open_window(f"{app}&as={alice.user}&with={bob.user}")
    right = open_window(f"{app}&as={bob.user}")

    send(left, "helo")
    right.shows("nav b", "Alice", "Team")
    right.shows("nav small", "helo", "Lunch?")
    right.shows("nav mark", "1", "1")
    right.click("nav button")
    right.shows("article p", "helo")
    right.shows("nav mark", "1")

    right.click(".reaction")
    left.shows(".reaction:not(.own)", "👍 1")
    left.click(".reaction")
    for window in (left, right):
        window.shows(".reaction.own", "👍 2")
    left.run("window.prompt = () => '<b>hello</b>'")
    left.click(".edit")
    right.shows("article p", "<b>hello</b>")
    right.shows("nav small", "<b>hello</b>", "Lunch?")

    (tmp_path / "view.png").write_bytes(png())
    right.choose_file("#file", tmp_path / "view.png")
    send(right, "The view from here")
    left.shows("article p", "The view from here", "<b>hello</b>")
    left.wait_for(f"{element('article small')}.textContent.split(',')[0]", "Bob")
    left.wait_for(f"{element('article img')}.naturalWidth", WIDTH)

    # Both pages reconnect, and watch the conversation again.
    node.kill()
    node.start()
    node.wait_ready()
    conversation = direct(alice.user, bob.user)
    alice.DeleteReaction(conversation_id=conversation, seq=1, reaction="👍")
    left.shows(".reaction:not(.own)", "👍", "👍 1")
    right.shows(".reaction.own", "👍 1")
    for window in (left, right):
        window.shows("#problem", "")
    right.save_screenshot(tmp_path / "example.png")


def test_chat_page_shows_messages_and_their_changes(cluster, open_window):
    node = cluster.nodes[0]
    alice, bob = JsonCaller(node, "alice"), JsonCaller(node, "bob")
    window = open_window(f"http://{node.web}/?as={alice.user}&with={bob.user}")
    window.wait_for(f"{element('#text')}.placeholder", f"Message to {bob.user}")
    send(window, "hello")
    window.shows("main p.own:not(.waits)", "hello")
    window.shows("nav button", bob.user)
    bob.AddReaction(conversation_id=f"@{alice.user}", seq=1, reaction="👍")
    window.shows("main p.own small", "👍 1")
    alice.DeleteMessage(conversation_id=f"@{bob.user}", seq=1)
    window.shows("main p", "(deleted)")
