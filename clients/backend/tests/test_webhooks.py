"""Webhook events and reviews."""

import base64
import hmac
import json
import time
import uuid

import grpc
import pytest
from carillon_backend import v1
from runner import fails
from secured import WEBHOOK_KEY, WEBHOOK_SECRET, Post

OTHER_SECRET = "whsec_" + base64.b64encode(bytes(32)).decode()
TEXT = 'héllo "👋"'


def sign(body: bytes, *, key: bytes = WEBHOOK_KEY, age_s: int = 0) -> Post:
    """Signs as docs/backend/webhooks.md says, for requests that a node does not make."""
    timestamp = str(int(time.time()) - age_s)
    digest = hmac.digest(key, f"id.{timestamp}.".encode() + body, "sha256")
    signature = "v1," + base64.b64encode(digest).decode()
    headers = {"Webhook-Id": "id", "Webhook-Timestamp": timestamp, "Webhook-Signature": signature}
    return Post(body, headers)


@pytest.fixture
def post(send, secured, user) -> Post:
    """A request that the node has posted."""
    send(TEXT)
    return secured.receiver.wait_for(user)


@pytest.fixture
def events(runner):
    return lambda post, secrets=(WEBHOOK_SECRET,): runner.run(
        "events", secrets=secrets, **post.arguments()
    )


def test_posted_event_is_verified_and_parsed(events, post, user):
    messages = [event.get("messageCreated", {}) for event in events(post)]
    (message,) = [message for message in messages if message.get("senderId") == user]
    assert (message["seq"], message["content"]) == ("1", {"text": TEXT})
    assert int(message["sentAtMs"]) > 10**12


def test_each_secret_is_accepted_during_rotation(events, post):
    assert events(post, [OTHER_SECRET, WEBHOOK_SECRET]) == events(
        post, [WEBHOOK_SECRET, OTHER_SECRET]
    )
    with fails("webhook"):
        events(post, [OTHER_SECRET])


def test_secret_without_prefix_is_used_as_it_is(events, post):
    secret = "any sixteen characters"
    assert events(sign(post.body, key=secret.encode()), [secret]) == events(post)


def test_tampered_request_is_rejected(events, runner, post):
    timestamp = str(int(post.headers["webhook-timestamp"]) - 1)
    changes = [
        {"webhook-id": "other"},
        {"webhook-timestamp": timestamp},
        {"webhook-timestamp": "x"},
    ]
    changes += [{"webhook-signature": value} for value in ("", "v1", "v1,", "v1,?", "v1,a,b")]
    tampered = [Post(post.body, post.headers | change) for change in changes]
    tampered += [Post(post.body.replace(b"llo", b"LLO"), post.headers), Post(b"\xff", post.headers)]
    for request in [*tampered, Post(post.body, {})]:
        for op in ("events", "review"):
            with fails("webhook"):
                runner.run(op, secrets=[WEBHOOK_SECRET], **request.arguments())


def test_stale_request_is_rejected(events, post):
    assert events(sign(post.body, age_s=120)) == events(post)
    for age_s in (310, -600):
        with fails("webhook"):
            events(sign(post.body, age_s=age_s))


def test_signed_request_that_is_not_json_is_rejected(events):
    with fails("webhook"):
        events(sign(b"<html>"))


def test_unknown_events_fields_and_enum_values_are_ignored(events):
    conversation = {"name": "team", "kind": "CONVERSATION_KIND_NEWER", "newer": [{"a": 1}]}
    known = {"id": "b", "message_missed": {"conversation": conversation}}
    body = json.dumps({"events": [{"id": "a", "newer_event": {"a": 1}}, known], "newer": True})
    assert events(sign(body.encode())) == [
        {"id": "a"},
        {"id": "b", "messageMissed": {"conversation": {"name": "team"}}},
    ]


def test_notification_keeps_its_payload(events):
    created = {"payload": "/+8=", "silent": True}
    event = {"id": "a", "notification_created": created | {"webhook_token": "t"}}
    assert events(sign(json.dumps({"events": [event]}).encode())) == [
        {"id": "a", "notificationCreated": created | {"webhookToken": "t"}}
    ]


def test_mebibyte_of_messages_is_read_when_json_makes_it_six_times_as_long(events):
    content = {"text": "\x01" * 65_000}
    body = json.dumps({"events": [{"message_created": {"content": content}}] * 17})
    found = events(sign(body.encode()))
    assert [event["messageCreated"]["content"] == content for event in found] == [True] * 17


@pytest.mark.parametrize("secrets", [[], [""], ["short"], ["whsec_" + "?" * 44]], ids=str)
def test_missing_or_weak_secret_is_rejected(events, secrets):
    with fails("argument"):
        events(sign(b"{}"), secrets)


def test_node_obeys_the_review(runner, secured, user, monkeypatch):
    def review(post: Post) -> str:
        return runner.run("review", secrets=[WEBHOOK_SECRET], **post.arguments())

    def send(text: str) -> None:
        request = v1.SendMessageRequest(
            conversation_id=f"@{user}", client_message_id=uuid.uuid4().hex, content={"text": text}
        )
        secured.call("Chat/SendMessage", request, v1.SendMessageResponse, secured.token(user))

    monkeypatch.setattr(secured.receiver, "review", review)
    send("fine")
    send(f"replace:{TEXT}")
    with pytest.raises(grpc.RpcError, match="no advertising"):
        send("reject:no advertising")
    assert secured.texts(f"@{user}", secured.token(user)) == ["fine", TEXT]
    with fails("argument"):
        review(sign(b'{"content": {"text": "reject:"}}'))


def test_handler_for_messages_reviews_a_profile(runner, secured, user, monkeypatch):
    def review(post: Post) -> str:
        return runner.run("review", secrets=[WEBHOOK_SECRET], **post.arguments())

    def rename(name: str) -> None:
        request = v1.UpdateProfileRequest(update={"name": name})
        secured.call("Chat/UpdateProfile", request, v1.UpdateProfileResponse, secured.token(user))

    monkeypatch.setattr(secured.receiver, "review", review)
    rename("Ann")
    with pytest.raises(grpc.RpcError, match="no advertising"):
        rename("reject:no advertising")
    with pytest.raises(grpc.RpcError, match="PERMISSION_DENIED"):
        rename("replace:Bob")
