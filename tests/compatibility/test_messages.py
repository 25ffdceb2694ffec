"""SendMessage and ListMessages: retries, reads in both directions, and limits of a page."""

import pytest
from carillon.v1 import chat_pb2 as chat
from client import direct, text, unique


@pytest.fixture
def history(caller):
    """Returns a user, and a conversation of that user with 25 messages."""
    alice, bob = caller("alice"), caller("bob", 2)
    conversation = direct(alice.user, bob.user)
    for number in range(1, 26):
        (alice if number % 2 else bob).say(conversation, f"message {number}")
    return alice, conversation


def read(who, conversation, **fields) -> chat.ListMessagesResponse:
    return who.ListMessages(chat.ListMessagesRequest(conversation_id=conversation, **fields))


def seqs(page: chat.ListMessagesResponse) -> list[int]:
    return [message.seq for message in page.messages]


def test_sent_message_can_be_read(caller, at):
    alice, bob = caller("alice"), caller("bob")
    conversation = direct(alice.user, bob.user)
    sent = alice.say(conversation, "hello", message_id="first")
    assert (sent.seq, sent.duplicate) == (1, False)
    # Every reader gets the message at once, from every node.
    for reader in (alice, bob, at(alice, 2), at(bob, 3)):
        page = read(reader, conversation)
        assert list(page.messages) == [
            chat.Message(
                conversation_id=conversation,
                seq=1,
                sender_id=alice.user,
                client_message_id="first",
                sent_at_ms=sent.sent_at_ms,
                content=text("hello"),
            )
        ]
        assert (page.last_seq, page.next_page_token) == (1, "")


def test_repeated_send_returns_first_answer(caller, at):
    alice, bob = caller("alice"), caller("bob")
    conversation = direct(alice.user, bob.user)
    first = alice.say(conversation, "hello", message_id="m")
    for node in (1, 2, 3):
        again = at(alice, node).say(conversation, "hello", message_id="m")
        assert again == chat.SendMessageResponse(
            seq=first.seq,
            sent_at_ms=first.sent_at_ms,
            duplicate=True,
        )
    # Client message ids are per sender and conversation.
    assert not bob.say(conversation, "hello", message_id="m").duplicate
    assert not alice.say(direct(alice.user, unique("carol")), "hello", message_id="m").duplicate
    assert seqs(read(alice, conversation)) == [2, 1]


def test_times_never_decrease(history):
    alice, conversation = history
    times = [message.sent_at_ms for message in read(alice, conversation, after_seq=0).messages]
    assert times == sorted(times)


@pytest.mark.parametrize(
    ("fields", "expected", "has_more"),
    [
        (dict(), range(25, 0, -1), False),
        (dict(page_size=10), range(25, 15, -1), True),
        (dict(min_seq=23), range(25, 22, -1), False),
        (dict(after_seq=0), range(1, 26), False),
        (dict(after_seq=10, page_size=10), range(11, 21), True),
        (dict(after_seq=20, page_size=10), range(21, 26), False),
        (dict(after_seq=25), [], False),
        (dict(after_seq=9_999), [], False),
        (dict(before_seq=16, page_size=10), range(15, 5, -1), True),
        (dict(before_seq=6, page_size=10), range(5, 0, -1), False),
        (dict(before_seq=8, min_seq=5), range(7, 4, -1), False),
        (dict(before_seq=1), [], False),
        (dict(before_seq=9_999, page_size=2), [25, 24], True),
        (dict(around_seq=10, page_size=6), range(13, 7, -1), True),
        (dict(around_seq=25, page_size=4), range(25, 21, -1), True),
        (dict(seqs=chat.Seqs(seqs=[7, 5, 9_999])), [5, 7], False),
    ],
)
def test_start_returns_expected_messages(history, fields, expected, has_more):
    alice, conversation = history
    page = read(alice, conversation, **fields)
    assert seqs(page) == list(expected)
    assert (page.last_seq, bool(page.next_page_token)) == (25, has_more)


@pytest.mark.parametrize(
    ("start", "expected"), [(dict(after_seq=0), range(1, 26)), (dict(), range(25, 0, -1))]
)
def test_pages_cover_whole_timeline(history, start, expected):
    alice, conversation = history
    found, token = [], ""
    while True:
        page = read(alice, conversation, page_size=7, page_token=token, **start)
        found += seqs(page)
        token = page.next_page_token
        if not token:
            break
    assert found == list(expected)


def test_pages_respect_byte_limit(caller):
    alice, bob = caller("alice"), caller("bob")
    conversation = direct(alice.user, bob.user)
    for _ in range(20):
        alice.say(conversation, "x" * 60_000)
    page = read(alice, conversation, after_seq=0)
    assert seqs(page) == list(range(1, 18)), "the limit is 1,048,576 bytes"
    page = read(alice, conversation, after_seq=0, page_token=page.next_page_token)
    assert (seqs(page), page.next_page_token) == ([18, 19, 20], "")


def test_largest_content_is_accepted(caller):
    alice, bob = caller("alice"), caller("bob")
    conversation = direct(alice.user, bob.user)
    # The tag and the length of Content.text take four bytes.
    content = text("x" * (65_536 - 4))
    assert content.ByteSize() == 65_536
    alice.SendMessage(
        chat.SendMessageRequest(conversation_id=conversation, client_message_id="m", content=content)
    )
    assert read(bob, conversation).messages[0].content == content
