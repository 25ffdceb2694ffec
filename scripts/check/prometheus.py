#!/usr/bin/env python3
"""Checks the alerts and the dashboard in a Prometheus that scrapes a demo cluster. Kills its nodes.

usage: scripts/check/prometheus.py PROMETHEUS CARILLON DIRECTORY

PROMETHEUS and CARILLON are the programs. DIRECTORY/out has the output of `carillon -o json dev --demo`.
scripts/check/live-metrics.sh runs this script.
"""

import json
import os
import pathlib
import re
import signal
import subprocess
import sys
import time
import urllib.error
import urllib.parse
import urllib.request

FILES = pathlib.Path(__file__).resolve().parents[2] / "charts/carillon/files"
ADDRESS = "127.0.0.1:9690"
WAIT_SECONDS_MAX = 60
HISTOGRAMS = ["gateway_send", "gateway_delivery", "gateway_call", "commit", "log_fsync"]
STORED = 'sum(carillon_gateway_sends_total{outcome="stored"})'
# A proxy in the environment must not get requests to this machine.
HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def api(path, **parameters):
    """The data of a response of Prometheus."""
    try:
        return json.load(HTTP.open(f"http://{ADDRESS}/api/v1/{path}?{urllib.parse.urlencode(parameters)}", timeout=30))["data"]
    except urllib.error.HTTPError as error:
        if error.code == 503:
            raise
        sys.exit(f"error: Prometheus rejects {parameters}: {error.read().decode()}")


def values(query):
    """The values of a query that are numbers."""
    return [float(series["value"][1]) for series in api("query", query=query)["result"] if series["value"][1] != "NaN"]


def expect(query, meanwhile=lambda: None):
    """Waits until the query has a result."""
    deadline, last = time.monotonic() + WAIT_SECONDS_MAX, "no result"
    while time.monotonic() < deadline:
        try:
            if values(query):
                return
            last = "no result"
        except OSError as error:
            last = error
        meanwhile()
        time.sleep(0.5)
    sys.exit(f"error: after {WAIT_SECONDS_MAX} s, {query}: {last}")


def start_prometheus(program, nodes, work):
    """Starts a Prometheus that gives the nodes the labels that they have on Kubernetes."""
    targets = [
        {"targets": [node["http_address"]], "labels": {"namespace": "test", "pod": f"node-{node['node_id']}"}} for node in nodes
    ]
    # Alerts fire after a second instead of minutes.
    (work / "alerts.yaml").write_text(re.sub(r"\bfor: \d+[smh]\b", "for: 1s", (FILES / "alerts.yaml").read_text()))
    config = {
        "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
        "rule_files": [str(work / "alerts.yaml")],
        "scrape_configs": [{"job_name": "demo", "static_configs": targets}],
    }
    (work / "prometheus.yaml").write_text(json.dumps(config))
    options = [f"--config.file={work}/prometheus.yaml", f"--storage.tsdb.path={work}/tsdb", f"--web.listen-address={ADDRESS}"]
    return subprocess.Popen([program, *options, "--log.level=error"])


def send_on_each_transport(carillon, node):
    """Sends three messages: with a call, on a stream, and as a browser."""
    to_bob = ["--endpoint", node["client_address"], "--as", "alice", "--to", "bob"]
    for command, text in (["send", *to_bob, "call"], ""), (["chat", *to_bob], "stream\n"):
        subprocess.run([carillon, *command], input=text, text=True, stdout=subprocess.DEVNULL, timeout=30, check=True)
    message = {"conversationId": "@bob", "clientMessageId": os.urandom(8).hex(), "content": {"text": "browser"}}
    headers = {"content-type": "application/json", "carillon-user": "alice"}
    url = f"http://{node['web_address']}/carillon.v1.Chat/SendMessage"
    HTTP.open(urllib.request.Request(url, json.dumps(message).encode(), headers), timeout=30).close()


def check_panels():
    """Runs the queries of all panels. Those with latencies of the nodes must show a number."""
    for panel in json.loads((FILES / "dashboard.json").read_text())["panels"]:
        for target in panel.get("targets", []):
            query = re.sub(r"\$\w+", ".*", target["expr"].replace("$__rate_interval", "5m"))
            # A new cluster has its whole state in memory, so it reads no table file.
            if re.search(r"carillon_(?!operator_|state_read_)\w+_bucket", query) or panel["type"] == "stat":
                expect(query)
            else:
                values(query)


def check(carillon, nodes):
    expect(f"sum(up) == {len(nodes)}")
    expect(f"max(carillon_diagnosis_nodes) == {len(nodes)}")
    (before,) = values(STORED)
    send_on_each_transport(carillon, nodes[0])
    expect(f"{STORED} == {before + 3}")
    acknowledged = 'sum(carillon_gateway_sends_total{outcome=~"stored|duplicate"})'
    expect(f"sum(carillon_gateway_send_duration_seconds_count) == {acknowledged}")

    def send():
        send_on_each_transport(carillon, nodes[0])

    for name in HISTOGRAMS:
        expect(f"sum(rate(carillon_{name}_duration_seconds_count[5m])) > 0", meanwhile=send)
    # An objective has no burn rate if its threshold is not the bound of a bucket.
    for objective in set(re.findall(r"slo: (\w+)", (FILES / "alerts.yaml").read_text())):
        expect(f'carillon:slo_burn_rate{{slo="{objective}", window="3d"}}')
    check_panels()
    expect('absent(ALERTS{alertname=~"Carillon(.*Unavailable|NoDiagnosis|ClusterDown)"})')

    # The first node diagnoses the cluster, so the last one must take over.
    *majority, last = nodes
    for node in majority:
        os.kill(node["pid"], signal.SIGKILL)
    expect('ALERTS{alertname="CarillonShardUnavailable", severity="critical", alertstate="firing"}')
    expect('ALERTS{alertname="CarillonNodeDown", alertstate="firing"}')
    os.kill(last["pid"], signal.SIGKILL)
    expect('ALERTS{alertname="CarillonClusterDown", alertstate="firing"}')
    for group in api("rules")["groups"]:
        for rule in group["rules"]:
            if rule["health"] != "ok":
                sys.exit(f"error: the rule {rule['name']} fails: {rule.get('lastError')}")


def main():
    if len(sys.argv) != 4:
        sys.exit(__doc__)
    program, carillon, work = sys.argv[1], sys.argv[2], pathlib.Path(sys.argv[3])
    lines = map(json.loads, (work / "out").read_text().splitlines())
    nodes = next(line["nodes"] for line in lines if line.get("state") == "ready")
    prometheus = start_prometheus(program, nodes, work)
    # Only deliveries to an open stream are measured.
    chat = [carillon, "chat", "--endpoint", nodes[0]["client_address"], "--as", "bob", "--with", "alice"]
    recipient = subprocess.Popen(chat, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    try:
        check(carillon, nodes)
    finally:
        for process in prometheus, recipient:
            process.kill()
            process.wait()
    print("the histograms, rules and panels work in Prometheus")


main()
