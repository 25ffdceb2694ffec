"""Rooms, customer support conversations, broadcasts and presence."""

import grpc
from carillon.v1 import chat_pb2 as chat
from carillon.v1 import backend_pb2, backend_pb2_grpc
from client import rejected, text, unique


def heard(device, conversation: str) -> str:
    """Waits for the next text of a room, a broadcast or a large group."""
    while True:
        message = device.take("timeline_message")
        if message.conversation_id == conversation and message.HasField("content"):
            return message.content.text


def test_room_messages_reach_visitors(caller, connect):
    alice, bob = caller("alice"), caller("bob")
    room = alice.CreateConversation(
        chat.CreateConversationRequest(request_id="r", kind=chat.CONVERSATION_KIND_ROOM)
    ).conversation.conversation_id
    device = connect(bob.user)
    device.take("welcome")
    device.write(request_id=7, watch=chat.Watch(conversation_ids=[room]))
    ack = device.take("watch_ack")
    assert (ack.request_id, ack.conversations[0].kind) == (7, chat.CONVERSATION_KIND_ROOM)
    while device.take("timeline_head").conversation_id != room:
        pass
    alice.say(room, "hello")
    assert heard(device, room) == "hello"
    device.write(request_id=8, watch=chat.Watch(conversation_ids=["no-room"]))
    assert list(device.take("watch_ack").not_found_ids) == ["no-room"]
    device.write(request_id=9, watch=chat.Watch(conversation_ids=[f"g{n}" for n in range(11)]))
    error = device.take("error")
    assert (error.reason, error.metadata["limit"]) == ("TOO_LARGE", "watched_conversations_max")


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


def test_broadcast_and_presence_reach_user(caller, connect, channels):
    product, alice = caller("acme"), caller("alice")
    tag = unique("vip")
    server = backend_pb2_grpc.BackendStub(channels[0])
    update = backend_pb2.UserUpdate(user_id=alice.user, tags=backend_pb2.UserTags(tags=[tag]))
    users = server.UpdateUsers(backend_pb2.UpdateUsersRequest(users=[update])).users
    assert list(users[0].tags) == [tag]
    product.say(f"broadcast:{tag}", "welcome")
    device = connect(alice.user)
    device.take("welcome")
    while device.take("timeline_head").conversation_id != f"broadcast:{tag}":
        pass
    product.say(f"broadcast:{tag}", "news")
    assert heard(device, f"broadcast:{tag}") == "news"
    history = alice.ListMessages(chat.ListMessagesRequest(conversation_id=f"broadcast:{tag}"))
    assert [message.content for message in history.messages] == [text("news"), text("welcome")]

    device.write(watch=chat.Watch(user_ids=[product.user]))
    assert not device.take("presence").online
    other = connect(product.user)
    other.take("welcome")
    assert device.take("presence").online
