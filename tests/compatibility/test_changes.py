"""Edits and deletions of messages, and the settings of groups."""

import grpc
from carillon.v1 import chat_pb2 as chat
from client import direct, rejected, text


def test_message_can_be_edited_and_deleted(caller, at):
    alice, bob = caller("alice"), caller("bob")
    conversation = direct(alice.user, bob.user)
    alice.say(conversation, "helo")
    edited = alice.EditMessage(
        chat.EditMessageRequest(conversation_id=conversation, seq=1, content=text("hello"))
    )
    assert edited.revision == 1
    first, report = (entry.message for entry in bob.inbox(head=2))
    assert (first.content.text, first.annotations.revision) == ("hello", 1)
    assert first.edited_at_ms >= first.sent_at_ms
    change = report.system.message_edited
    assert report.unlisted
    assert (change.actor_id, change.seq, change.message.content.text) == (alice.user, 1, "hello")
    former = at(bob, 2).ListEdits(chat.ListEditsRequest(conversation_id=conversation, seq=1))
    assert [edit.content.text for edit in former.edits] == ["helo"]

    delete = chat.DeleteMessageRequest(conversation_id=conversation, seq=1)
    with rejected(grpc.StatusCode.PERMISSION_DENIED, "INSUFFICIENT_ROLE"):
        bob.DeleteMessage(delete)
    assert at(alice, 3).DeleteMessage(delete).revision == 2
    assert alice.DeleteMessage(delete).revision == 2, "the message was deleted before"
    gone = bob.inbox(head=3)[0].message
    assert not gone.HasField("content")
    assert (gone.seq, gone.deletion.actor_id) == (1, alice.user)
    assert gone.deletion.reason == chat.Deletion.SENDER
    assert bob.ListConversations(chat.ListConversationsRequest()).unread_total == 0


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
    with rejected(grpc.StatusCode.PERMISSION_DENIED, "INSUFFICIENT_ROLE"):
        bob.say(conversation, "hi")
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
    muted = chat.UpdateMemberRequest(
        conversation_id=conversation, member_id=alice.user, mute_seconds=600
    )
    bob.UpdateMember(muted)
    with rejected(grpc.StatusCode.PERMISSION_DENIED, "MUTED"):
        alice.say(conversation, "hm")
