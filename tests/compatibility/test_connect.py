"""Connect-ES as a client, and the request ids of all responses. See docs/sdks/http.md."""

import os
import pathlib
import socket
import ssl
import subprocess
import time

import grpc
import pytest
import requests
from carillon.v1 import chat_pb2 as chat
from carillon.v1 import chat_pb2_grpc
from certificates import CertificateAuthority
from client import unique, wait_until
from cluster import Cluster, Node
from google.protobuf.descriptor_pb2 import FileDescriptorSet
from signers import Signers
from web import OWN

HERE = pathlib.Path(__file__).parent
NODE_JS = "node"
SECONDS_MAX = 120
ANONYMOUS_LINES_PER_MINUTE_MAX = 60


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    """A node with TLS, the file of its CA, and a token of carla."""
    ca, signers = CertificateAuthority(tmp_path_factory.mktemp("ca")), Signers(tmp_path_factory.mktemp("keys"))
    certificate, key = ca.issue("carillon://compatibility/node/n1", "IP:127.0.0.1")
    jwks = ca.directory / "jwks.json"
    jwks.write_text(signers.jwks())
    sections = (
        f'[tls]\nca = "{ca.certificate}"\ncertificate = "{certificate}"\nkey = "{key}"\n'
        f'[auth]\njwks = "{jwks}"\n[clients]\nload_shedding_delay = "0s"\n'
    )
    token = signers.token("EdDSA", sub="carla", exp=int(time.time()) + 600)
    with Cluster(nodes=1, shards=1, extra=sections, dev=False) as running:
        yield running.nodes[0], str(ca.certificate), token


def connect_es(scenario: str, node: Node, ca: str = "", token: str = "") -> None:
    files = FileDescriptorSet()
    for file in [*chat.DESCRIPTOR.dependencies, chat.DESCRIPTOR]:
        file.CopyToProto(files.file.add())
    # Python's stubs leave out the names for JSON.
    messages = [message for file in files.file for message in file.message_type]
    for message in messages:
        messages.extend(message.nested_type)
        for field in message.field:
            first, *others = field.name.split("_")
            field.json_name = first + "".join(word.capitalize() for word in others)
    urls = [f"{'https' if ca else 'http'}://{address}" for address in (node.web, node.client)]
    env = {"NODE_PATH": f"{os.environ['CARILLON_CONNECT_ES']}/node_modules", "NODE_EXTRA_CA_CERTS": ca}
    command = [NODE_JS, HERE / "connect.cjs", scenario, *urls, unique("alice"), token]
    subprocess.run(command, input=files.SerializeToString(), env=env, check=True, timeout=SECONDS_MAX)


def line_with(node: Node, request_id: str) -> str:
    def found() -> list[str]:
        return [line for line in node.log.read_text().splitlines() if request_id in line]

    return wait_until(found)[0]


def test_connect_es_works_without_tls(cluster):
    connect_es("calls", cluster.nodes[0])


def test_connect_es_works_with_tls(secured):
    connect_es("calls", *secured)


def test_unread_responses_of_strangers_are_limited_while_users_call(secured):
    connect_es("unread", *secured)


def test_client_with_both_versions_gets_the_one_with_websockets(secured):
    node, ca, _ = secured
    context = ssl.create_default_context(cafile=ca)
    context.set_alpn_protocols(["h2", "http/1.1"])
    host, port = node.web.split(":")
    with context.wrap_socket(socket.create_connection((host, int(port))), server_hostname=host) as stream:
        assert stream.selected_alpn_protocol() == "http/1.1"


@pytest.mark.parametrize("kind", [None, "application/json", "application/x-www-form-urlencoded"])
def test_call_without_fields_needs_no_body(cluster, kind):
    url = f"http://{cluster.nodes[0].web}/carillon.v1.Chat/GetServerInfo"
    answer = requests.post(url, headers={"carillon-user": unique("alice"), "content-type": kind}, timeout=10)
    assert answer.status_code == 200, answer.text
    assert answer.json()


def test_pages_may_send_a_traceparent_and_read_the_request_id(cluster):
    url = f"http://{cluster.nodes[0].web}/carillon.v1.Chat/SendMessage"
    asked = requests.options(url, headers={"origin": OWN, "access-control-request-method": "POST"}, timeout=10)
    assert "traceparent" in asked.headers["access-control-allow-headers"]
    failed = requests.post(url, json={}, headers={"origin": OWN}, timeout=10)
    assert failed.headers["access-control-expose-headers"] == "x-request-id"
    assert failed.headers["x-request-id"]


def test_log_has_the_failed_calls_of_users_although_a_stranger_floods(secured):
    node, ca, token = secured
    url = f"https://{node.web}/carillon.v1.Chat/ListMessages"
    with requests.Session() as stranger:
        flood = {stranger.post(url, json={}, verify=ca, timeout=10).headers["x-request-id"] for _ in range(200)}
    assert len(flood) == 200

    trace = "ab" * 16
    headers = {"authorization": f"Bearer {token}", "traceparent": f"00-{trace}-{'cd' * 8}-01"}
    answer = requests.post(url, json={"conversation_id": "secret"}, headers=headers, verify=ca, timeout=10)
    credentials = grpc.ssl_channel_credentials(pathlib.Path(ca).read_bytes())
    with grpc.secure_channel(node.client, credentials) as channel, pytest.raises(grpc.RpcError) as failed:
        request = chat.ListMessagesRequest(conversation_id="secret")
        chat_pb2_grpc.ChatStub(channel).ListMessages(request, metadata=list(headers.items()), timeout=10)
    for metadata in [answer.headers, dict(failed.value.trailing_metadata())]:
        line = line_with(node, metadata["x-request-id"])
        assert all(part in line for part in ["ListMessages", "CONVERSATION_NOT_FOUND", trace]), line
        assert "secret" not in line and "carla" not in line
    log = node.log.read_text()
    assert 0 < sum(one in log for one in flood) <= 2 * ANONYMOUS_LINES_PER_MINUTE_MAX
