"""Notifications against what others wrote: http-ece, ntfy, node-apn, and Google's schema of FCM."""

import base64
import json
import os
import pathlib
import re
import socket
import subprocess
import urllib.request
from collections.abc import Iterator

import grpc
import http_ece
import pytest
from carillon.v1 import backend_pb2 as backend
from carillon.v1 import backend_pb2_grpc
from carillon.v1 import chat_pb2 as chat
from client import CALL_SECONDS_MAX, Caller, rejected, unique, wait_until
from cluster import Cluster, free_ports, node_binary
from cryptography.hazmat.primitives.asymmetric import ec
from google.protobuf import json_format

HERE = pathlib.Path(__file__).parent
NODE_JS = "node"
TOOLS = pathlib.Path(os.environ["CARILLON_PUSH_TOOLS"])


class Providers:
    """The fake providers of tests/src/push, with one device of each."""

    def __init__(self, process: subprocess.Popen) -> None:
        self.process = process
        started = json.loads(process.stdout.readline())
        self.config, self.apns, self.devices = started["config"], started["apns"], started["devices"]

    def target(self, device: str) -> chat.SetPushTargetRequest:
        return json_format.ParseDict(self.devices[device]["request"], chat.SetPushTargetRequest())

    def last_body(self, device: str) -> bytes:
        print(file=self.process.stdin, flush=True)
        state = json.loads(self.process.stdout.readline())
        assert state["violations"] == []
        return base64.b64decode(state["bodies"][device][-1])

    def decrypt(self, device: str, payload: bytes) -> chat.Notification:
        number = int.from_bytes(base64.b64decode(self.devices[device]["private_key"]), "big")
        key = ec.derive_private_key(number, ec.SECP256R1())
        plain = http_ece.decrypt(payload, private_key=key, auth_secret=self.target(device).auth_secret)
        return json_format.Parse(plain, chat.Notification())


@pytest.fixture(scope="module")
def providers() -> Iterator[Providers]:
    command = [node_binary().parent / "examples" / "push-providers"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        yield Providers(process)


@pytest.fixture(scope="module")
def own_cluster(providers) -> Iterator[Cluster]:
    with Cluster(nodes=1, shards=1, extra=providers.config) as running:
        yield running


@pytest.fixture
def ann(own_cluster, open_channel) -> Caller:
    return Caller(open_channel(own_cluster.nodes[0].client), unique("ann"))


@pytest.fixture
def notify(own_cluster, open_channel, ann):
    """Sets the only target of Ann, and returns the result of a test notification."""
    stub = backend_pb2_grpc.BackendStub(open_channel(own_cluster.nodes[0].client))

    def send(target: chat.SetPushTargetRequest) -> chat.PushResult:
        target.device_id = "phone"
        ann.SetPushTarget(target)
        request = backend.TestPushTargetsRequest(user_id=ann.user)
        (device,) = stub.TestPushTargets(request, timeout=CALL_SECONDS_MAX).devices
        return device.push_target.last_result

    return send


@pytest.fixture
def ntfy(tmp_path) -> Iterator[str]:
    """Returns the URL of an ntfy server."""
    if not (TOOLS / "ntfy").exists():
        pytest.skip("ntfy is not installed")
    port = free_ports(1)[0]
    config = tmp_path / "server.yml"
    config.write_text(f"listen-http: 127.0.0.1:{port}\n")

    def listens() -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    with subprocess.Popen([TOOLS / "ntfy", "serve", "--config", config]) as server:
        try:
            wait_until(listens)
            yield f"http://127.0.0.1:{port}"
        finally:
            server.kill()


def check_schema(value: object, schema: dict, schemas: dict) -> None:
    """Checks a value against a schema of Google's discovery format."""
    schema = schemas[schema["$ref"]] if "$ref" in schema else schema
    assert isinstance(value, {"object": dict, "string": str, "boolean": bool}[schema["type"]]), value
    assert value in schema.get("enum", [value]), value
    if schema.get("format") == "google-duration":
        assert re.fullmatch(r"\d+(\.\d+)?s", value), value
    for name, field in value.items() if isinstance(value, dict) else ():
        known = schema.get("properties", {}).get(name) or schema.get("additionalProperties")
        assert known, f"the schema has no field {name}"
        check_schema(field, known, schemas)


@pytest.mark.parametrize("device", ["Apns", "ApnsSandbox", "Fcm", "WebPush"])
def test_http_ece_decrypts_the_payload_of_each_transport(own_cluster, providers, ann, notify, device):
    result = notify(providers.target(device))
    assert result.outcome == chat.PushResult.ACCEPTED, result
    payload = providers.last_body(device)
    if device != "WebPush":
        body = json.loads(payload)
        data = body["message"]["data"] if device == "Fcm" else body
        payload = base64.b64decode(data["carillon"], validate=True)
    assert providers.decrypt(device, payload).user_id == ann.user


@pytest.mark.parametrize("field", ["fid", "token"])
def test_fcm_request_matches_googles_schema(own_cluster, providers, notify, field):
    target = providers.target("Fcm")
    setattr(target.fcm, field, target.fcm.fid)
    result = notify(target)
    assert result.outcome == chat.PushResult.ACCEPTED, result
    api = json.loads((TOOLS / "fcm.v1.json").read_text())
    method = api["resources"]["projects"]["resources"]["messages"]["methods"]["send"]
    body = json.loads(providers.last_body("Fcm"))
    assert field in body["message"]
    check_schema(body, method["request"], api["schemas"])


def test_ntfy_carries_unified_push(own_cluster, providers, ann, notify, ntfy):
    target = providers.target("WebPush")
    target.web_push_url = "https://10.0.0.1/upAbCdEf123456?up=1"
    with rejected(grpc.StatusCode.INVALID_ARGUMENT, "INVALID_PUSH_TARGET"):
        ann.SetPushTarget(target)
    target.web_push_url = f"{ntfy}/upAbCdEf123456?up=1"
    result = notify(target)
    assert (result.outcome, result.status) == (chat.PushResult.ACCEPTED, 200), result
    with urllib.request.urlopen(f"{ntfy}/upAbCdEf123456/json?poll=1", timeout=CALL_SECONDS_MAX) as answer:
        payload = base64.b64decode(json.load(answer)["message"])
    assert providers.decrypt("WebPush", payload).user_id == ann.user


def test_fake_apns_accepts_node_apn(providers):
    production, sandbox = (providers.target(device).apns.token for device in ["Apns", "ApnsSandbox"])
    given = json.dumps(providers.apns | {"tokens": [production, sandbox]})
    environment = os.environ | {"NODE_PATH": str(TOOLS / "node_modules")}
    printed = subprocess.check_output([NODE_JS, HERE / "apn.cjs", given], env=environment, timeout=60)
    assert json.loads(printed) == {"sent": [production], "failed": ["BadDeviceToken"]}
    assert json.loads(providers.last_body("Apns"))["aps"]["alert"] == "Hello"
