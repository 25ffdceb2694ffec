"""The data directory: who can read it, and where it may be."""

import pathlib
import subprocess

from cluster import Cluster, node_binary
from web import JsonCaller

SECONDS_MAX = 30


def open_to_others(directory: pathlib.Path) -> list[pathlib.Path]:
    found = []
    for path in [directory, *directory.rglob("*")]:
        try:
            found += [path] if path.stat().st_mode & 0o077 else []
        except FileNotFoundError:
            pass
    return found


def test_data_is_private_even_after_a_copy(monkeypatch, tmp_path):
    data = tmp_path / "data"
    data.mkdir(mode=0o755)
    monkeypatch.setenv("CARILLON_NODE__DATA_DIR", str(data))
    with Cluster(nodes=1, shards=1) as cluster:
        node = cluster.nodes[0]
        JsonCaller(node, "alice").say("@bob", "a secret")
        assert open_to_others(data) == []
        node.kill()
        subprocess.run(["chmod", "-R", "go+rX", data], check=True)
        node.start()
        node.wait_ready()
        assert open_to_others(data) == []


def test_directory_with_other_files_keeps_their_modes(monkeypatch, tmp_path):
    other = tmp_path / "notes.txt"
    other.touch()
    for path in (tmp_path, other):
        path.chmod(0o755)
    monkeypatch.setenv("CARILLON_NODE__DATA_DIR", str(tmp_path))
    with Cluster(nodes=1, shards=1):
        assert open_to_others(tmp_path) == [tmp_path, other]


def test_node_can_be_drained_when_its_directory_has_a_long_path(monkeypatch, tmp_path):
    monkeypatch.setenv("CARILLON_NODE__DATA_DIR", str(tmp_path / ("long" * 50)))
    with Cluster(nodes=1, shards=1) as cluster:
        command = [node_binary(), "--dev", "--config", cluster.nodes[0].directory / "node.toml", "drain"]
        done = subprocess.run(command, capture_output=True, text=True, timeout=SECONDS_MAX)
        assert "single node" in done.stdout, done.stderr
