#!/usr/bin/env python3
"""Measures the operator with many clusters and Kubernetes nodes, on a control plane alone.

usage: tests/kubernetes/fleet.py OPERATOR_BINARY [CLUSTERS [NODES]]      default: 500 and 5000

It starts and removes the test bed. No Pod runs, so all clusters stay in creation, and the operator
looks at each one every 3 s instead of every 30 s. docs/internals/measured-operations.md has the results.
"""

import concurrent.futures
import json
import os
import re
import subprocess
import sys
import time
import urllib.request
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
BED = ROOT / "tests/kubernetes/cluster"
CACHE = Path(os.environ.get("CARILLON_CACHE", Path.home() / ".cache/carillon"))
CLUSTERS_PATH = "/apis/carillon.dev/v1alpha1/namespaces/default/imclusters"
# Time limit until the operator has created all objects.
CREATED_LIMIT_S = 900
WINDOW_S = 30
WRITES = ("POST", "PUT", "PATCH", "APPLY", "DELETE")
# The kinds that only the operator writes or reads during a window.
KINDS = "pods|persistentvolumeclaims|secrets|configmaps|services|serviceaccounts|imclusters"


class Api:
    """The API server, through `kubectl proxy`."""

    def __init__(self, port: int):
        self.port = port

    def text(self, path: str, body: dict | None = None, method: str | None = None) -> str:
        kind = "merge-patch+json" if method == "PATCH" else "json"
        data = body and json.dumps(body).encode()
        headers = {"content-type": f"application/{kind}"}
        url = f"http://127.0.0.1:{self.port}{path}"
        request = urllib.request.Request(url, data, headers, method=method)
        with urllib.request.urlopen(request, timeout=120) as response:
            return response.read().decode()

    def requests(self) -> tuple[int, int]:
        """The numbers of all requests so far, and of the writes among them."""
        line = rf'apiserver_request_total{{.*,resource="(?:{KINDS})".*verb="(\w+)".*}} (\d+)'
        counts = re.findall(line, self.text("/metrics"))
        writes = sum(int(count) for verb, count in counts if verb in WRITES)
        return sum(int(count) for _, count in counts), writes


def node(number: int) -> dict:
    """A Kubernetes node of the usual size: 20 labels and 50 images."""
    labels = {f"cloud.example.com/label-{label}": "value" for label in range(19)}
    labels["topology.kubernetes.io/zone"] = f"zone-{number % 3}"
    images = [{"names": [f"registry.example.com/{one}@sha256:{one:064}"]} for one in range(50)]
    return {
        "metadata": {"name": f"machine-{number}", "labels": labels},
        "status": {"images": images, "conditions": [{"type": "Ready", "status": "True"}]},
    }


def cluster(number: int) -> dict:
    return {
        "apiVersion": "carillon.dev/v1alpha1",
        "kind": "ImCluster",
        "metadata": {"name": f"team{number}"},
        "spec": {"version": "0.4.0", "storage": {"size": "1Gi"}},
    }


def wait_until(holds, limit_s: float, interval_s: float) -> float:
    began = time.monotonic()
    while not holds():
        if time.monotonic() - began > limit_s:
            sys.exit(f"error: the operator has not finished within {limit_s} s")
        time.sleep(interval_s)
    return time.monotonic() - began


def measure(api: Api, pid: int, clusters: int, nodes: int) -> None:
    def all_have_status() -> bool:
        return all("status" in one for one in json.loads(api.text(CLUSTERS_PATH))["items"])

    def window(what: str) -> None:
        before = api.requests()
        time.sleep(WINDOW_S)
        total, writes = (after - one for one, after in zip(before, api.requests()))
        print(f"{what}: {total * 60 // WINDOW_S} requests a minute, {writes} writes in {WINDOW_S} s")

    def has_settled() -> bool:
        before = api.requests()[1]
        time.sleep(5)
        return api.requests()[1] == before

    created_s = wait_until(all_have_status, CREATED_LIMIT_S, 5)
    created_s += wait_until(has_settled, CREATED_LIMIT_S, 0)
    print(f"{clusters} clusters have all their objects after {created_s:.0f} s")
    window("without a change")
    before = api.requests()[1]
    api.text("/api/v1/nodes", node(nodes))
    time.sleep(WINDOW_S)
    print(f"one more Kubernetes node: {api.requests()[1] - before} writes in {WINDOW_S} s")

    path = f"{CLUSTERS_PATH}/team{clusters // 2}"
    api.text(path, {"spec": {"paused": True}}, "PATCH")
    is_seen = lambda: json.loads(api.text(path))["status"]["observedGeneration"] == 2  # noqa: E731
    print(f"a change is in the status after {wait_until(is_seen, CREATED_LIMIT_S, 0.05):.1f} s")
    peak_kib = re.search(r"VmHWM:\s+(\d+)", Path(f"/proc/{pid}/status").read_text())[1]
    print(f"peak memory: {int(peak_kib) // 1024} MiB")


def main(binary: str, clusters: str = "500", nodes: str = "5000") -> None:
    sys.stdout.reconfigure(line_buffering=True)
    kubectl, processes = BED / "kubectl", []
    subprocess.run([BED / "up"], env=os.environ | {"CONTROL_PLANE_ONLY": "1"}, check=True)
    try:
        # They would only mark the Kubernetes nodes as dead.
        for part in ("controllers", "scheduler", "disks"):
            subprocess.run([BED / "lib/control-plane.sh", "stop-one", part], check=True)
        for definition in ROOT.glob("crds/*.yaml"):
            subprocess.run([kubectl, "create", "--filename", definition], check=True)
        subprocess.run([kubectl, "wait", "--for=condition=Established", "crd", "--all"], check=True)
        proxy = subprocess.Popen([kubectl, "proxy", "--port=0"], stdout=subprocess.PIPE, text=True)
        processes.append(proxy)
        api = Api(int(proxy.stdout.readline().rsplit(":", 1)[1]))
        with concurrent.futures.ThreadPoolExecutor(8) as pool:
            list(pool.map(lambda one: api.text("/api/v1/nodes", node(one)), range(int(nodes))))
            list(pool.map(lambda one: api.text(CLUSTERS_PATH, cluster(one)), range(int(clusters))))
        options = ["--identity=fleet", "--lease-namespace=default", "--listen=127.0.0.1:0", "--log=warn"]
        options.append("--image-repository=carillon.test/node")
        environment = {"KUBECONFIG": str(CACHE / "kubernetes/run/admin.kubeconfig")}
        processes.append(subprocess.Popen([binary, *options], env=environment))
        measure(api, processes[-1].pid, int(clusters), int(nodes))
    finally:
        for process in processes:
            process.kill()
        subprocess.run([BED / "down"], check=True)


if __name__ == "__main__":
    if not 2 <= len(sys.argv) <= 4:
        sys.exit(__doc__)
    main(*sys.argv[1:])
