"""The web API: calls as HTTP requests with JSON, streams as WebSockets. See docs/sdks/http.md."""

import json
import time

import pytest
import requests
from carillon.v1 import chat_pb2 as chat
from client import direct, unique, wait_until
from web import OWN, Page, post, say
from websockets.exceptions import ConnectionClosed, InvalidStatus
from websockets.sync import client as websocket

STRANGE = "https://evil.example"


def test_calls_accept_and_return_json(cluster):
    alice, group = unique("alice"), unique("group")
    node = cluster.nodes[0]
    created = post(node, "CreateConversation", alice, conversation_id=group, name="Web",
                   request_id="1")
    assert created.status_code == 200, created.text
    sent = post(node, "SendMessage", alice, conversation_id=group, **say("from a page – ☎"))
    assert sent.json()["seq"] == 2
    assert abs(sent.json()["sent_at_ms"] / 1_000 - time.time()) < 60
    page = post(cluster.nodes[1], "ListMessages", alice, conversation_id=group, after_seq="1").json()
    assert [one["content"]["text"] for one in page["messages"]] == ["from a page – ☎"]
    assert page["messages"][0]["sent_at_ms"] == sent.json()["sent_at_ms"]


def test_ids_of_identity_providers_work_in_json(cluster):
    auth0, entra = unique("auth0|5f7c"), unique("ann_acme.com#EXT#@example.com")
    node = cluster.nodes[0]
    sent = post(node, "SendMessage", auth0, conversation_id=f"@{entra}", **say("hello"))
    assert sent.status_code == 200, sent.text
    page = post(node, "ListMessages", entra, conversation_id=f"@{auth0}").json()
    assert [one["conversation_id"] for one in page["messages"]] == [direct(auth0, entra)]


def test_calls_accept_protobuf(cluster):
    request = chat.ListConversationsRequest(page_size=5)
    url = f"http://{cluster.nodes[0].web}/carillon.v1.Chat/ListConversations"
    headers = {"carillon-user": unique("alice"), "content-type": "application/proto"}
    answer = requests.post(url, request.SerializeToString(), headers=headers, timeout=10)
    assert answer.headers["content-type"] == "application/proto"
    assert chat.ListConversationsResponse.FromString(answer.content).unread_total == 0


def test_http_errors_have_details(cluster):
    node, alice = cluster.nodes[0], unique("alice")
    answer = post(node, "ListMessages", alice, conversation_id=unique("nothing"))
    assert (answer.status_code, answer.json()["code"]) == (404, "not_found")
    detail = answer.json()["details"][0]
    assert detail["type"] == "google.rpc.ErrorInfo"
    assert detail["debug"]["reason"] == "CONVERSATION_NOT_FOUND"
    answer = post(node, "ListMessages", alice, conversation_id=7)
    assert (answer.status_code, answer.json()["code"]) == (400, "invalid_argument")
    assert "ListMessagesRequest" in answer.json()["message"]
    answer = post(node, "UpdateProfile", alice, name="belongs into update")
    assert (answer.status_code, answer.json()["code"]) == (400, "invalid_argument")
    assert "'name'" in answer.json()["message"]
    answer = post(node, "GetMessage", alice)
    assert (answer.status_code, answer.json()["code"]) == (501, "unimplemented")
    # Browsers send forms without a preflight request, so the node rejects them.
    url = f"http://{node.web}/carillon.v1.Chat/SendMessage"
    assert requests.post(url, "{}", headers={"carillon-user": alice}, timeout=10).status_code == 415


def test_cors_allows_only_configured_origins(cluster):
    url = f"http://{cluster.nodes[0].web}/carillon.v1.Chat/SendMessage"
    asks = {
        "access-control-request-method": "POST",
        "access-control-request-headers": "content-type,carillon-user,authorization",
    }
    allowed = requests.options(url, headers={"origin": OWN, **asks}, timeout=10)
    assert allowed.headers["access-control-allow-origin"] == OWN
    assert "carillon-user" in allowed.headers["access-control-allow-headers"]
    assert "idempotency-key" in allowed.headers["access-control-allow-headers"]
    rejected = requests.options(url, headers={"origin": STRANGE, **asks}, timeout=10)
    assert "access-control-allow-origin" not in rejected.headers
    # A call without an allowed origin gets no answer, even without a preflight request.
    headers = {"origin": STRANGE, "carillon-user": unique("alice")}
    assert requests.post(url, json={}, headers=headers, timeout=10).status_code == 403


def test_web_page_can_chat_with_app(cluster, caller, connect, open_socket):
    """The app uses gRPC, at another node."""
    alice, bob = unique("alice"), caller("bob", 2)
    conversation = direct(alice, bob.user)
    app = connect(bob.user, node=2)
    app.take("welcome")
    page = Page(open_socket(), alice)
    assert page.take("welcome")["heartbeat_interval_ms"] == 1_000
    page.tell(request_id=7, send=say("hello", conversation_id=conversation))
    # The order of these frames is undefined.
    frames = dict(json.loads(page.socket.recv(timeout=10)).popitem() for _ in range(2))
    assert frames["send_ack"]["request_id"] == 7
    assert frames["inbox_entry"]["message"]["seq"] == 1
    assert app.take("inbox_entry").message.content.text == "hello"
    app.say(conversation, "hello, page")
    message = page.take("inbox_entry")["message"]
    assert (message["sender_id"], message["content"]["text"]) == (bob.user, "hello, page")
    page.tell(heartbeat={"nonce": 9})
    assert page.take("heartbeat_ack")["nonce"] == 9
    # A page may be newer than the node.
    page.tell(request_id=8, wave={"at": "bob"})
    error = page.take("error")
    assert (error["request_id"], error["reason"]) == (8, "UNKNOWN_FRAME")
    page.tell(request_id=9, cursor_ack="soon")
    error = page.take("error")
    assert (error["request_id"], error["reason"]) == (9, "INVALID_REQUEST")


def test_websocket_accepts_protobuf(open_socket):
    socket = open_socket(form="proto")
    hello = chat.Hello(user_id=unique("alice"), device_id="page")
    socket.send(chat.ClientFrame(hello=hello).SerializeToString())
    frame = chat.ServerFrame.FromString(socket.recv(timeout=10))
    assert frame.welcome.session_id


def ended(socket: websocket.ClientConnection) -> tuple[int, str, bool]:
    """Returns how the node closed a stream: the code, the reason, and whether to connect again."""
    frames = []
    with pytest.raises(ConnectionClosed) as closed:
        while True:
            frames.append(json.loads(socket.recv(timeout=10)))
    assert closed.value.rcvd is not None
    code, text = closed.value.rcvd.code, closed.value.rcvd.reason
    # A browser shows a page neither the status nor its details, so the last frame has them.
    error = frames[-1]["error"]
    assert (error["code"], error["reason"]) == (code - 4_000, text.split(":")[0])
    return code, error["reason"], "retry_delay_ms" in error


def test_websocket_close_code_has_reason(open_socket):
    """The close code is 4000 plus the gRPC code."""
    socket = open_socket()
    socket.send('{"heartbeat": {}}')
    assert ended(socket) == (4_009, "HELLO_EXPECTED", False)
    socket = open_socket()
    socket.send("hello")
    assert ended(socket) == (4_003, "INVALID_REQUEST", False)
    socket = open_socket()
    socket.send("x" * 300_000)
    # The node closes the stream while this client still sends. Then the client drops the error frame, but
    # not the close frame.
    with pytest.raises(ConnectionClosed) as closed:
        socket.recv(timeout=10)
        socket.recv(timeout=10)
    assert closed.value.rcvd is not None
    assert closed.value.rcvd.code == 4_003
    assert closed.value.rcvd.reason.startswith("TOO_LARGE: ")
    # A stream without a hello is closed.
    assert ended(open_socket()) == (4_004, "HELLO_TIMEOUT", True)


def test_websocket_from_disallowed_origin_is_rejected(open_socket):
    with pytest.raises(InvalidStatus) as rejected:
        open_socket(origin=STRANGE)
    assert rejected.value.response.status_code == 403
    # An app sends no origin.
    open_socket(origin=None)


def test_user_is_offline_after_page_closes(cluster, open_socket):
    """A user is offline once their page is closed."""
    alice, bob = unique("alice"), unique("bob")
    page = Page(open_socket(), alice)
    page.take("welcome")
    node = cluster.nodes[1]

    def is_online() -> bool:
        answer = post(node, "GetPresence", bob, user_ids=[alice]).json()
        return any(one.get("online", False) for one in answer.get("presences", []))

    wait_until(is_online)
    page.socket.close()
    assert page.socket.close_code == 1_000
    wait_until(lambda: not is_online())
