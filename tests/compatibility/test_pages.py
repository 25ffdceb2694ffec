"""The web chat and /carillon.js in the node's binary. clients/web-chat/tests tests the chat's functions."""

import pathlib

import pytest
import requests
from browser import PROGRAM, chromium
from web import JsonCaller

GENERATED = pathlib.Path(__file__).parents[2] / "node/gateway/src/web/generated"


@pytest.mark.parametrize(
    ("path", "file", "content_type"),
    [
        ("", "index.html", "text/html; charset=utf-8"),
        ("manifest.webmanifest", "manifest.webmanifest", "application/manifest+json"),
        ("icon.png", "icon.png", "image/png"),
        *((file.name, file.name, "text/css; charset=utf-8") for file in GENERATED.glob("*.css")),
        *(
            (file.name, file.name, "text/javascript; charset=utf-8")
            for file in sorted(GENERATED.glob("*.js"))
        ),
    ],
)
def test_node_serves_built_files(cluster, path, file, content_type):
    answer = requests.get(f"http://{cluster.nodes[0].web}/{path}", timeout=10)
    assert answer.headers["content-type"] == content_type
    assert answer.content == (GENERATED / file).read_bytes()


@pytest.mark.skipif(PROGRAM is None, reason="Chromium is not installed")
def test_chat_page_opens_first_conversation(cluster, tmp_path):
    node = cluster.nodes[0]
    alice, bob = JsonCaller(node, "alice"), JsonCaller(node, "bob")
    bob.say(f"@{alice.user}", "hello")
    with chromium(tmp_path / "profile") as open_window:
        open_window(f"http://{node.web}/?as={alice.user}").shows(".carillon-text", "hello")
