"""`make run-kubernetes` as a newcomer uses it, with a real browser. run.sh runs this on the test bed.

kind, k3d and minikube need Docker. Their stand-ins record the arguments, and load into the test bed.
"""

import contextlib
import json
import os
import pathlib
import re
import subprocess

import pytest
import requests

from browser import PROGRAM, chromium
from cluster import free_ports
from page import Page

ROOT = pathlib.Path(__file__).parents[2]
SCRIPT = "scripts/run-kubernetes.sh"
COMMAND_SECONDS_MAX = 600
STATE = """helm history carillon --namespace carillon-system --output json
    kubectl get pods,secrets,imc --namespace carillon-demo \
        --output custom-columns=UID:.metadata.uid,GENERATION:.metadata.generation"""
STAND_IN = """#!/bin/bash
images() { "$CARILLON_BED/node" shell 1 ctr --namespace k8s.io images list --quiet; }
case $* in
    "image list"*) images ;;
    exec*inspecti*) images | grep -Fx "$(cut -d ' ' -f 3 <<<"${!#}")" ;;
    *) echo "${0##*/} $*" && "$CARILLON_BED/load" "${!#}" ;;
esac
"""


def shell(command: str, *, succeeds: bool = True) -> str:
    streams = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
    ended = subprocess.run(["bash", "-ec", command], cwd=ROOT, timeout=COMMAND_SECONDS_MAX, **streams)
    assert (ended.returncode == 0) == succeeds, f"{command}\n{ended.stdout}"
    return ended.stdout


@contextlib.contextmanager
def started(*command: str, until: str):
    """Runs a command, and yields its output through the line that has a text."""
    with subprocess.Popen(command, cwd=ROOT, stdout=subprocess.PIPE, text=True) as process:
        try:
            output = ""
            while until not in output:
                line = process.stdout.readline()
                assert line, f"{command} has ended:\n{output}"
                output += line
            yield output
        finally:
            process.terminate()


@pytest.fixture(autouse=True)
def free_port(monkeypatch):
    monkeypatch.setenv("PORT", str(*free_ports(1)))


def kubeconfig(directory: pathlib.Path, name: str, server: str, **context: object) -> str:
    """Returns the variable for a kubeconfig with one context."""
    clusters = [{"name": name, "cluster": {"server": server}}]
    contexts = [{"name": name, "context": {"cluster": name, **context}}]
    file = directory / "kubeconfig"
    file.write_text(json.dumps({"clusters": clusters, "contexts": contexts, "current-context": name}))
    return f"KUBECONFIG={file}"


def test_readme_shows_the_example():
    example = (ROOT / "docs/examples/kubernetes/chat.yaml").read_text()
    assert example.partition("\n")[2] in (ROOT / "README.md").read_text()


@pytest.mark.parametrize("name", ["production", "kind-production"])
@pytest.mark.parametrize("options", ["", "CONTEXT={}", "REGISTRY=registry.invalid"])
def test_remote_context_needs_its_name_and_a_registry(tmp_path, name, options):
    variable = kubeconfig(tmp_path, name, "https://kubernetes.invalid:6443")
    assert "nothing was changed" in shell(f"{variable} {options.format(name)} {SCRIPT} run", succeeds=False)


@pytest.mark.skipif(PROGRAM is None, reason="Chromium is not installed")
def test_two_users_chat_during_all_suggested_commands(tmp_path):
    with started(SCRIPT, "run", until="clean-kubernetes") as output, chromium(tmp_path) as open_window:
        urls = re.findall(r"http://\S+", output)
        alice, bob = (Page(open_window("data:,")) for _ in urls)
        alice.load(urls[0])
        bob.load(urls[1])
        bob.wait_for("document.querySelector('.carillon-picture img')?.naturalWidth", 640)
        select, console, *commands = re.findall(r"^  (\S.*?) +# ", output, re.MULTILINE)
        assert len(commands) == 4, output
        with started("bash", "-ec", f"unset KUBECONFIG; {select}; exec {console}", until="/#/login/"):
            pass
        for command in commands:
            shell(f"unset KUBECONFIG; {select}; {command}")
            alice.send(f"after {command}")
            bob.sees(".carillon-message", f"after {command}")

        token = urls[0].replace("?as=", "token/")
        assert requests.get(token, headers={"Host": "attacker.example"}, timeout=30).status_code == 403

        before = shell(STATE)
        with started(SCRIPT, "run", until="clean-kubernetes") as output:
            assert re.search(r"^chat +5 +5 ", output, re.MULTILINE), output
            assert shell(STATE) == before
            bob.send("after the second run")
            alice.sees(".carillon-message", "after the second run")


def test_removal_leaves_what_others_made():
    shell("kubectl apply --namespace default --filename docs/examples/kubernetes/chat.yaml")
    assert "ImCluster default/chat" in shell(f"{SCRIPT} remove", succeeds=False)
    shell("kubectl get deployment carillon --namespace carillon-system")
    shell("kubectl delete imc chat --namespace default")

    shell("kubectl create namespace carillon-demo")
    assert "did not make" in shell(f"{SCRIPT} run", succeeds=False)
    shell(f"{SCRIPT} remove")
    kinds = "namespaces,crds,clusterroles,clusterrolebindings,validatingadmissionpolicies"
    assert shell(f"kubectl get {kinds} --output name | grep carillon") == "namespace/carillon-demo\n"
    shell("kubectl delete namespace carillon-demo")


@pytest.mark.parametrize(
    "name, load",
    [
        ("kind-one", "kind load image-archive --name one"),
        ("k3d-one", "k3d image import --cluster one"),
        ("one", "minikube image load --profile one"),
    ],
)
def test_local_cluster_gets_the_images_from_its_tool(tmp_path, monkeypatch, name, load):
    tool = tmp_path / load.split()[0]
    for program in tool, tmp_path / "docker":
        program.write_text(STAND_IN)
        program.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    extensions = [{"name": "context_info", "extension": {"provider": f"{tool.name}.sigs.k8s.io"}}]
    with started("kubectl", "proxy", "--port=0", until="\n") as proxy:
        variable = kubeconfig(tmp_path, name, f"http://{proxy.split()[-1]}", extensions=extensions)
        assert shell(f"{variable} {SCRIPT} install").count(load) == 2
