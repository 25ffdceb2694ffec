"""The examples of docs/backend/recipes.md."""

import asyncio
import json
import pathlib
import re
import subprocess
import sys
import uuid

import buttons
import calls
import fastmcp
import link_previews
import mcp_server
import polls
import pytest
import to_kafka
from carillon_backend import CarillonError, Client, WebhookVerifier, v1
from cluster import node_binary
from confluent_kafka import Consumer, Producer, TopicPartition
from livekit.api import TokenVerifier
from runner import WAIT_S
from secured import API_KEY, WEBHOOK_SECRET

DOCS = pathlib.Path(__file__).parents[3] / "docs"
RECIPES = DOCS / "examples/recipes"


@pytest.fixture
def backend(secured):
    with Client([secured.endpoint], api_key=API_KEY, ca=secured.ca.encode()) as client:
        yield client


@pytest.fixture
def group(backend, user) -> str:
    request = v1.CreateConversationRequest(member_ids=[user])
    return backend.as_user("helper").create_conversation(request).conversation.conversation_id


@pytest.fixture
def ca_file(secured, tmp_path) -> str:
    (tmp_path / "ca.pem").write_text(secured.ca)
    return str(tmp_path / "ca.pem")


def newest(backend: Client, group: str) -> v1.Message:
    request = v1.ListMessagesRequest(conversation_id=group)
    return backend.as_user("helper").list_messages(request).messages[0]


def test_page_has_the_tested_recipes():
    page = (DOCS / "backend/recipes.md").read_text()
    copies = dict(re.findall(r"/recipes/(\S+)\):\n\n```python\n(.*?)```", page, re.DOTALL))
    assert copies == {file.name: file.read_text() for file in RECIPES.glob("*.py")}


def test_first_click_of_the_approver_counts(backend, group, user):
    seq = buttons.ask(backend.as_user("helper"), group, "Pay 40 euros?")
    for choice in buttons.CHOICES:
        backend.as_user(user).send_message(buttons.click(group, seq, choice))
    assert buttons.choice_of(newest(backend, group), seq, user) == "approve"
    assert buttons.choice_of(newest(backend, group), seq, "boss") is None


def test_poll_counts_only_its_options(backend, group, user):
    seq = polls.start(backend.as_user(user), group, "Lunch?", {"🍕": "Pizza", "🍜": "Ramen"})
    for voter, reaction in [(user, "🍕"), (user, "🍕"), ("helper", "🍕"), (user, "👍")]:
        vote = v1.AddReactionRequest(conversation_id=group, seq=seq, reaction=reaction)
        backend.as_user(voter).add_reaction(vote)
    assert polls.count(newest(backend, group)) == {"Pizza": 2, "Ramen": 0}


def test_review_adds_a_link_preview(secured, backend, group, user, monkeypatch):
    url = "https://shop.example.com/lamp"

    def review(post) -> str:
        request = WebhookVerifier(WEBHOOK_SECRET).review(post.body, post.headers)
        return link_previews.review(request, {url: "Lamp"}).decode()

    monkeypatch.setattr(secured.receiver, "review", review)
    request = v1.SendMessageRequest(
        conversation_id=group, client_message_id="link", content={"text": f"See {url}"}
    )
    secured.call("Chat/SendMessage", request, v1.SendMessageResponse, secured.token(user))
    assert newest(backend, group).content.attachments[0].link.title == "Lamp"


def test_call_rings_and_only_members_get_its_token(secured, backend, user, monkeypatch):
    monkeypatch.setenv("LIVEKIT_API_KEY", "key")
    monkeypatch.setenv("LIVEKIT_API_SECRET", uuid.uuid4().hex)
    target = v1.SetPushTargetRequest(device_id="phone", webhook_token=user, unencrypted=True)
    backend.as_user(user).set_push_target(target)
    calls.ring(backend, "ann", user)
    assert b"expires_at_ms" in secured.receiver.wait_for("ann is calling").body

    tokens = [calls.token(backend, "ann", f"@{user}"), calls.token(backend, user, "@ann")]
    (room,) = {TokenVerifier().verify(token).video.room for token in tokens}
    with pytest.raises(CarillonError):
        calls.token(backend, "eve", room)


def test_webhook_is_answered_when_kafka_has_its_events(secured, group, dead_endpoint):
    post = secured.receiver.wait_for(group)

    def receiver(brokers: str):
        app = to_kafka.create_app(WEBHOOK_SECRET, brokers).test_client()
        return lambda: app.post("/chat-events", data=post.body, headers=post.headers).status_code

    assert receiver(dead_endpoint.removeprefix("https://"))() == 503
    mock = Producer({"test.mock.num.brokers": 1})
    cluster = mock.list_topics("chat", WAIT_S)
    (broker,) = cluster.brokers.values()
    address = f"{broker.host}:{broker.port}"
    deliver = receiver(address)
    # A node retries, too.
    assert any(deliver() == 200 for _ in range(10))
    consumer = Consumer({"bootstrap.servers": address, "group.id": "test"})
    consumer.assign([TopicPartition("chat", one, 0) for one in cluster.topics["chat"].partitions])
    records = iter(lambda: consumer.poll(WAIT_S), None)
    record = next(record for record in records if record.key() == group.encode())
    assert v1.WebhookEvent.FromString(record.value()).message_created.seq == 1
    consumer.close()


def test_repeated_import_adds_only_new_messages(secured, ca_file, tmp_path):
    channel = {"id": uuid.uuid4().hex, "members": ["ida", "joe"], "messages": []}
    (tmp_path / "key").write_text(API_KEY)
    command = [node_binary().with_name("carillon"), "import", "history.jsonl", "--from", "jsonl"]
    command += ["--endpoint", secured.endpoint, "--ca", ca_file, "--token-file", "key"]
    for at_ms, text in enumerate(["one", "two"], 1_700_000_000_000):
        channel["messages"].append({"id": text, "user": "ida", "created_ms": at_ms, "text": text})
        export = json.dumps({"channels": [channel]}).encode()
        lines = subprocess.check_output([sys.executable, RECIPES / "to_jsonl.py"], input=export)
        (tmp_path / "history.jsonl").write_bytes(lines)
        subprocess.run(command, cwd=tmp_path, check=True, timeout=WAIT_S)
    texts = secured.texts(channel["id"], secured.token("joe"))
    assert [text for text in texts if text] == ["one", "two"]


def test_mcp_tools_act_as_one_user(secured, backend, group, ca_file, monkeypatch):
    monkeypatch.setenv("SSL_CERT_FILE", ca_file)
    openapi = json.loads((DOCS / "reference/openapi.json").read_text())
    server = mcp_server.create_server(openapi, secured.web_url, API_KEY, "helper")

    async def use() -> None:
        async with fastmcp.Client(server) as agent:
            assert [tool.name for tool in await agent.list_tools()] == mcp_server.CALLS
            send = {"conversation_id": group, "client_message_id": "m", "content": {"text": "Hi"}}
            await agent.call_tool("SendMessage", send)
            page = await agent.call_tool("ListMessages", {"conversation_id": group})
            assert page.structured_content["messages"][0]["content"]["text"] == "Hi"

    asyncio.run(use())
    assert newest(backend, group).sender_id == "helper"
