"""Contacts, devices, profiles, and the backend API."""

import grpc
from carillon.v1 import chat_pb2 as chat
from carillon.v1 import backend_pb2 as backend
from carillon.v1 import backend_pb2_grpc
from client import rejected, wait_until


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


def test_devices_are_listed_and_can_be_deleted(caller, connect):
    alice, bob = caller("alice"), caller("bob")
    phone = connect(alice.user, device="phone")
    phone.take("welcome")
    # The node reports a device to the user's shard a moment after the Welcome.
    devices = wait_until(lambda: alice.ListDevices(chat.ListDevicesRequest()).devices)
    assert [(one.device_id, one.platform, one.online) for one in devices] == [
        ("phone", "python", True)
    ]
    present = bob.GetPresence(chat.GetPresenceRequest(user_ids=[alice.user, bob.user]))
    assert [one.online for one in present.presences] == [True, False]
    alice.DeleteDevice(chat.DeleteDeviceRequest(device_id="phone"))
    assert phone.take("disconnect").reason == chat.Disconnect.DEVICE_REMOVED
    assert not alice.ListDevices(chat.ListDevicesRequest()).devices


def test_invalid_number_of_profiles_is_rejected(caller):
    alice, bob = caller("alice"), caller("bob")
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


def test_cluster_without_push_only_deletes_targets(caller, channels):
    alice, users = caller("alice"), backend_pb2_grpc.BackendStub(channels[0])
    for call, request in [
        (alice.SetPushTarget, chat.SetPushTargetRequest(device_id="phone", webhook_token="t")),
        (users.SendNotification, backend.SendNotificationRequest(user_ids=[alice.user])),
        (users.TestPushTargets, backend.TestPushTargetsRequest(user_id=alice.user)),
    ]:
        with rejected(grpc.StatusCode.FAILED_PRECONDITION, "PUSH_NOT_CONFIGURED"):
            call(request)
    alice.SetPushTarget(chat.SetPushTargetRequest(device_id="phone"))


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
