"""The JavaScript client in Node.js: chat on a cluster that loses a node."""

import json
import pathlib
import subprocess
from collections.abc import Iterator

import pytest
from cluster import Cluster

HERE = pathlib.Path(__file__).parent
NODE_JS = "node"
MESSAGES = 400
SECONDS_MAX = 60


@pytest.fixture(scope="module")
def own_cluster() -> Iterator[Cluster]:
    with Cluster(shards=4) as running:
        yield running


def test_messages_arrive_once_and_in_order_when_node_fails(own_cluster):
    endpoints = [f"http://{node.web}" for node in own_cluster.nodes]
    command = [NODE_JS, HERE / "talk.mjs", str(MESSAGES), *endpoints]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as talk:
        assert talk.stdout is not None
        assert talk.stdout.readline() == '"begun"\n'
        # Both users are connected.
        own_cluster.nodes[0].kill()
        own_cluster.nodes[0].start()
        said, _ = talk.communicate(timeout=SECONDS_MAX)
    told = json.loads(said)
    assert told["streams"] > 1
    assert sorted(told["seqs"]) == list(range(1, MESSAGES + 1))
    in_order = sorted(range(MESSAGES), key=lambda number: told["seqs"][number])
    assert told["heard"] == in_order
    own_cluster.nodes[0].wait_ready()
