"""Runs a node with a media store and search, prints the URLs of its web and gRPC ports, and ends with its input."""

import os
import sys
import tempfile
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[4] / "tests/compatibility"))
from cluster import Cluster

# Tests and benchmarks fill a user's conversations at once, on a machine that may be busy.
CLIENTS = """[clients]
sends_per_s = 0
calls_per_s = 0
device_sends_per_s = 0
device_calls_per_s = 0
conversation_sends_per_s = 0
work_ms_per_s = 0
load_shedding_delay = "0s"
"""

os.environ.setdefault("CARILLON_NODE_BIN", f"{os.environ['CARILLON_BIN_DIR']}/carillon-node")
with tempfile.TemporaryDirectory() as media:
    extra = f'{CLIENTS}[media]\nstore = "file://{media}"\n[search]\n{sys.argv[1]}'
    with Cluster(nodes=1, shards=2, extra=extra) as cluster:
        print(f"http://{cluster.nodes[0].web} http://{cluster.nodes[0].client}", flush=True)
        # Each line of the input crashes the node.
        for _ in sys.stdin:
            cluster.nodes[0].kill()
            cluster.nodes[0].start()
            cluster.nodes[0].wait_ready()
            print("restarted", flush=True)
