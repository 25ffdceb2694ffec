"""Groups: creation, members who join and leave, and the system messages about them."""

import grpc
import pytest
from carillon.v1 import chat_pb2 as chat
from client import rejected, unique

MEMBER, OWNER = chat.MEMBER_ROLE_MEMBER, chat.MEMBER_ROLE_OWNER


def create(who, conversation="", members=(), name="", request_id=None):
    return who.CreateConversation(
        chat.CreateConversationRequest(
            conversation_id=conversation,
            name=name,
            member_ids=members,
            request_id=request_id or unique("r"),
        )
    ).conversation


def add(who, conversation, *users) -> chat.AddMembersResponse:
    ids = [user.user for user in users]
    return who.AddMembers(chat.AddMembersRequest(conversation_id=conversation, member_ids=ids))


def remove(who, conversation, *users) -> chat.RemoveMembersResponse:
    ids = [user.user for user in users]
    return who.RemoveMembers(
        chat.RemoveMembersRequest(conversation_id=conversation, member_ids=ids)
    )


def timeline(who, conversation) -> list[chat.Message]:
    request = chat.ListMessagesRequest(conversation_id=conversation, after_seq=0, page_size=500)
    return list(who.ListMessages(request).messages)


def members(who, conversation, **fields) -> chat.ListMembersResponse:
    return who.ListMembers(chat.ListMembersRequest(conversation_id=conversation, **fields))


def test_group_can_be_created(caller, at):
    alice, bob = caller("alice"), caller("bob")
    name = "Glockenspiel 🔔"
    made = create(alice, unique("group"), [bob.user, bob.user, alice.user], name)
    assert made.kind == chat.CONVERSATION_KIND_GROUP
    assert (made.name, made.creator_id) == (name, alice.user)
    assert (made.member_count, made.last_seq) == (2, 1), "duplicate members count once"
    assert made.created_at_ms > 1_700_000_000_000
    for who in (alice, at(bob, 2), at(bob, 3)):
        request = chat.GetConversationRequest(conversation_id=made.conversation_id)
        assert who.GetConversation(request).conversation == made
        (system_message,) = timeline(who, made.conversation_id)
        assert (system_message.seq, system_message.sender_id, system_message.client_message_id) == (1, alice.user, "")
        assert system_message.system.created == chat.ConversationCreated(
            actor_id=alice.user, name=name, member_ids=sorted([alice.user, bob.user])
        )


def test_repeated_create_returns_same_group(caller, at):
    alice, bob = caller("alice"), caller("bob")
    conversation = unique("group")
    first = create(alice, conversation, [bob.user], "one", request_id="r")
    assert create(at(alice, 2), conversation, [bob.user], "one", request_id="r") == first
    for who, request_id in ((alice, "other"), (bob, "r")):
        with rejected(grpc.StatusCode.ALREADY_EXISTS, "CONVERSATION_EXISTS"):
            create(who, conversation, request_id=request_id)


def test_server_generates_missing_group_id(caller, at):
    alice, bob = caller("alice"), caller("bob")
    made = create(alice, request_id="r").conversation_id
    assert made and ":" not in made
    assert create(at(alice, 3), request_id="r").conversation_id == made
    assert create(alice, request_id="r2").conversation_id != made
    assert create(bob, request_id="r").conversation_id != made


def test_members_can_be_added(caller, group):
    alice, bob, carol, dave = (caller(name) for name in ("alice", "bob", "carol", "dave"))
    conversation = group(alice, bob)
    alice.say(conversation, "before carol")
    added = add(bob, conversation, carol, dave, alice)
    assert list(added.added_ids) == sorted([carol.user, dave.user]), "Alice was a member already"
    assert (added.conversation.member_count, added.conversation.last_seq) == (4, 3)
    alice.say(conversation, "after carol")

    seen = timeline(carol, conversation)
    assert [message.seq for message in seen] == [3, 4], "from the system message about her"
    assert seen[0].system.members_added == chat.MembersAdded(
        actor_id=bob.user, member_ids=sorted([carol.user, dave.user])
    )
    assert len(timeline(alice, conversation)) == 4
    assert [entry.message.seq for entry in carol.inbox(head=2)] == [3, 4]
    again = add(alice, conversation, carol)
    assert list(again.added_ids) == []
    assert again.conversation.last_seq == 4, "there is a system message without a change"


def test_members_are_listed_in_pages(caller, group):
    alice = caller("alice")
    others = [caller("other") for _ in range(6)]
    conversation = group(alice, *others)
    late = caller("late")
    add(alice, conversation, late)
    expected = {other.user: (MEMBER, 1) for other in others}
    expected |= {alice.user: (OWNER, 1), late.user: (MEMBER, 2)}
    for page_size in (0, 1, 3, 8):
        found, token = [], ""
        while True:
            page = members(late, conversation, page_size=page_size, page_token=token)
            found += page.members
            token = page.next_page_token
            if not token:
                break
        assert [member.user_id for member in found] == sorted(expected)
        assert {m.user_id: (m.role, m.joined_seq) for m in found} == expected


def test_members_can_be_removed(caller, group):
    alice, bob, carol = caller("alice"), caller("bob"), caller("carol")
    conversation = group(alice, bob, carol)
    with rejected(grpc.StatusCode.PERMISSION_DENIED, "INSUFFICIENT_ROLE"):
        remove(bob, conversation, carol)
    removed = remove(alice, conversation, bob, caller("stranger"))
    assert list(removed.removed_ids) == [bob.user]
    assert removed.conversation.member_count == 2
    system_message = timeline(alice, conversation)[-1].system.members_removed
    assert system_message == chat.MembersRemoved(actor_id=alice.user, member_ids=[bob.user])
    alice.say(conversation, "without bob")
    carol.inbox(head=3)

    # Bob gets the system message about his removal, and nothing later. The group is no longer in
    # his list.
    assert [entry.message.seq for entry in bob.inbox(head=2)] == [1, 2]
    assert bob.Sync(chat.SyncRequest(inbox_cursor=2, wait_ms=300)).inbox_head == 2
    assert not bob.ListConversations(chat.ListConversationsRequest()).conversations
    for attempt in (
        lambda: bob.say(conversation, "let me in"),
        lambda: timeline(bob, conversation),
        lambda: members(bob, conversation),
        lambda: add(bob, conversation, bob),
    ):
        with rejected(grpc.StatusCode.NOT_FOUND, "CONVERSATION_NOT_FOUND"):
            attempt()


def test_oldest_member_becomes_owner_when_owner_leaves(caller, group):
    alice, bob, carol = caller("alice"), caller("bob"), caller("carol")
    conversation = group(alice)
    add(alice, conversation, carol)
    add(alice, conversation, bob)
    remove(alice, conversation, alice)
    system_message = timeline(carol, conversation)[-1].system.members_removed
    assert system_message.new_owner_id == carol.user, "the oldest member becomes the owner"
    roles = {member.user_id: member.role for member in members(bob, conversation).members}
    assert roles == {bob.user: MEMBER, carol.user: OWNER}
    assert list(remove(carol, conversation, bob).removed_ids) == [bob.user]


def test_removed_member_can_be_added_again(caller, group):
    alice, bob = caller("alice"), caller("bob")
    conversation = group(alice, bob)
    remove(alice, conversation, bob)
    alice.say(conversation, "while bob is away")
    add(alice, conversation, bob)
    alice.say(conversation, "bob is back")
    assert [message.seq for message in timeline(bob, conversation)] == [4, 5]
    assert [entry.message.seq for entry in bob.inbox(head=4)] == [1, 2, 4, 5]


def test_group_becomes_large_above_500_members(caller, connect):
    """Up to 500 members get messages in their inboxes. With one more, the group is large."""
    owner = caller("owner")
    others = [caller("member", 1 + number % 3) for number in range(499)]
    made = create(owner, unique("group"), [other.user for other in others])
    assert made.member_count == 500
    device = connect(others[250].user, node=2)
    head = device.take("welcome").inbox_head
    owner.say(made.conversation_id, "everyone")
    pushed = [device.take("inbox_entry") for _ in range(2 - head)]
    assert pushed[-1].message.content.text == "everyone"
    for other in others[::50]:
        assert [entry.message.seq for entry in other.inbox(head=2)] == [1, 2]
    add(owner, made.conversation_id, caller("one-more"))
    assert device.take("timeline_head").last_seq == 3
    owner.say(made.conversation_id, "everyone and one more")
    assert device.take("timeline_message").content.text == "everyone and one more"
    assert [entry.message.seq for entry in others[0].inbox(head=3)] == [1, 2, 3]


def test_group_with_too_many_initial_members_is_rejected(caller):
    with rejected(grpc.StatusCode.INVALID_ARGUMENT, "TOO_LARGE", limit="members_changed_max"):
        create(caller("owner"), unique("group"), [f"member-{n}" for n in range(500)])


@pytest.mark.parametrize("change", [add, remove])
def test_members_of_direct_conversation_are_fixed(caller, change):
    alice, bob = caller("alice"), caller("bob")
    conversation = f"direct:{alice.user},{bob.user}"
    alice.say(conversation, "hi")
    with rejected(grpc.StatusCode.FAILED_PRECONDITION, "NOT_A_GROUP"):
        change(alice, conversation, bob)
