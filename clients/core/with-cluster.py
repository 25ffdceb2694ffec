#!/usr/bin/env python3
"""Runs a command while a node in development mode runs. CARILLON_ENDPOINT has its address.

clients/core/with-cluster.py COMMAND...
"""

import os
import pathlib
import subprocess
import sys
import tempfile

sys.dont_write_bytecode = True
sys.path.insert(
    0, str(pathlib.Path(__file__).resolve().parents[2] / "tests/compatibility")
)
from cluster import Cluster

os.environ.setdefault(
    "CARILLON_NODE_BIN", f"{os.environ['CARILLON_BIN_DIR']}/carillon-node"
)
with tempfile.TemporaryDirectory() as media:
    sections = f'[clients]\nload_shedding_delay = "0s"\n[media]\nstore = "file://{media}"\n[search]\n'
    with Cluster(nodes=1, shards=2, extra=sections) as cluster:
        os.environ["CARILLON_ENDPOINT"] = f"http://{cluster.nodes[0].client}"
        code = subprocess.call(sys.argv[1:])
sys.exit(code)
