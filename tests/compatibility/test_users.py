"""Contacts, blocks, devices, profiles, bans, join requests and scheduled messages."""

import time

import grpc
from carillon.v1 import chat_pb2 as chat
from carillon.v1 import backend_pb2 as backend
from carillon.v1 import backend_pb2_grpc
from client import WAIT_SECONDS_MAX, direct, rejected, text


def test_contact_request_can_be_accepted(caller, at):
    alice, bob = caller("alice"), caller("bob")
    asked = alice.AddContact(chat.AddContactRequest(user_id=bob.user, message="it is me")).contact
    assert asked.state == chat.CONTACT_STATE_REQUEST_SENT
    system_message = bob.inbox(head=1)[0].message.system
    assert system_message.contact_requested.message == "it is me"
    agreed = bob.AddContact(chat.AddContactRequest(user_id=alice.user)).contact
    assert agreed.state == chat.CONTACT_STATE_CONTACT
    kept = bob.UpdateContact(
        chat.UpdateContactRequest(user_id=alice.user, nickname="Al", tags=chat.Tags(tags=["work"]))
    ).contact
    assert (kept.nickname, list(kept.tags)) == ("Al", ["work"])
    listed = at(bob, 2).ListContacts(chat.ListContactsRequest())
    assert [one.user_id for one in listed.contacts] == [alice.user]
    bob.DeleteContact(chat.DeleteContactRequest(user_id=alice.user))
    assert not bob.ListContacts(chat.ListContactsRequest()).contacts


def test_blocked_sender_gets_error(caller):
    alice, bob = caller("alice"), caller("bob")
    conversation = direct(alice.user, bob.user)
    alice.say(conversation, "hello")
    bob.BlockUser(chat.BlockUserRequest(user_id=alice.user, block_mode=chat.BLOCK_MODE_REJECT))
    with rejected(grpc.StatusCode.PERMISSION_DENIED, "BLOCKED_BY_RECIPIENT"):
        alice.say(conversation, "hello?")
    bob.UnblockUser(chat.UnblockUserRequest(user_id=alice.user))
    alice.say(conversation, "hello!")


def test_devices_are_listed_and_can_be_deleted(caller, connect):
    alice, bob = caller("alice"), caller("bob")
    phone = connect(alice.user, device="phone")
    phone.take("welcome")
    # The node reports a device to the user's shard a moment after the Welcome.
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    while not (devices := alice.ListDevices(chat.ListDevicesRequest()).devices):
        assert time.monotonic() < deadline, "the device is not listed"
    assert [(one.device_id, one.platform, one.online) for one in devices] == [
        ("phone", "python", True)
    ]
    present = bob.GetPresence(chat.GetPresenceRequest(user_ids=[alice.user, bob.user]))
    assert [one.online for one in present.presences] == [True, False]
    alice.DeleteDevice(chat.DeleteDeviceRequest(device_id="phone"))
    assert phone.take("disconnect").reason == chat.Disconnect.DEVICE_REMOVED
    assert not alice.ListDevices(chat.ListDevicesRequest()).devices


def test_reactions_list_their_users(caller):
    alice, bob = caller("alice"), caller("bob")
    conversation = direct(alice.user, bob.user)
    alice.say(conversation, "hello")
    bob.AddReaction(
        chat.AddReactionRequest(conversation_id=conversation, seq=1, reaction="\N{FIRE}")
    )
    request = chat.ListReactionsRequest(conversation_id=conversation, seq=1, reaction="\N{FIRE}")
    assert [one.user_id for one in alice.ListReactions(request).users] == [bob.user]


def test_profile_is_visible_to_other_users(caller, at):
    alice, bob = caller("alice"), caller("bob")
    update = chat.ProfileUpdate(name="Alice", attributes={"team": "red"})
    alice.UpdateProfile(chat.UpdateProfileRequest(update=update))
    request = chat.GetProfilesRequest(user_ids=[alice.user, bob.user])
    profiles = at(bob, 2).GetProfiles(request).profiles
    assert [one.name for one in profiles] == ["Alice", ""]
    with rejected(grpc.StatusCode.INVALID_ARGUMENT, "TOO_LARGE", limit="users_max"):
        bob.GetProfiles(chat.GetProfilesRequest(user_ids=[alice.user] * 101))
    with rejected(grpc.StatusCode.INVALID_ARGUMENT, "INVALID_REQUEST"):
        bob.GetProfiles(chat.GetProfilesRequest())


def test_backend_can_manage_users(caller, channels):
    alice = caller("alice")
    users = backend_pb2_grpc.BackendStub(channels[0])
    named = backend.UserUpdate(user_id=alice.user, update=chat.ProfileUpdate(name="Alice"))
    known = users.UpdateUsers(backend.UpdateUsersRequest(users=[named])).users
    assert known[0].profile.name == "Alice"
    users.BanUser(backend.BanUserRequest(user_id=alice.user, seconds=600, reason="spam"))
    with rejected(grpc.StatusCode.PERMISSION_DENIED, "BANNED"):
        alice.ListDevices(chat.ListDevicesRequest())
    banned = users.GetUsers(backend.GetUsersRequest(user_ids=[alice.user])).users[0]
    assert (banned.WhichOneof("restriction"), banned.ban.reason) == ("ban", "spam")
    users.SignOutUser(backend.SignOutUserRequest(user_id=alice.user))
    users.DeleteUser(backend.DeleteUserRequest(user_id=alice.user))
    assert not users.ReactivateUser(backend.ReactivateUserRequest(user_id=alice.user)).user.WhichOneof("restriction")
    alice.ListDevices(chat.ListDevicesRequest())


def test_backend_can_list_and_delete_dead_letters(channels):
    events = backend_pb2_grpc.BackendStub(channels[1])
    page = events.ListDeadLetters(backend.ListDeadLettersRequest())
    assert (list(page.events), page.next_page_token) == ([], "")
    events.DeleteDeadLetters(backend.DeleteDeadLettersRequest(ids=["message_created/team/7"]))
    with rejected(grpc.StatusCode.INVALID_ARGUMENT, "INVALID_ID"):
        events.DeleteDeadLetters(backend.DeleteDeadLettersRequest(ids=["team/7"]))
    with rejected(grpc.StatusCode.INVALID_ARGUMENT, "TOO_LARGE", limit="dead_letters_max"):
        events.DeleteDeadLetters(backend.DeleteDeadLettersRequest(ids=["team/7"] * 101))
    with rejected(grpc.StatusCode.INVALID_ARGUMENT, "INVALID_REQUEST"):
        events.DeleteDeadLetters(backend.DeleteDeadLettersRequest())


def test_channel_can_be_joined_and_read(caller, at):
    alice, bob = caller("alice"), caller("bob")
    channel = alice.CreateConversation(
        chat.CreateConversationRequest(
            name="News", request_id="r1", kind=chat.CONVERSATION_KIND_CHANNEL
        )
    ).conversation
    joined = bob.JoinConversation(
        chat.JoinConversationRequest(conversation_id=channel.conversation_id)
    )
    assert joined.conversation.member_count == 2
    alice.say(channel.conversation_id, "hello")
    bob.inbox(head=1)
    feed = at(bob, 2).ListFeed(chat.ListFeedRequest())
    assert [message.content.text for message in feed.messages] == ["hello"]
    with rejected(grpc.StatusCode.PERMISSION_DENIED, "INSUFFICIENT_ROLE"):
        bob.say(channel.conversation_id, "me too")


def test_join_request_can_be_answered(caller):
    alice, bob = caller("alice"), caller("bob")
    update = chat.ConversationUpdate(join_rule=chat.JOIN_RULE_ON_REQUEST)
    group = alice.CreateConversation(
        chat.CreateConversationRequest(request_id="r1", update=update)
    ).conversation.conversation_id
    asked = bob.JoinConversation(chat.JoinConversationRequest(conversation_id=group))
    assert not asked.HasField("conversation")
    waiting = alice.ListJoinRequests(chat.ListJoinRequestsRequest(conversation_id=group))
    assert [one.user_id for one in waiting.requests] == [bob.user]
    alice.RejectJoinRequests(
        chat.RejectJoinRequestsRequest(conversation_id=group, user_ids=[bob.user])
    )
    with rejected(grpc.StatusCode.PERMISSION_DENIED, "JOIN_REQUEST_REJECTED"):
        bob.JoinConversation(chat.JoinConversationRequest(conversation_id=group))


def test_scheduled_message_can_be_cancelled(caller):
    alice, bob = caller("alice"), caller("bob")
    conversation = direct(alice.user, bob.user)

    def schedule(message_id, at_ms):
        alice.ScheduleMessage(
            chat.ScheduleMessageRequest(
                conversation_id=conversation,
                client_message_id=message_id,
                content=text(message_id),
                send_at_ms=at_ms,
            )
        )

    schedule("later", int(time.time() * 1000) + 3_600_000)
    schedule("now", 0)
    entry = bob.inbox(head=1)[0]
    assert entry.message.content.text == "now"
    waiting = alice.ListScheduledMessages(chat.ListScheduledMessagesRequest()).messages
    assert "later" in [one.client_message_id for one in waiting]
    alice.CancelScheduledMessage(chat.CancelScheduledMessageRequest(client_message_id="later"))
    with rejected(grpc.StatusCode.NOT_FOUND, "NOT_SCHEDULED"):
        alice.CancelScheduledMessage(chat.CancelScheduledMessageRequest(client_message_id="later"))
