"""Unary calls about messages and groups, and a call with a deadline."""

import grpc
from carillon.v1 import chat_pb2 as chat
from client import direct, rejected, text, unique


def read(who, conversation, **fields) -> chat.ListMessagesResponse:
    return who.ListMessages(chat.ListMessagesRequest(conversation_id=conversation, **fields))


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


def test_long_poll_returns_before_callers_deadline(caller):
    """The node answers before the caller's deadline: an empty page, not DEADLINE_EXCEEDED."""
    page = caller("alice").Sync(chat.SyncRequest(wait_ms=30_000), timeout=1.0)
    assert list(page.entries) == []


def test_pin_has_its_user_and_its_message(caller, at):
    alice, bob = caller("alice"), caller("bob")
    conversation = direct(alice.user, bob.user)
    alice.say(conversation, "a secret")
    react = chat.AddReactionRequest(conversation_id=conversation, seq=1, reaction="\N{FIRE}")
    bob.AddReaction(react)
    bob.PinMessage(chat.PinMessageRequest(conversation_id=conversation, seq=1))
    (pin,) = at(alice, 3).ListPins(chat.ListPinsRequest(conversation_id=conversation)).pins
    assert (pin.pinned_by_id, pin.message.content) == (bob.user, text("a secret"))
    reaction = pin.message.annotations.reactions[0]
    assert (reaction.reaction, reaction.count, reaction.own) == ("\N{FIRE}", 1, False)


def create(who, conversation="", members=(), name="", request_id=None):
    return who.CreateConversation(
        chat.CreateConversationRequest(
            conversation_id=conversation,
            name=name,
            member_ids=members,
            request_id=request_id or unique("r"),
        )
    ).conversation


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
        (system_message,) = read(who, made.conversation_id).messages
        assert (system_message.seq, system_message.sender_id, system_message.client_message_id) == (1, alice.user, "")
        assert system_message.system.created == chat.ConversationCreated(
            actor_id=alice.user, name=name, member_ids=sorted([alice.user, bob.user])
        )


def test_generated_group_id_depends_on_creator(caller):
    first, second = (create(caller(name), request_id="r") for name in ("alice", "bob"))
    assert first.conversation_id != second.conversation_id


def test_member_changes_return_sorted_ids_and_member_count(caller, group):
    alice, bob, carol = caller("alice"), caller("bob"), caller("carol")
    conversation = group(alice)
    add = chat.AddMembersRequest(conversation_id=conversation, member_ids=[carol.user, bob.user])
    added = alice.AddMembers(add)
    assert list(added.added_ids) == [bob.user, carol.user]
    assert (added.conversation.member_count, added.conversation.last_seq) == (3, 2)
    remove = chat.RemoveMembersRequest(conversation_id=conversation, member_ids=[bob.user])
    assert alice.RemoveMembers(remove).conversation.member_count == 2


def test_group_settings_can_be_changed(caller, group):
    alice, bob = caller("alice"), caller("bob")
    conversation = group(alice, bob)
    update = chat.ConversationUpdate(
        name="",
        attributes={"room": "2"},
        send_permission=chat.GROUP_PERMISSION_ADMINS,
    )
    changed = alice.UpdateConversation(
        chat.UpdateConversationRequest(conversation_id=conversation, update=update)
    ).conversation
    assert (changed.name, dict(changed.attributes)) == ("", {"room": "2"})
    too_much = chat.ConversationUpdate(attributes={str(n): "x" * 8_000 for n in range(3)})
    with rejected(
        grpc.StatusCode.RESOURCE_EXHAUSTED, "QUOTA_REACHED", limit="attributes_bytes_max"
    ):
        alice.UpdateConversation(
            chat.UpdateConversationRequest(conversation_id=conversation, update=too_much)
        )
    role = chat.UpdateMemberRequest(
        conversation_id=conversation, member_id=bob.user, role=chat.MEMBER_ROLE_OWNER
    )
    alice.UpdateMember(role)
    bob.say(conversation, "hi")
    with rejected(grpc.StatusCode.PERMISSION_DENIED, "INSUFFICIENT_ROLE"):
        alice.DeleteConversation(chat.DeleteConversationRequest(conversation_id=conversation))


def test_support_conversation_can_be_assigned_and_closed(caller, at):
    agent, ann = caller("agent"), caller("ann")
    team = agent.CreateConversation(
        chat.CreateConversationRequest(request_id="r", kind=chat.CONVERSATION_KIND_SUPPORT_TEAM)
    ).conversation.conversation_id
    of = f"support:{team},{ann.user}"
    ann.say(of, "it does not work")
    waiting = at(agent, 2).ListSupportConversations(chat.ListSupportConversationsRequest(team_id=team)).conversations
    assert [(one.customer_id, one.conversation_id) for one in waiting] == [(ann.user, of)]
    taken = agent.AssignSupportConversation(
        chat.AssignSupportConversationRequest(conversation_id=of, agent_id=agent.user)
    ).support
    assert (taken.state, taken.agent_id) == (chat.SUPPORT_STATE_OPEN, agent.user)
    rate = chat.RateSupportConversationRequest(conversation_id=of, rating=5)
    with rejected(grpc.StatusCode.FAILED_PRECONDITION, "SUPPORT_CONVERSATION_OPEN"):
        ann.RateSupportConversation(rate)
    agent.CloseSupportConversation(chat.CloseSupportConversationRequest(conversation_id=of))
    assert ann.RateSupportConversation(rate).support.rating == 5
