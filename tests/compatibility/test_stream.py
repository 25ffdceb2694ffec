"""Connect: hello, sends, deliveries, cursors, and invalid frames."""

import time

import grpc
import pytest
from carillon.v1 import chat_pb2 as chat
from client import WAIT_SECONDS_MAX, Device, check_error, direct


def test_hello_is_answered_with_welcome(caller, connect):
    alice = caller("alice")
    welcome = connect(alice.user).take("welcome")
    assert welcome.session_id
    assert welcome.server_time_ms > 1_700_000_000_000
    assert welcome.heartbeat_interval_ms == 1_000
    assert (welcome.inbox_cursor, welcome.inbox_head) == (0, 0)


def test_messages_are_pushed_between_nodes(caller, connect):
    alice, bob = caller("alice"), caller("bob")
    conversation = direct(alice.user, bob.user)
    sender, receiver = connect(alice.user), connect(bob.user, node=2)
    assert receiver.take("welcome").inbox_head == 0
    bodies = [f"message {number} – ☎" for number in range(1, 21)]
    requests = [sender.say(conversation, body) for body in bodies]

    answers = {sent.request_id: sent for sent in (sender.take("send_ack") for _ in requests)}
    assert [answers[request].seq for request in requests] == list(range(1, 21))
    assert not any(sent.duplicate for sent in answers.values())
    pushed = [receiver.take("inbox_entry") for _ in bodies]
    assert [entry.inbox_seq for entry in pushed] == list(range(1, 21))
    assert [entry.unread for entry in pushed] == list(range(1, 21))
    for request, body, entry in zip(requests, bodies, pushed):
        message, sent = entry.message, answers[request]
        assert (message.conversation_id, message.sender_id) == (conversation, alice.user)
        assert message.content.text == body
        assert message.seq == sent.seq
        assert message.sent_at_ms == sent.sent_at_ms


def test_heartbeats_are_answered(caller, connect):
    alice, bob = caller("alice"), caller("bob")
    device = connect(alice.user)
    device.take("welcome")
    device.write(heartbeat=chat.Heartbeat(nonce=2**64 - 1))
    ack = device.take("heartbeat_ack")
    assert (ack.nonce, ack.inbox_head) == (2**64 - 1, 0)
    assert ack.server_time_ms > 1_700_000_000_000
    bob.say(direct(alice.user, bob.user), "hi")
    device.take("inbox_entry")
    device.write(heartbeat=chat.Heartbeat(nonce=7))
    assert device.take("heartbeat_ack").inbox_head == 1


def test_watch_ack_has_kind_of_room(caller, connect):
    request = chat.CreateConversationRequest(request_id="r", kind=chat.CONVERSATION_KIND_ROOM)
    room = caller("alice").CreateConversation(request).conversation.conversation_id
    device = connect(caller("bob").user)
    device.take("welcome")
    device.write(request_id=7, watch=chat.Watch(conversation_ids=[room]))
    ack = device.take("watch_ack")
    assert (ack.request_id, ack.conversations[0].kind) == (7, chat.CONVERSATION_KIND_ROOM)


def test_cursor_is_stored_per_device(caller, connect):
    alice, bob = caller("alice"), caller("bob")
    conversation = direct(alice.user, bob.user)
    for number in range(5):
        bob.say(conversation, f"{number}")
    alice.inbox(head=5)

    def cursor(device: str, given: int | None = None) -> int:
        stream = connect(alice.user, device=device, cursor=given)
        welcome = stream.take("welcome")
        assert welcome.inbox_head == 5
        stream.finish()
        assert stream.end() is None
        return welcome.inbox_cursor

    def acknowledge(inbox_seq: int) -> None:
        stream = connect(alice.user, device="phone")
        stream.take("welcome")
        stream.write(cursor_ack=chat.CursorAck(inbox_seq=inbox_seq))
        stream.finish()
        assert stream.end() is None

    def wait_for_cursor(expected: int, at_least: int) -> None:
        # An acknowledgement has no answer, so the test polls.
        deadline = time.monotonic() + WAIT_SECONDS_MAX
        while (kept := cursor("phone")) != expected:
            assert kept >= at_least, "the cursor moved backward"
            assert time.monotonic() < deadline, f"the cursor is {kept}, not {expected}"

    assert cursor("phone") == 0
    acknowledge(3)
    wait_for_cursor(3, at_least=0)
    acknowledge(2)
    acknowledge(4)
    wait_for_cursor(4, at_least=3)
    assert cursor("tablet") == 0, "each device has its own cursor"
    assert cursor("phone", given=1) == 1, "the cursor of the device's hello counts"


def test_sync_and_live_delivery_give_each_entry_once(caller, connect):
    """Sync up to Welcome.inbox_head and the deliveries after it give each entry once."""
    alice, bob = caller("alice"), caller("bob", 3)
    conversation = direct(alice.user, bob.user)
    sender = connect(bob.user, node=3)
    sender.take("welcome")
    for number in range(200):
        sender.say(conversation, f"{number}")
    # Connect while messages arrive.
    receiver = connect(alice.user, node=2)
    head = receiver.take("welcome").inbox_head
    entries = alice.inbox(head=head)[:head]
    entries += [receiver.take("inbox_entry") for _ in range(200 - head)]
    assert [entry.inbox_seq for entry in entries] == list(range(1, 201))
    assert [entry.message.content.text for entry in entries] == [
        str(number) for number in range(200)
    ]
    assert not receiver.left("resync")


def frames_of(channel, *requests: bytes) -> tuple[list[chat.ServerFrame], grpc.RpcError | None]:
    """Sends bytes as frames on a stream, and returns the received frames and the final error."""
    connect = channel.stream_stream(
        "/carillon.v1.Chat/Connect",
        request_serializer=bytes,
        response_deserializer=chat.ServerFrame.FromString,
    )
    frames = []
    try:
        for frame in connect(iter(requests), timeout=WAIT_SECONDS_MAX):
            frames.append(frame)
    except grpc.RpcError as error:
        return frames, error
    return frames, None


def hello_of(user: str) -> bytes:
    hello = chat.Hello(user_id=user, device_id="phone")
    return chat.ClientFrame(hello=hello).SerializeToString()


@pytest.mark.parametrize("garbage", [b"\xff" * 20, b"\x12\x7fshort", b"\x1a\x02\x08\x00"])
@pytest.mark.parametrize("after_hello", [False, True])
def test_undecodable_frame_closes_stream(channels, caller, after_hello, garbage):
    before = [hello_of(caller("alice").user)] if after_hello else []
    frames, error = frames_of(channels[0], *before, garbage)
    assert frames[-1].disconnect.reason == chat.Disconnect.PROTOCOL_ERROR
    check_error(error, grpc.StatusCode.INVALID_ARGUMENT, "INVALID_FRAME")


@pytest.mark.parametrize("unknown", [b"\x7a\x00", b""], ids=["unknown kind", "empty"])
def test_unknown_frame_is_rejected_alone(channels, caller, unknown):
    """A client may be newer than the node, so an unknown frame does not end the stream."""
    heartbeat = chat.ClientFrame(heartbeat=chat.Heartbeat(nonce=5)).SerializeToString()
    hello = hello_of(caller("alice").user)
    frames, error = frames_of(channels[0], hello, b"\x08\x07" + unknown, heartbeat)
    assert error is None, "the stream failed"
    _, answer, ack = frames
    assert (answer.error.request_id, answer.error.reason) == (7, "UNKNOWN_FRAME")
    assert not answer.error.HasField("retry_delay_ms")
    assert ack.heartbeat_ack.nonce == 5


@pytest.mark.parametrize(
    "content",
    [
        b"\x1a\x08\x0a\x01a\x42\x03\x0a\x01\xff",
        b"\x1a\x0d\x0a\x01a\x42\x03\x0a\x01t\x22\x03\x0a\x01u",
    ],
    ids=["type is not UTF-8", "attachment of two kinds"],
)
def test_ambiguous_content_is_rejected(channels, caller, content):
    """Content is stored unchanged, so it must have one meaning in all protobuf libraries."""
    alice = caller("alice")
    send = chat.SendMessageRequest(
        conversation_id=direct(alice.user, "bob"), client_message_id="m"
    ).SerializeToString()
    send += bytes([3 << 3 | 2, len(content)]) + content
    frame = bytes([1 << 3, 7, 3 << 3 | 2, len(send)]) + send
    frames, error = frames_of(channels[0], hello_of(alice.user), frame)
    assert error is None, "the stream failed"
    (answer,) = [frame.error for frame in frames if frame.WhichOneof("frame") == "error"]
    assert (answer.request_id, answer.reason) == (7, "INVALID_CONTENT")
    assert answer.code == grpc.StatusCode.INVALID_ARGUMENT.value[0]


@pytest.mark.parametrize(
    ("hello", "code", "reason", "metadata"),
    [
        (
            chat.Hello(user_id="", device_id="phone"),
            "INVALID_ARGUMENT",
            "INVALID_ID",
            dict(field="user id"),
        ),
        (
            chat.Hello(user_id="a b", device_id="phone"),
            "INVALID_ARGUMENT",
            "INVALID_ID",
            dict(field="user id"),
        ),
        (
            chat.Hello(user_id="alice", device_id=""),
            "INVALID_ARGUMENT",
            "INVALID_ID",
            dict(field="device id"),
        ),
        (
            chat.Hello(user_id="alice", device_id="é"),
            "INVALID_ARGUMENT",
            "INVALID_ID",
            dict(field="device id"),
        ),
        (
            chat.Hello(user_id="alice", device_id="phone", platform="x" * 65),
            "INVALID_ARGUMENT",
            "TOO_LARGE",
            dict(limit="platform_bytes_max", max=64, actual=65),
        ),
        (
            chat.Hello(user_id="alice", device_id="phone", client="x" * 129),
            "INVALID_ARGUMENT",
            "TOO_LARGE",
            dict(limit="client_bytes_max", max=128, actual=129),
        ),
        (
            chat.Hello(user_id="nobody-yet", device_id="phone", inbox_cursor=1),
            "OUT_OF_RANGE",
            "CURSOR_BEYOND_HEAD",
            dict(cursor=1, inbox_head=0),
        ),
    ],
)
def test_invalid_hello_is_rejected(channels, hello, code, reason, metadata):
    device = Device(channels[0], hello)
    try:
        check_error(device.end(), grpc.StatusCode[code], reason, **metadata)
        assert device.kinds == []
    finally:
        device.close()


def test_rejected_send_has_metadata(caller, connect):
    alice = caller("alice")
    device = connect(alice.user)
    device.say("a b", "x")
    assert device.take("error").metadata["field"] == "conversation id"
    device.say(direct(alice.user, "bob"), "x" * 65_536)
    metadata = device.take("error").metadata
    assert (metadata["limit"], metadata["max"]) == ("content_bytes_max", "65536")


def test_oversized_frame_closes_stream(caller, connect):
    device = connect(caller("alice").user)
    device.take("welcome")
    device.say(direct("a", "b"), "x" * (256 << 10))
    assert device.take("disconnect").reason == chat.Disconnect.PROTOCOL_ERROR
    check_error(
        device.end(),
        grpc.StatusCode.INVALID_ARGUMENT,
        "TOO_LARGE",
        limit="frame_bytes_max",
        max=131_072,
    )
