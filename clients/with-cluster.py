#!/usr/bin/env python3
"""Runs a command while a node runs, whose URL is in $CARILLON_ENDPOINT. $CARILLON_WEB_ENDPOINT is its web port.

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
# The examples of docs/sdks/feeds.md filter by this attribute.
SEARCH = '[search]\n[search.attributes]\nprice = "number"\n'
# The tests receive notifications on a port of their own.
PUSH = """[push]
delay = "100ms"
allowed_private_hosts = ["127.0.0.0/8"]
[push.web]
key_file = "{key}"
subject = "mailto:tests@example.com"
"""


def push_section(directory: str) -> str:
    key = f"{directory}/vapid.pem"
    subprocess.run(["openssl", "ecparam", "-genkey", "-noout", "-name", "prime256v1", "-out", key], check=True)
    return PUSH.format(key=key)


os.environ.setdefault("CARILLON_NODE_BIN", f"{os.environ['CARILLON_BIN_DIR']}/carillon-node")
with (
    tempfile.TemporaryDirectory() as media,
    tempfile.TemporaryDirectory() as keys,
    Cluster(
        nodes=1, shards=2, extra=f'{CLIENTS}{push_section(keys)}[media]\nstore = "file://{media}"\n{SEARCH}'
    ) as cluster,
):
    os.environ["CARILLON_ENDPOINT"] = f"http://{cluster.nodes[0].client}"
    os.environ["CARILLON_WEB_ENDPOINT"] = f"http://{cluster.nodes[0].web}"
    status = subprocess.call(sys.argv[1:])
    if status != 0:
        print(f"---- the end of the node's log\n{cluster.nodes[0].log_end()}")
sys.exit(status)
