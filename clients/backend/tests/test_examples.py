"""The examples, and their copies in docs/backend."""

import json
import os
import pathlib
import re
import socket
import subprocess
import time
import urllib.error
import urllib.request

import pytest
from carillon_backend import v1
from cluster import POLL_SECONDS, Cluster, free_ports
from runner import LANGUAGES, WAIT_S, Program, command_line, start
from secured import API_KEY, WEBHOOK_SECRET, Post

PACKAGES = pathlib.Path(__file__).parent.parent
NAMES = {"python": "Python", "go": "Go", "java": "Java", "node": "Node.js"}
HELLO_LINES_MAX = 10
# Imports, also those in a block of Go, and empty lines.
NO_CODE = re.compile(r'^(import |from |\t(\w+ )?"|\)?$)')


def wait_for_port(program: Program, port: int) -> None:
    deadline = time.monotonic() + WAIT_S
    while True:
        with socket.socket() as probe:
            if probe.connect_ex(("127.0.0.1", port)) == 0:
                return
        assert program.process.poll() is None and time.monotonic() < deadline
        time.sleep(POLL_SECONDS)


def deliver(post: Post, port: int) -> int:
    request = urllib.request.Request(
        f"http://127.0.0.1:{port}/chat-events", post.body, post.headers
    )
    try:
        with urllib.request.urlopen(request, timeout=WAIT_S) as response:
            return response.status
    except urllib.error.HTTPError as error:
        with error:
            return error.code


def test_hello_examples_write_to_a_development_cluster():
    with Cluster(nodes=1, shards=1) as cluster:
        (node,) = cluster.nodes
        for language in LANGUAGES:
            command = [*command_line(language, "hello"), f"http://{node.client}"]
            subprocess.run(command, check=True, timeout=WAIT_S)
        request = urllib.request.Request(
            f"http://{node.web}/carillon.v1.Chat/ListMessages",
            b'{"conversation_id": "@acme"}',
            {"carillon-user": "alice", "content-type": "application/json"},
        )
        with urllib.request.urlopen(request, timeout=WAIT_S) as response:
            page = json.load(response)
    texts = [message["content"]["text"] for message in reversed(page["messages"])]
    assert texts == [f"Hello from {NAMES[language]}!" for language in LANGUAGES]


@pytest.mark.parametrize("language", LANGUAGES)
def test_hello_example_has_ten_lines_besides_its_imports(language):
    files = (PACKAGES / language).glob("examples/**/*.*")
    (file,) = [file for file in files if re.search(r"/[Hh]ello(/main)?\.\w+$", str(file))]
    code = [line for line in file.read_text().splitlines() if not NO_CODE.match(line)]
    assert len(code) <= HELLO_LINES_MAX


@pytest.mark.parametrize("language", LANGUAGES)
def test_examples_send_and_receive_a_message(language, secured, dead_endpoint, tmp_path):
    (tmp_path / "ca.pem").write_text(secured.ca)
    (tmp_path / "token-key.pem").write_text(secured.keys["EdDSA"])
    settings = {
        "CARILLON_ENDPOINTS": f"{dead_endpoint},{secured.endpoint}",
        "CARILLON_API_KEY": API_KEY,
    }
    token = subprocess.check_output(
        command_line(language, "send"),
        cwd=tmp_path,
        env=os.environ | settings,
        text=True,
        timeout=WAIT_S,
    ).strip()
    text = f"Welcome from {NAMES[language]}!"
    assert secured.texts("@acme", token)[-1] == text
    request = v1.GetProfilesRequest(user_ids=["acme"])
    assert (
        secured.call("Chat/GetProfiles", request, v1.GetProfilesResponse, token).profiles[0].name
        == "Acme"
    )

    post = secured.receiver.wait_for(text)
    (port,) = free_ports(1)
    command = command_line(language, "receive")
    with start(command, PORT=str(port), CARILLON_WEBHOOK_SECRET=WEBHOOK_SECRET) as receiver:
        wait_for_port(receiver, port)
        assert deliver(Post(post.body.replace(b"Welcome", b"Goodbye"), post.headers), port) == 401
        assert deliver(post, port) == 200
        while (line := receiver.line()) != text:
            assert "Goodbye" not in line


def test_pages_have_the_tested_examples():
    pages = "".join(page.read_text() for page in (PACKAGES / "../../docs/backend").glob("*.md"))
    copies = dict(
        re.findall(r"\(\.\./\.\./clients/backend/(\S+)\):\n\n```\w+\n(.*?)```", pages, re.DOTALL)
    )
    files = (file for file in PACKAGES.glob("*/examples/**/*.*") if file.suffix != ".pyc")
    assert copies == {str(file.relative_to(PACKAGES)): file.read_text() for file in files}
