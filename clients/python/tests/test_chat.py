"""Tests of the layer above the core, against a real node. The scenarios test the core."""

import asyncio
import json
import os
import re
import subprocess
import sys
import tempfile
import unittest
import uuid
from collections.abc import AsyncIterable, Callable
from pathlib import Path
from typing import Any, TypeVar

import carillon
from carillon import Chat, ChatError, ConnectionState, DeliveryState, NewMessage

T = TypeVar("T")
ENDPOINT = os.environ["CARILLON_ENDPOINT"]
UNREACHABLE = "http://127.0.0.1:1"
WAIT_SECONDS_MAX = 60
SEARCH_INTERVAL_SECONDS = 0.5
PACKAGE = Path(__file__).resolve().parents[1]


async def until(view: AsyncIterable[T], condition: Callable[[T], object]) -> T:
    async with asyncio.timeout(WAIT_SECONDS_MAX):
        async for snapshot in view:
            if condition(snapshot):
                return snapshot
    raise AssertionError("the view closed first")


def sent(snapshot: carillon.TimelineSnapshot) -> list[str]:
    return [item.text for item in snapshot.items if item.delivery.state is DeliveryState.SENT]


class ChatTest(unittest.IsolatedAsyncioTestCase):
    def setUp(self) -> None:
        self.directory = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.ann, self.ben = (f"{name}-{uuid.uuid4().hex[:8]}" for name in ("ann", "ben"))

    async def open(self, user: str, endpoint: str = ENDPOINT, **options: Any) -> Chat:
        chat = await Chat.open([endpoint], user, self.directory / user, **options)
        return await self.enterAsyncContext(chat)

    async def assert_fails(self, reason: str, call: Any) -> ChatError:
        with self.assertRaises(ChatError) as caught:
            await call
        self.assertEqual(caught.exception.reason, reason)
        return caught.exception

    def test_package_comes_from_the_wheel(self) -> None:
        self.assertTrue(Path(carillon.__file__).is_relative_to(sys.prefix))
        self.assertTrue(Path(carillon.__file__).with_name("py.typed").exists())

    async def test_item_is_visible_when_send_returns(self) -> None:
        timeline = await (await self.open(self.ann, UNREACHABLE)).timeline(f"@{self.ben}")
        for _ in range(20):
            item_id = await timeline.send("héllo 🔔")
            self.assertEqual(
                (timeline.items[-1].id, timeline.items[-1].text), (item_id, "héllo 🔔")
            )

    async def test_errors_have_reason_and_message(self) -> None:
        chat = await self.open(self.ann, UNREACHABLE, limits=carillon.Limits(outbox_entries_max=1))
        timeline = await chat.timeline(f"@{self.ben}")
        await timeline.send("one")
        self.assertTrue((await self.assert_fails("OUTBOX_FULL", timeline.send("two"))).is_transient)
        error = await self.assert_fails("INVALID_ARGUMENT", timeline.jump_to(-1))
        self.assertEqual(str(error), "seq is negative: -1")
        await self.assert_fails("INVALID_ARGUMENT", timeline.send(NewMessage(content_json="{")))
        await self.assert_fails("STORE_LOCKED", self.open(self.ann))
        with self.assertRaises(TypeError):
            await Chat.open(ENDPOINT, self.ben, self.directory / self.ben)

    async def test_close_ends_iterations_and_later_calls(self) -> None:
        chat = await self.open(self.ann, UNREACHABLE)
        timeline = await chat.timeline(f"@{self.ben}")
        views = timeline, await chat.conversations(), chat.status_updates()
        waiting = [asyncio.create_task(until(view, lambda _: False)) for view in views]
        await timeline.send("one")
        await chat.close()
        for task in waiting:
            with self.assertRaisesRegex(AssertionError, "closed first"):
                await task
        self.assertIs(chat.status.state, ConnectionState.CLOSED)
        await self.assert_fails("CLOSED", timeline.send("two"))

    async def test_iterations_are_independent(self) -> None:
        timeline = await (await self.open(self.ann)).timeline(f"@{self.ben}")
        cancelled, *waiting = (
            asyncio.create_task(until(timeline, lambda now: sent(now) == ["one", "two"]))
            for _ in range(3)
        )
        await timeline.send("one")
        cancelled.cancel()
        await timeline.send("two")
        await asyncio.gather(*waiting)

    async def test_token_callback_is_called_again_after_an_exception(self) -> None:
        is_backend_up = False
        cancellations = [asyncio.CancelledError()]

        async def token() -> str:
            if is_backend_up and cancellations:
                raise cancellations.pop()
            if not is_backend_up:
                raise ConnectionError("the backend is down")
            return "token"

        chat = await self.open(self.ann, token=token)
        error = (await until(chat.status_updates(), lambda status: status.error)).error
        assert error is not None
        self.assertEqual(error.reason, "TOKEN_UNAVAILABLE")
        self.assertIn("the backend is down", error.message)
        is_backend_up = True
        await until(chat.status_updates(), lambda status: status.state is ConnectionState.ONLINE)

    async def test_content_crosses_as_json(self) -> None:
        timeline = await (await self.open(self.ann)).timeline(f"@{self.ben}")
        content = {"attachments": [{"fallback": "Here", "location": {"latitude": 1.5}}]}
        expiry = carillon.Expiry(after_seconds=3600)
        await timeline.send(NewMessage(text="one", content_json=json.dumps(content), expiry=expiry))
        (item,) = (await until(timeline, sent)).items
        self.assertIs(item.attachments[0].kind, carillon.AttachmentKind.LOCATION)
        message = json.loads(item.message_json)
        self.assertEqual(message["content"], {"text": "one", **content})
        self.assertIn("expires_at_ms", message)
        assert item.seq is not None
        await timeline.edit_content(item.seq, {"text": "two"})
        self.assertEqual((timeline.items[0].text, timeline.items[0].attachments), ("two", []))

    async def test_presence_follows_a_user(self) -> None:
        presence = await (await self.open(self.ann)).presence([self.ben])
        await until(presence, lambda users: users and not users[0].online)
        await self.open(self.ben)
        (ben,) = await until(presence, lambda users: users[0].online)
        self.assertEqual(ben.platforms, ["python"])

    async def test_search_finds_a_message(self) -> None:
        chat = await self.open(self.ann)
        timeline = await chat.timeline(f"@{self.ben}")
        await timeline.send("The bells ring")
        (item,) = (await until(timeline, sent)).items
        # The index has no event for a new message.
        async with asyncio.timeout(WAIT_SECONDS_MAX):
            while not (hits := (await chat.search("bells")).hits):  # noqa: ASYNC110
                await asyncio.sleep(SEARCH_INTERVAL_SECONDS)
        found = [(hit.conversation_id, hit.seq, hit.snippet) for hit in hits]
        self.assertEqual(found, [(timeline.id, item.seq, "The bells ring")])

    async def test_archived_conversation_moves_to_the_other_list(self) -> None:
        chat = await self.open(self.ann)
        active, archived = await chat.conversations(), await chat.conversations(archived=True)
        timeline = await chat.timeline(f"@{self.ben}")
        await timeline.send("one")
        await until(timeline, sent)
        await until(active, lambda now: now.rows)
        await chat.call("UpdateConversationState", conversation_id=timeline.id, archived=True)
        await until(active, lambda now: not now.rows)
        (row,) = (await until(archived, lambda now: now.rows)).rows
        self.assertEqual(json.loads(row.summary_json)["conversation_id"], timeline.id)

    async def test_example_replies_to_old_and_new_messages(self) -> None:
        timeline = await (await self.open(self.ann)).timeline("@echo")
        await timeline.send("one")
        await until(timeline, sent)
        example = PACKAGE / "examples/echo_bot.py"
        bot = await asyncio.create_subprocess_exec(
            sys.executable, example, ENDPOINT, self.directory / "echo"
        )
        try:
            await until(timeline, lambda now: len(sent(now)) >= 2)
            await timeline.send("two")
            last = await until(timeline, lambda now: len(sent(now)) >= 4)
        finally:
            bot.kill()
            await bot.wait()
        self.assertEqual(sent(last), ["one", "You said: one", "two", "You said: two"])

    def test_page_runs(self) -> None:
        page = (PACKAGE / "../../docs/sdks/python.md").read_text()
        programs = re.findall(r"```python\n(.*?)```\n(?:\n```text\n(.*?)```)?", page, re.DOTALL)
        self.assertGreater(len(programs), 5)
        for program, output in programs:
            result = subprocess.run(
                [sys.executable, "-W", "error", "-"],
                input=program.replace("http://127.0.0.1:7401", ENDPOINT),
                cwd=self.directory,
                capture_output=True,
                text=True,
                timeout=WAIT_SECONDS_MAX,
            )
            self.assertEqual((result.stdout, result.stderr), (output, ""), program)
