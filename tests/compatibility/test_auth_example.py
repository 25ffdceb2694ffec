"""docs/examples/auth in Chromium, which verifies the node's certificate with the example's CA."""

import contextlib
import pathlib
import re
import shutil
import socket
import subprocess
import sys
from collections.abc import Iterator

import pytest
from browser import PROGRAM, chromium
from client import wait_until
from cluster import Node, free_ports, node_binary

ROOT = pathlib.Path(__file__).parents[2]
PICTURE = ROOT / "node/gateway/src/web/generated/icon.png"
# The ports of the example: the node's four, the page's and the bucket's.
PORTS = ["7410", "7510", "7610", "7810", "7010", "7910"]
START_SECONDS_MAX = 60.0


def copy_example(directory: pathlib.Path) -> list[int]:
    """Copies the example with free ports, and returns these."""
    ports = dict(zip(PORTS, free_ports(len(PORTS))))
    for file in (ROOT / "docs/examples/auth").iterdir():
        if file.is_file():
            copy = pathlib.Path(shutil.copy(file, directory))
            copy.write_text(re.sub("|".join(PORTS), lambda port: str(ports[port[0]]), copy.read_text()))
    return list(ports.values())


def is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


@contextlib.contextmanager
def started(directory: pathlib.Path, *command: object) -> Iterator[subprocess.Popen]:
    with subprocess.Popen(command, cwd=directory) as process:
        try:
            yield process
        finally:
            process.kill()


@pytest.mark.skipif(PROGRAM is None, reason="Chromium is not installed")
@pytest.mark.skipif(shutil.which("certutil") is None, reason="certutil is not installed")
def test_browser_sends_a_picture(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> None:
    *node_ports, page, bucket = copy_example(tmp_path)
    # Chromium reads the CAs of the user from the home directory.
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("CARILLON_NODE__CLIENTS__LOAD_SHEDDING_DELAY", "0s")
    (tmp_path / ".pki/nssdb").mkdir(parents=True)
    database = ["certutil", "-d", f"sql:{tmp_path}/.pki/nssdb"]
    trust = [*database, "-A", "-t", "C,,", "-n", "carillon-example", "-i", "local/ca.pem"]
    for command in (["./setup.sh"], [*database, "-N", "--empty-password"], trust):
        subprocess.run(command, cwd=tmp_path, check=True)
    start_node = '. local/bucket.env && "$0" --config node.toml init && exec "$0" --config node.toml'
    with contextlib.ExitStack() as running:
        for port, command in [(bucket, ["-m", "moto.server", "-p", str(bucket)]), (page, ["app.py"])]:
            running.enter_context(started(tmp_path, sys.executable, *command))
            wait_until(lambda: is_listening(port), START_SECONDS_MAX)
        subprocess.run(["./create-bucket.sh"], cwd=tmp_path, check=True)
        process = running.enter_context(started(tmp_path, "bash", "-c", start_node, node_binary()))
        Node(1, *(f"127.0.0.1:{port}" for port in node_ports), tmp_path, process).wait_ready()

        open_window = running.enter_context(chromium(tmp_path / "profile"))
        bob = open_window(f"http://127.0.0.1:{page}/?as=bob&with=alice")
        bob.shows("#state", "Connected as bob")
        alice = open_window(f"http://127.0.0.1:{page}/?as=alice&with=bob")
        alice.shows("#state", "Connected as alice")
        alice.type("#text", "hello")
        alice.choose_file("#picture", PICTURE)
        alice.click("button")
        alice.wait_for("document.querySelector('#text').value", "")
        bob.shows("li", "alice: hello")
        bob.wait_for("document.querySelector('img')?.naturalWidth > 0", True)
