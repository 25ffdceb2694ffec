"""The bot of docs/examples/bot, which the test kills and restarts."""

import contextlib
import pathlib
import subprocess
import sys
from collections.abc import Callable, Iterator

import pytest
from carillon.v1 import chat_pb2 as chat
from client import direct, unique, wait_until

BOT = pathlib.Path(__file__).parents[2] / "docs/examples/bot/bot.py"


@pytest.fixture
def start(cluster, tmp_path: pathlib.Path) -> Iterator[Callable[[str], subprocess.Popen]]:
    """Starts the bot. It continues where the previous process stopped."""
    with contextlib.ExitStack() as started:

        def start(user: str) -> subprocess.Popen:
            command = [sys.executable, str(BOT), "--user", user]
            command += ["--endpoint", cluster.nodes[0].client, "--cursor", str(tmp_path / "cursor")]
            process = started.enter_context(subprocess.Popen(command))
            started.callback(process.kill)
            return process

        yield start


def test_bot_answers_each_question_once(caller, start) -> None:
    alice, dice = caller("alice"), unique("dice")
    conversation = direct(alice.user, dice)
    bot = start(dice)
    alice.say(conversation, "hello")
    alice.say(conversation, "/roll 2")
    first = alice.inbox(head=3)[2].message
    assert first.content.text in ("You rolled 1.", "You rolled 2.")
    assert (first.sender_id, first.content.reply_to_seq) == (dice, 2)
    bot.kill()
    bot.wait()
    alice.say(conversation, "/roll one")
    start(dice)
    second = alice.inbox(head=5, cursor=3)[1].message
    assert second.content.text.startswith("A die has 2 to")
    alice.say(conversation, "/roll")
    third = alice.inbox(head=7, cursor=5)[1].message
    assert third.content.reply_to_seq == 6


def test_bot_answers_while_its_group_grows_and_shrinks(caller, start) -> None:
    alice, dice, group = caller("alice"), unique("dice"), unique("group")
    crowd = {"conversation_id": group, "member_ids": [unique("fan") for _ in range(499)]}
    alice.CreateConversation(
        chat.CreateConversationRequest(conversation_id=group, request_id="1", member_ids=[dice])
    )
    asked = []

    def ask() -> None:
        asked.append(alice.say(group, "/roll").seq)

    def has_answered() -> bool:
        page = alice.ListMessages(chat.ListMessagesRequest(conversation_id=group))
        return asked == sorted(m.content.reply_to_seq for m in page.messages if m.sender_id == dice)

    bot = start(dice)
    ask()
    wait_until(has_answered)
    alice.AddMembers(chat.AddMembersRequest(**crowd))
    for _ in range(2):
        ask()
        wait_until(has_answered)
    bot.kill()
    bot.wait()
    ask()
    alice.RemoveMembers(chat.RemoveMembersRequest(**crowd))
    ask()
    start(dice)
    wait_until(has_answered)
