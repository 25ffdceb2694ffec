"""docs/reference/openapi.json is valid, and a client that is generated from it works with a node."""

import base64
import copy
import importlib
import json
import pathlib
import subprocess
import sys
from collections.abc import Iterator
from types import ModuleType

import openapi_spec_validator
import pytest
import requests
from carillon.v1 import backend_pb2, chat_pb2, moderation_pb2
from client import WAIT_SECONDS_MAX, unique
from openapi_schema_validator import OAS30Validator

ROOT = pathlib.Path(__file__).parents[2]
PATH = ROOT / "docs/reference/openapi.json"
DESCRIPTION = json.loads(PATH.read_text(encoding="utf-8"))
PACKAGE = "carillon_openapi"


@pytest.fixture(scope="module")
def models(tmp_path_factory) -> Iterator[ModuleType]:
    """Generates a client with openapi-python-client, and returns the module with its types."""
    directory = tmp_path_factory.mktemp("openapi")
    config = directory / "config.json"
    # The hooks only format the code.
    config.write_text(json.dumps({"post_hooks": []}))
    command = [sys.executable, "-m", "openapi_python_client", "generate", "--fail-on-warning"]
    command += ["--path", PATH, "--config", config, "--meta", "none"]
    subprocess.run([*command, "--output-path", directory / PACKAGE], check=True, timeout=100)
    with pytest.MonkeyPatch.context() as patch:
        patch.syspath_prepend(directory)
        yield importlib.import_module(f"{PACKAGE}.models")


@pytest.fixture
def call(models, cluster) -> Iterator:
    """Calls a function of the generated client, such as `chat.send_message`."""
    address = f"http://{cluster.nodes[0].web}"
    with importlib.import_module(PACKAGE).Client(address, timeout=WAIT_SECONDS_MAX) as client:

        def call_one(name: str, body: object, **headers: object):
            function = importlib.import_module(f"{PACKAGE}.api.{name}")
            return function.sync(client=client, body=body, **headers)

        yield call_one


def test_description_is_current():
    command = [sys.executable, "-B", ROOT / "node/proto/openapi/generate.py", "--check"]
    checked = subprocess.run(command, capture_output=True, text=True, timeout=100, check=False)
    assert checked.returncode == 0, checked.stderr


def test_description_is_valid():
    openapi_spec_validator.validate(DESCRIPTION)


def test_description_has_every_unary_call():
    services = [chat_pb2.DESCRIPTOR.services_by_name["Chat"]]
    services += [backend_pb2.DESCRIPTOR.services_by_name["Backend"]]
    services += [moderation_pb2.DESCRIPTOR.services_by_name["Moderation"]]
    paths = {f"/{one.full_name}/{method.name}" for one in services for method in one.methods}
    assert set(DESCRIPTION["paths"]) == paths - {"/carillon.v1.Chat/Connect"}


def test_generated_client_sends_reacts_and_lists(models, call):
    alice, bob = unique("alice"), unique("bob")
    thumbnail = base64.b64encode(b"\xff\xfe\x00\x01").decode()
    media = models.MediaInput(url="https://example.com/a.webp", thumbnail=thumbnail)
    content = models.ContentInput(
        text="Look!",
        styles=[models.TextStyleInput(length=4, emphasis=models.Emphasis.EMPHASIS_BOLD)],
        attachments=[models.AttachmentInput(image=models.ImageInput(media=media, width=800))],
    )
    send = models.SendMessageRequest(
        conversation_id=f"@{bob}", client_message_id="m-1", content=content
    )
    sent = call("chat.send_message", send, carillon_user=alice, connect_timeout_ms=10_000)
    assert (sent.seq, bool(sent.duplicate)) == (1, False)

    react = models.AddReactionRequest(conversation_id=f"@{alice}", seq=sent.seq, reaction="👍")
    assert call("chat.add_reaction", react, carillon_user=bob).revision == 1

    request = models.ListMessagesRequest(conversation_id=f"@{alice}")
    [message] = call("chat.list_messages", request, carillon_user=bob).messages
    assert (message.sender_id, message.sent_at_ms) == (alice, sent.sent_at_ms)
    assert message.content.to_dict() == content.to_dict()
    assert message.annotations.reactions == [models.Reaction(reaction="👍", count=1, own=True)]


def test_generated_client_calls_backend(models, call):
    alice = unique("alice")
    update = models.UserUpdate(user_id=alice, update=models.ProfileUpdate(name="Alice"))
    [user] = call("backend.update_users", models.UpdateUsersRequest(users=[update])).users
    assert (user.profile.user_id, user.profile.name) == (alice, "Alice")


def test_generated_client_returns_error_with_reason(models, call):
    error = call("chat.sync", models.SyncRequest(wait_ms=30_001), carillon_user=unique("alice"))
    assert isinstance(error, models.Error), error
    [detail] = error.details
    assert (error.code, detail.type_) == ("invalid_argument", "google.rpc.ErrorInfo")
    assert detail.debug.reason == "TOO_LARGE"
    assert detail.debug.metadata["limit"] == "sync_wait_ms_max"


def test_answers_have_only_described_fields_and_types(cluster):
    # The description allows further fields, because later releases add some.
    components = copy.deepcopy(DESCRIPTION["components"])
    for schema in components["schemas"].values():
        schema["additionalProperties"] = False
    alice, group = unique("alice"), {"conversation_id": unique("group")}
    place = {"location": {"latitude": 52.5, "longitude": 13}, "fallback": "Berlin"}
    content = {"attachments": [place], "attributes": {"order": "7"}}
    for method, request, schema in [
        ("CreateConversation", {**group, "request_id": "1"}, None),
        ("SendMessage", {**group, "client_message_id": "1", "content": content}, None),
        ("PinMessage", {**group, "seq": 2}, None),
        ("ListMessages", group, None),
        ("Sync", {"wait_ms": 5_000}, None),
        ("ListConversations", {}, None),
        ("GetServerInfo", {}, None),
        ("GetConversation", {"conversation_id": unique("missing")}, "Error"),
    ]:
        url = f"http://{cluster.nodes[0].web}/carillon.v1.Chat/{method}"
        headers = {"carillon-user": alice}
        answer = requests.post(url, json=request, headers=headers, timeout=WAIT_SECONDS_MAX)
        assert answer.ok == (schema != "Error"), answer.text
        link = f"#/components/schemas/{schema or f'{method}Response'}"
        OAS30Validator({"$ref": link, "components": components}).validate(answer.json())
