"""The bot of docs/examples/bot, which the test kills and restarts."""

import contextlib
import pathlib
import subprocess
import sys
from collections.abc import Callable, Iterator

import pytest
from client import direct, unique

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
