#!/usr/bin/env python3
"""Runs a command while a node runs, whose URL is in $CARILLON_ENDPOINT.

clients/with-cluster.py COMMAND [ARGUMENT...]
"""

import os
import subprocess
import sys
import tempfile
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "tests/compatibility"))
from cluster import Cluster

# The machine may be busy, and these tests are not about overload.
CLIENTS = '[clients]\nload_shedding_delay = "0s"\n'

os.environ.setdefault("CARILLON_NODE_BIN", f"{os.environ['CARILLON_BIN_DIR']}/carillon-node")
with (
    tempfile.TemporaryDirectory() as media,
    Cluster(nodes=1, shards=2, extra=f'{CLIENTS}[media]\nstore = "file://{media}"\n[search]\n') as cluster,
):
    os.environ["CARILLON_ENDPOINT"] = f"http://{cluster.nodes[0].client}"
    status = subprocess.call(sys.argv[1:])
    if status != 0:
        print(f"---- the end of the node's log\n{cluster.nodes[0].log_end()}")
sys.exit(status)
