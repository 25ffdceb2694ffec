"""What an app needs for its screens, over JSON: pages, changes, content and rows."""

import time

import pytest
from client import direct, wait_until
from web import JsonCaller, Page, post, say

CHANNEL = "CONVERSATION_KIND_CHANNEL"
# With this update, a group is large.
LARGE = {"large_group_threshold": 0}
SIZES = pytest.mark.parametrize("update", [{}, LARGE], ids=["small", "large"])
BOLD = "EMPHASIS_BOLD"


@pytest.fixture
def alice(cluster) -> JsonCaller:
    return JsonCaller(cluster.nodes[1], "alice")


@pytest.fixture
def bob(cluster) -> JsonCaller:
    return JsonCaller(cluster.nodes[2], "bob")


def seqs(page: dict) -> list[int]:
    return [message["seq"] for message in page.get("messages", [])]


def rows(who: JsonCaller, **request: object) -> dict[str, dict]:
    """Returns the rows by conversation id, in the order of the list."""
    listed = who.ListConversations(**request).get("conversations", [])
    return {row["conversation_id"]: row for row in listed}


def row_through(who: JsonCaller, conversation: str, last_seq: int) -> dict:
    """Waits until a row has an entry, and returns the row."""
    wait_until(lambda: rows(who).get(conversation, {}).get("state", {}).get("last_seq") == last_seq)
    return rows(who)[conversation]


def test_channel_opens_with_its_posts_after_many_reactions_joins_and_edits(cluster, alice, bob):
    alice.UpdateProfile(update={"name": "Alice"})
    channel = alice.create(bob, kind=CHANNEL)
    first, second = alice.say(channel, "first"), alice.say(channel, "second")
    for number in range(60):
        fan = JsonCaller(cluster.nodes[number % 3], "fan")
        fan.JoinConversation(conversation_id=channel)
        fan.AddReaction(conversation_id=channel, seq=first, reaction="👍")
        fan.AddReaction(conversation_id=channel, seq=second, reaction="🔥")
    for number in range(5):
        alice.EditMessage(conversation_id=channel, seq=first, content={"text": f"edit {number}"})

    page = bob.ListMessages(conversation_id=channel, page_size=2)
    assert seqs(page) == [second, first]
    assert page["covered_to"] == page["last_seq"] == second + 65
    assert page["revision"] == 125
    edited = page["messages"][1]
    assert edited["content"] == {"text": "edit 4"}
    assert edited["annotations"]["reactions"] == [{"reaction": "👍", "count": 60, "own": False}]
    assert [(one["user_id"], one["name"]) for one in page["profiles"]] == [(alice.user, "Alice")]
    third = alice.say(channel, "third")
    around = bob.ListMessages(conversation_id=channel, around_seq=second + 30, page_size=2)
    assert seqs(around) == [third, second]


def test_page_has_deleted_messages_unless_app_declines_them(alice, bob):
    conversation = direct(alice.user, bob.user)
    kept, deleted = alice.say(conversation, "kept"), alice.say(conversation, "deleted")
    alice.DeleteMessage(conversation_id=conversation, seq=deleted)
    page = bob.ListMessages(conversation_id=conversation)
    assert seqs(page) == [deleted, kept]
    assert "content" not in page["messages"][0]
    assert page["messages"][0]["deletion"]["reason"] == "SENDER"
    assert seqs(bob.ListMessages(conversation_id=conversation, without_deleted=True)) == [kept]


@SIZES
def test_one_call_returns_each_changed_message_once_as_it_is_now(alice, bob, update):
    group = alice.create(bob, update=update)
    edited, deleted, pinned, _ = (alice.say(group, str(number)) for number in range(4))
    before = bob.ListMessages(conversation_id=group).get("revision", 0)
    bob.AddReaction(conversation_id=group, seq=edited, reaction="👍")
    alice.DeleteMessage(conversation_id=group, seq=deleted)
    alice.PinMessage(conversation_id=group, seq=pinned)
    alice.EditMessage(conversation_id=group, seq=edited, content={"text": "edited"})

    changes = bob.ListMessages(conversation_id=group, changed_after_revision=before)
    assert (seqs(changes), changes["revision"]) == ([deleted, pinned, edited], before + 4)
    now = {one["seq"]: one for one in bob.ListMessages(conversation_id=group)["messages"]}
    assert changes["messages"] == [now[seq] for seq in seqs(changes)]
    assert now[edited]["annotations"]["reactions"] == [{"reaction": "👍", "count": 1, "own": True}]
    assert seqs(bob.ListMessages(conversation_id=group, changed_after_revision=before + 4)) == []
    assert bob.ListMessages(conversation_id=group, changed_after_revision=before + 5)["reset"]


@SIZES
def test_watcher_gets_changes_live(alice, bob, open_socket, update):
    group = alice.create(bob, update=update)
    seq = alice.say(group, "helo")
    page = Page(open_socket(), bob.user)
    page.tell(request_id=1, watch={"conversation_ids": [group]})
    assert page.find("watch_ack")["conversations"][0]["conversation_id"] == group
    assert page.find("messages_updated") == {"conversation_id": group}

    alice.AddReaction(conversation_id=group, seq=seq, reaction="👍")
    frame = page.find("messages_updated")
    assert (frame.get("after_revision", 0), frame["revision"], seqs(frame)) == (0, 1, [seq])
    assert frame["messages"][0]["annotations"]["reactions"] == [{"reaction": "👍", "count": 1}]
    bob.AddReaction(conversation_id=group, seq=seq, reaction="👍")
    (message,) = page.find("messages_updated")["messages"]
    assert message["annotations"]["reactions"] == [{"reaction": "👍", "count": 2, "own": True}]
    alice.EditMessage(conversation_id=group, seq=seq, content={"text": "hello"})
    frame = page.find("messages_updated")
    assert (frame["after_revision"], frame["revision"]) == (2, 3)
    assert frame["messages"][0]["content"] == {"text": "hello"}


def test_reactions_and_pins_are_in_no_timeline_and_no_inbox(alice, bob):
    group = alice.create(bob)
    seq = alice.say(group, "hello")
    bob.AddReaction(conversation_id=group, seq=seq, reaction="👍")
    bob.DeleteReaction(conversation_id=group, seq=seq, reaction="👍")
    assert alice.PinMessage(conversation_id=group, seq=seq) == {"revision": 3}
    assert alice.say(group, "next") == seq + 1
    for who in (alice, bob):
        row_through(who, group, seq + 1)
        assert [entry["message"]["seq"] for entry in who.Sync()["entries"]] == [1, seq, seq + 1]


def test_text_with_styles_and_attachments_arrives_unchanged(alice, bob):
    media = {"url": "https://example.com/a", "name": "a", "size_bytes": 7}
    content = {
        "text": "🔔 the plans",
        "styles": [
            {"start": 3, "length": 3, "emphasis": BOLD},
            {"start": 3, "length": 9, "link_url": "https://example.com"},
        ],
        "attachments": [
            {"image": {"media": media, "width": 4, "height": 3}},
            {"file": {"media": media}},
            {"fallback": "Plans", "link": {"url": "https://example.com", "title": "Plans"}},
            {"fallback": "A game of chess", "custom": {"type": "acme.chess", "data": "ZTQ="}},
        ],
    }
    alice.SendMessage(conversation_id=f"@{bob.user}", client_message_id="m", content=content)
    assert bob.ListMessages(conversation_id=f"@{alice.user}")["messages"][0]["content"] == content


@pytest.mark.parametrize(
    ("content", "field"),
    [
        ({"attachments": [{"custom": {"type": "acme.chess"}}]}, "fallback"),
        ({"text": "ab", "styles": [{"start": 1, "length": 2, "emphasis": BOLD}]}, "style"),
        ({"text": "🔔", "styles": [{"length": 1, "emphasis": BOLD}]}, "style"),
    ],
    ids=["no fallback", "style beyond the text", "style splits a character"],
)
def test_invalid_content_is_rejected_with_its_field(alice, content, field):
    request = say("", conversation_id="@bob", content=content)
    error = post(alice.node, "SendMessage", alice.user, **request).json()
    assert error["details"][0]["debug"]["reason"] == "INVALID_CONTENT"
    assert field in error["message"]


def test_direct_row_has_other_users_profile(alice, bob):
    alice.UpdateProfile(update={"name": "Alice", "avatar_url": "https://example.com/alice"})
    conversation = direct(alice.user, bob.user)
    row = row_through(bob, conversation, alice.say(conversation, "hello"))
    assert row["other_user"]["name"] == "Alice"
    assert row["other_user"]["avatar_url"] == "https://example.com/alice"
    assert (row["last_message"]["content"]["text"], row["state"]["unread"]) == ("hello", 1)


@SIZES
def test_group_row_has_title_preview_and_exact_counts(alice, bob, update):
    alice.UpdateProfile(update={"name": "Alice"})
    group = alice.create(bob, name="Team", update=update)
    alice.say(group, "one")
    mention = alice.say(group, "two", mentioned_user_ids=[bob.user])
    row = row_through(bob, group, alice.say(group, "three"))
    assert (row["name"], row["last_sender"]["name"]) == ("Team", "Alice")
    assert row["last_message"]["content"] == {"text": "three"}
    state = row["state"]
    assert (state["unread"], state["mentions"], state["next_mention_seq"]) == (3, 1, mention)
    listed = bob.ListConversations()
    # By default, only mentions notify in a large group.
    assert (listed["unread_total"], listed["badge"]) == (3, 1 if update else 3)


@SIZES
def test_changed_after_returns_exactly_changed_rows(alice, bob, update):
    busy, quiet = alice.create(bob, update=update), alice.create(bob, update=update)
    for group in (busy, quiet):
        row_through(bob, group, alice.say(group, "hello"))
    token = bob.ListConversations()["change_token"]
    assert rows(bob, changed_after=token) == {}
    alice.AddReaction(conversation_id=quiet, seq=2, reaction="👍")
    row = row_through(bob, busy, alice.say(busy, "news"))
    assert rows(bob, changed_after=token) == {busy: row}
    token = bob.ListConversations(changed_after=token)["change_token"]
    assert rows(bob, changed_after=token) == {}


@SIZES
def test_joins_and_reactions_keep_order_and_preview(alice, bob, update):
    older, newer = alice.create(bob, update=update), alice.create(bob, update=update)
    seq = alice.say(older, "older")
    before = row_through(bob, older, seq)
    time.sleep(0.005)  # The list is ordered by milliseconds.
    row_through(bob, newer, alice.say(newer, "newer"))
    alice.AddReaction(conversation_id=older, seq=seq, reaction="👍")
    alice.AddMembers(conversation_id=older, member_ids=["carol"])
    after = row_through(bob, older, seq + 1)
    assert list(rows(bob)) == [newer, older]
    assert after["active_at_ms"] == before["active_at_ms"]
    assert (after["last_message"]["seq"], after["state"]["unread"]) == (seq, 1)
