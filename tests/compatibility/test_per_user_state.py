"""Per-user conversation state, reactions, pins and hidden messages."""

import grpc
from carillon.v1 import chat_pb2 as chat
from client import direct, rejected, text


def test_conversation_state_can_be_changed(caller, at):
    alice, bob = caller("alice"), caller("bob")
    conversation = direct(alice.user, bob.user)
    bob.say(conversation, "one")
    bob.say(conversation, "two")
    assert len(alice.inbox(head=2)) == 2
    alice.MarkRead(chat.MarkReadRequest(conversation_id=conversation, read_seq=1))
    kept = alice.UpdateConversationState(
        chat.UpdateConversationStateRequest(
            conversation_id=conversation, pinned=True, draft=chat.Draft(text="well")
        )
    ).state
    assert (kept.read_seq, kept.unread, kept.pinned, kept.draft.text) == (1, 1, True, "well")
    told = at(alice, 2).inbox(head=4)[2:]
    assert [entry.state for entry in told] == [kept, kept]
    page = alice.ListConversations(chat.ListConversationsRequest())
    assert [row.state for row in page.conversations] == [kept]
    assert (page.inbox_head, page.badge) == (4, 1)
    same = alice.ListConversations(chat.ListConversationsRequest(changed_after=page.change_token))
    assert (list(same.conversations), same.badge) == ([], 1)
    receipts = bob.ListReceipts(chat.ListReceiptsRequest(conversation_id=conversation, seq=1))
    assert (receipts.read_count, receipts.member_count) == (1, 1)


def test_reactions_pins_and_hidden_messages(caller, at):
    alice, bob = caller("alice"), caller("bob")
    conversation = direct(alice.user, bob.user)
    alice.say(conversation, "a secret")
    bob.inbox(head=1)
    react = chat.AddReactionRequest(conversation_id=conversation, seq=1, reaction="\N{FIRE}")
    assert bob.AddReaction(react).revision == 1
    assert bob.AddReaction(react).revision == 1, "the reaction existed before"
    bob.PinMessage(chat.PinMessageRequest(conversation_id=conversation, seq=1))
    pins = at(alice, 3).ListPins(chat.ListPinsRequest(conversation_id=conversation)).pins
    assert [(pin.pinned_by_id, pin.message.content) for pin in pins] == [
        (bob.user, text("a secret"))
    ]
    reaction = pins[0].message.annotations.reactions[0]
    assert (reaction.reaction, reaction.count, reaction.own) == ("\N{FIRE}", 1, False)

    hide = chat.HideMessagesRequest(conversation_id=conversation, seqs=[1])
    bob.HideMessages(hide)
    request = chat.ListMessagesRequest(conversation_id=conversation)
    assert [len(one.ListMessages(request).messages) for one in (alice, bob)] == [1, 0]
    request.seqs.seqs.append(1)
    assert bob.ListMessages(request).messages[0].deletion.reason == chat.Deletion.HIDDEN
    alice.say(conversation, "two")
    alice.say(conversation, "three")
    # Hiding the first message was an inbox entry, too.
    bob.inbox(head=4)
    hide = chat.HideMessagesRequest(conversation_id=conversation, through_seq=2)
    state = bob.HideMessages(hide).state
    assert (state.hidden_through_seq, state.hidden) == (2, False)
    request = chat.HideConversationRequest(conversation_id=conversation)
    state = bob.HideConversation(request).state
    assert (state.hidden_through_seq, state.hidden) == (3, True)
    with rejected(grpc.StatusCode.INVALID_ARGUMENT, "SEQS_REQUIRED"):
        bob.HideMessages(chat.HideMessagesRequest(conversation_id=conversation))
