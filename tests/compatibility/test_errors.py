"""Errors of unary calls: the code, and the reason, domain and metadata of the ErrorInfo.

Errors on streams are in test_stream.py, and errors that need node failures in test_faults.py.
"""

import grpc
import pytest
from carillon.v1 import chat_pb2 as chat
from client import CALL_SECONDS_MAX, Caller, direct, raw_call, rejected, text

INVALID_ARGUMENT = grpc.StatusCode.INVALID_ARGUMENT
NOT_FOUND = grpc.StatusCode.NOT_FOUND
OUT_OF_RANGE = grpc.StatusCode.OUT_OF_RANGE
UNAUTHENTICATED = grpc.StatusCode.UNAUTHENTICATED

# A valid request for each unary call. Tests change single fields.
REQUESTS = {
    "SendMessage": chat.SendMessageRequest(
        conversation_id="direct:a,b", client_message_id="m", content=text("hi")
    ),
    "ListMessages": chat.ListMessagesRequest(conversation_id="direct:a,b"),
    "Sync": chat.SyncRequest(),
    "ListConversations": chat.ListConversationsRequest(),
    "MarkRead": chat.MarkReadRequest(conversation_id="direct:a,b", read_seq=1),
    "CreateConversation": chat.CreateConversationRequest(conversation_id="g", request_id="r"),
    "GetConversation": chat.GetConversationRequest(conversation_id="g"),
    "AddMembers": chat.AddMembersRequest(conversation_id="g", member_ids=["a"]),
    "RemoveMembers": chat.RemoveMembersRequest(conversation_id="g", member_ids=["a"]),
    "ListMembers": chat.ListMembersRequest(conversation_id="g"),
}
WITH_CONVERSATION = [
    method
    for method, request in REQUESTS.items()
    if "conversation_id" in request.DESCRIPTOR.fields_by_name
]
BAD_IDS = ["a b", "é", "x" * 129, "a/b", "a,b", "a\n", "\0"]
BAD_CONVERSATION_IDS = ["a:b", "a@b", "direct:b,a", "direct:a:b", "direct:a", ":", *BAD_IDS]


def changed(method: str, **fields):
    """Returns the valid request of a call with these fields changed."""
    request = type(REQUESTS[method])()
    request.CopyFrom(REQUESTS[method])
    for field, value in fields.items():
        request.ClearField(field)
        if isinstance(value, list):
            getattr(request, field).extend(value)
        elif hasattr(value, "DESCRIPTOR"):
            getattr(request, field).CopyFrom(value)
        else:
            setattr(request, field, value)
    return request


@pytest.mark.parametrize("method", REQUESTS)
def test_call_without_user_id_is_rejected(channels, method):
    with rejected(UNAUTHENTICATED, "USER_ID_REQUIRED"):
        getattr(Caller(channels[0], None), method)(REQUESTS[method])
    for user in ("", "a b", "x" * 129):
        with rejected(INVALID_ARGUMENT, "INVALID_ID", field="user id"):
            getattr(Caller(channels[0], user), method)(REQUESTS[method])


@pytest.mark.parametrize("method", WITH_CONVERSATION)
def test_invalid_conversation_id_is_rejected(caller, method):
    alice = caller("alice")
    bad_ids = (
        BAD_CONVERSATION_IDS if method == "CreateConversation" else [*BAD_CONVERSATION_IDS, ""]
    )
    for bad in bad_ids:
        with rejected(INVALID_ARGUMENT, "INVALID_ID", field="conversation id"):
            getattr(alice, method)(changed(method, conversation_id=bad))
    # For these calls, one of the two user ids is invalid.
    for bad in ("direct:,b", "direct:a,", "direct:a,b c", "direct:a,b,c", "@", "@b c"):
        with rejected(INVALID_ARGUMENT, "INVALID_ID"):
            getattr(alice, method)(changed(method, conversation_id=bad))


@pytest.mark.parametrize(
    ("method", "field"),
    [
        ("SendMessage", "client_message_id"),
        ("CreateConversation", "request_id"),
        ("CreateConversation", "member_ids"),
        ("AddMembers", "member_ids"),
        ("RemoveMembers", "member_ids"),
    ],
)
def test_invalid_id_is_rejected(caller, method, field):
    alice = caller("alice")
    for bad in ["", *BAD_IDS]:
        value = ["good", bad] if field == "member_ids" else bad
        with rejected(INVALID_ARGUMENT, "INVALID_ID"):
            getattr(alice, method)(changed(method, **{field: value}))


def test_message_without_content_is_rejected(caller):
    with rejected(INVALID_ARGUMENT, "INVALID_CONTENT"):
        caller("alice").SendMessage(chat.SendMessageRequest(conversation_id="g", client_message_id="m"))


@pytest.mark.parametrize(
    ("method", "fields", "limit", "maximum", "actual"),
    [
        ("Sync", dict(wait_ms=30_001), "sync_wait_ms_max", 30_000, 30_001),
        (
            "CreateConversation",
            dict(name="x" * 257),
            "conversation_name_bytes_max",
            256,
            257,
        ),
    ],
)
def test_argument_over_limit_is_rejected(caller, method, fields, limit, maximum, actual):
    with rejected(INVALID_ARGUMENT, "TOO_LARGE", limit=limit, max=maximum, actual=actual):
        getattr(caller("alice"), method)(changed(method, **fields))


def test_invalid_number_of_removed_members_is_rejected(caller):
    alice = caller("alice")
    with rejected(INVALID_ARGUMENT, "MEMBER_IDS_REQUIRED"):
        alice.RemoveMembers(changed("RemoveMembers", member_ids=[]))
    members = [f"member-{number}" for number in range(501)]
    with rejected(INVALID_ARGUMENT, "TOO_LARGE", limit="members_changed_max"):
        alice.RemoveMembers(changed("RemoveMembers", member_ids=members))


def test_too_many_seqs_are_rejected(caller, group):
    alice = caller("alice")
    seqs = chat.Seqs(seqs=range(1, 502))
    with rejected(INVALID_ARGUMENT, "TOO_LARGE", limit="seqs_max"):
        alice.ListMessages(changed("ListMessages", conversation_id=group(alice), seqs=seqs))


def test_position_beyond_end_is_rejected_with_the_end(caller):
    alice, bob = caller("alice"), caller("bob")
    conversation = direct(alice.user, bob.user)
    bob.say(conversation, "hi")
    alice.inbox(head=1)
    with rejected(OUT_OF_RANGE, "CURSOR_BEYOND_HEAD", cursor=2, inbox_head=1):
        alice.Sync(chat.SyncRequest(inbox_cursor=2))
    with rejected(OUT_OF_RANGE, "SEQ_BEYOND_END", end=1):
        alice.MarkRead(chat.MarkReadRequest(conversation_id=conversation, read_seq=2))


def test_cancellation_of_unknown_message_is_rejected(caller):
    request = chat.CancelScheduledMessageRequest(client_message_id="m")
    with rejected(NOT_FOUND, "NOT_SCHEDULED"):
        caller("alice").CancelScheduledMessage(request)


@pytest.mark.parametrize("method", ["ListConversations", "ListMembers", "ListMessages"])
def test_non_ascii_page_token_is_rejected(caller, group, method):
    alice = caller("alice")
    fields = dict(page_token="é")
    if method != "ListConversations":
        fields["conversation_id"] = group(alice)
    with rejected(INVALID_ARGUMENT, "INVALID_PAGE_TOKEN"):
        getattr(alice, method)(changed(method, **fields))


@pytest.mark.parametrize(
    ("name", "request_"),
    [
        ("SendMessage", b"\x0a\x02\xff\xfe"),
        ("SendMessage", b"\x0a\x0adirect:a,b\x12\x01m\x1a\x03\x0a\x01\xff"),
        ("CreateConversation", b"\x0a\x01g\x12\x01\xff\x22\x01r"),
        ("ListMembers", b"\x0a\x01g\x1a\x01\xff"),
    ],
)
def test_non_utf8_text_is_rejected(channels, name, request_):
    """An id, a text, a name, a token: protobuf allows only UTF-8 in strings."""
    with rejected(INVALID_ARGUMENT, "INVALID_REQUEST"):
        raw_call(channels[0], f"/carillon.v1.Chat/{name}")(
            request_, metadata=[("carillon-user", "alice")], timeout=CALL_SECONDS_MAX
        )


def test_oversized_request_is_rejected(caller):
    with rejected(INVALID_ARGUMENT, "TOO_LARGE", limit="request_bytes_max", max=1_048_576):
        caller("alice").SendMessage(changed("SendMessage", content=text("x" * 1_048_576)))


def test_unknown_method_is_rejected(channels):
    for path in ("/carillon.v1.Chat/Nothing", "/carillon.v9.Chat/SendMessage"):
        with rejected(grpc.StatusCode.UNIMPLEMENTED, "NOT_SUPPORTED"):
            raw_call(channels[0], path)(b"", timeout=CALL_SECONDS_MAX)
