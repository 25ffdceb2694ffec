"""Tests of the layer above the core, against a real node. The scenarios test the core."""

import asyncio
import contextlib
import gc
import json
import os
import re
import signal
import struct
import subprocess
import sys
import tempfile
import unittest
import uuid
import zlib
from collections.abc import AsyncIterable, AsyncIterator, Callable
from pathlib import Path
from typing import Any

import carillon_client as carillon
from carillon_client import Chat, ChatError, ConnectionState, DeliveryState, NewMessage

ENDPOINT = os.environ["CARILLON_ENDPOINT"]
UNREACHABLE = "http://127.0.0.1:1"
WAIT_SECONDS_MAX = 60
SEARCH_INTERVAL_SECONDS = 0.5
PACKAGE = Path(__file__).resolve().parents[1]


def thread_statuses() -> str:
    statuses = ""
    for path in Path("/proc/self/task").glob("*/status"):
        # A thread may end meanwhile.
        with contextlib.suppress(OSError):
            statuses += path.read_text()
    return statuses


async def until[T](view: AsyncIterable[T], condition: Callable[[T], object]) -> T:
    async with asyncio.timeout(WAIT_SECONDS_MAX):
        async for snapshot in view:
            if condition(snapshot):
                return snapshot
    raise AssertionError("the view closed first")


def sent(snapshot: carillon.TimelineSnapshot) -> list[str]:
    return [item.text for item in snapshot.items if item.delivery.state is DeliveryState.SENT]


def noisy_png(width: int, height: int) -> bytes:
    def chunk(body: bytes) -> bytes:
        return struct.pack(">I", len(body) - 4) + body + struct.pack(">I", zlib.crc32(body))

    # 8 bits for each of red, green and blue. A line starts with its filter.
    header = struct.pack(">IIBBBBB", width, height, 8, 2, 0, 0, 0)
    lines = b"".join(b"\0" + os.urandom(3 * width) for _ in range(height))
    bodies = b"IHDR" + header, b"IDAT" + zlib.compress(lines), b"IEND"
    return b"\x89PNG\r\n\x1a\n" + b"".join(map(chunk, bodies))


class ChatTest(unittest.IsolatedAsyncioTestCase):
    def setUp(self) -> None:
        self.directory = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.ann, self.ben = (f"{name}-{uuid.uuid4().hex[:8]}" for name in ("ann", "ben"))

    async def open(self, user: str, endpoint: str = ENDPOINT, **options: Any) -> Chat:
        chat = await Chat.open([endpoint], user, self.directory / user, **options)
        self.addAsyncCleanup(chat.close)
        return chat

    async def assert_fails(self, reason: str, call: Any) -> ChatError:
        with self.assertRaises(ChatError) as caught:
            await call
        self.assertEqual(caught.exception.reason, reason)
        return caught.exception

    async def test_received_file_is_saved_under_its_name_and_reported(self) -> None:
        ann, ben = await self.open(self.ann), await self.open(self.ben)
        source = self.directory / "clip"
        source.write_bytes(b"frames")
        outgoing = await ann.timeline(f"@{self.ben}")
        await outgoing.send_file(source, "video/webm;codecs=vp8,opus", "look", name="My clip.webm")
        (item,) = (await until(await ben.timeline(f"@{self.ann}"), sent)).items
        media = item.attachments[0].media
        assert media is not None and item.seq is not None
        saved = await ben.save_file(media, self.directory)
        self.assertEqual((saved.name, saved.read_bytes()), ("My clip.webm", b"frames"))
        report = carillon.NewReport(
            reason=carillon.ReportReason.SPAM,
            user_id=self.ann,
            conversation_id=f"@{self.ann}",
            messages=[carillon.ReportedMessage(seq=item.seq, text=item.text)],
        )
        await ben.report(report)
        await self.assert_fails("INVALID_REQUEST", ann.report(report))

    async def test_recipient_downloads_the_small_version_of_a_picture(self) -> None:
        ann, ben = await self.open(self.ann), await self.open(self.ben)
        source = self.directory / "wide.png"
        source.write_bytes(noisy_png(804, 16))
        outgoing = await ann.timeline(f"@{self.ben}")
        await outgoing.send_image(source, "image/png", "look")
        (item,) = (await until(await ben.timeline(f"@{self.ann}"), sent)).items
        media = item.attachments[0].media
        assert media is not None
        small = (await ben.download(media.preview_url)).read_bytes()
        self.assertEqual((small[:2], media.thumbnail[:2]), (b"\xff\xd8", b"\xff\xd8"))
        self.assertLess(len(small), media.size_bytes)

    async def test_messenger_accepts_an_invitation_pins_and_raises_chat_errors(self) -> None:
        ann, ben = await self.open(self.ann), await self.open(self.ben)
        group = await ann.messenger.create_conversation("Team", [self.ben])
        await ben.messenger.leave_conversation(group)
        self.assertEqual(await ann.messenger.add_members(group, [self.ben]), [self.ben])
        await ben.messenger.accept_invitation(group)
        timeline = await ben.timeline(group)
        await timeline.send("hello")
        item = (await until(timeline, lambda now: "hello" in sent(now))).items[-1]
        assert item.seq is not None
        self.assertFalse((await ben.messenger.permissions(group)).message(item).pin)
        await self.assert_fails("INSUFFICIENT_ROLE", ben.messenger.pin_message(group, item.seq))
        await ann.messenger.set_role(group, self.ben, carillon.MemberRole.ADMIN)
        await ben.messenger.pin_message(group, item.seq)
        self.assertEqual([pin.text for pin in (await ann.messenger.pins(group)).items], ["hello"])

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

    async def write(self, user: str, conversation: str, *texts: str) -> None:
        """Sends as a script does: it leaves its block without waiting."""
        async with await Chat.open(
            [ENDPOINT], user, self.directory / user, flush_seconds=WAIT_SECONDS_MAX
        ) as chat:
            timeline = await chat.timeline(conversation)
            for text in texts:
                await timeline.send(text)

    async def test_leaving_a_block_delivers_or_says_what_is_unsent(self) -> None:
        texts = [str(number) for number in range(10)]
        await self.write(self.ann, f"@{self.ben}", *texts)
        timeline = await (await self.open(self.ben)).timeline(f"@{self.ann}")
        await until(timeline, lambda now: sent(now) == texts)
        with self.assertLogs("carillon_client") as logs:
            async with await Chat.open(
                [UNREACHABLE], self.ann, self.directory / self.ann, flush_seconds=0
            ) as chat:
                await (await chat.timeline(f"@{self.ben}")).send("late")
                await until(chat.status_updates(), lambda now: "connection refused" in str(now))
        self.assertRegex(logs.output[0], "messages: 1.*connection refused")
        self.assertEqual((await chat.close()).messages, 1)

    async def test_released_chat_unlocks_its_store(self) -> None:
        class App:
            chat: Chat

            async def token(self) -> str:
                return "token"

        app = App()
        app.chat = await Chat.open([ENDPOINT], self.ann, self.directory / self.ann, token=app.token)
        await until(app.chat.status_updates(), lambda now: now.state is ConnectionState.ONLINE)
        del app
        # The chat closes in the background.
        async with asyncio.timeout(WAIT_SECONDS_MAX):
            while True:
                gc.collect()
                with contextlib.suppress(ChatError):
                    await self.open(self.ann)
                    break

    @unittest.skipUnless(sys.platform == "linux", "reads /proc")
    async def test_broken_connection_cannot_kill_the_app_with_a_signal(self) -> None:
        # Python ignores SIGPIPE, but a Swift program with the same library does not.
        chat = await self.open(self.ann)
        await until(chat.status_updates(), lambda now: now.state is ConnectionState.ONLINE)
        masks = re.findall(r"Name:\tcarillon-net(?s:.*?)SigBlk:\t(\w+)", thread_statuses())
        self.assertTrue(masks)
        for mask in masks:
            self.assertTrue(int(mask, 16) & 1 << (signal.SIGPIPE - 1))

    async def test_incoming_has_what_a_large_group_got_since_the_user_joined(self) -> None:
        owner = await self.open(self.ann)
        created = await owner.call("CreateConversation", name="Large", request_id=self.ann)
        group = created["conversation"]["conversation_id"]
        await owner.call(
            "UpdateConversation", conversation_id=group, update={"large_group_threshold": 0}
        )
        timeline = await owner.timeline(group)
        await timeline.send("before the join")
        await owner.flush(WAIT_SECONDS_MAX)
        await owner.call("AddMembers", conversation_id=group, member_ids=[self.ben])
        for text in "one", "two":
            await timeline.send(text)
            await owner.flush(WAIT_SECONDS_MAX)
            bot = await self.open(self.ben)
            async with asyncio.timeout(WAIT_SECONDS_MAX):
                incoming = await anext(bot.incoming())
            self.assertEqual((incoming.conversation_id, incoming.message.text), (group, text))
            await incoming.ack()
            await bot.close()

    async def test_mentioned_bot_answers_in_the_thread(self) -> None:
        ann, bot = await self.open(self.ann), await self.open(self.ben)
        feed = await ann.feed()
        await feed.post("a photo")
        (post,) = (await until(feed, lambda snapshot: snapshot.items)).items
        assert post.seq is not None
        self.assertFalse((await self.may(bot, post)).reply_in_thread)
        update = {"reply_permission": "GROUP_PERMISSION_EVERYONE"}
        await ann.call("UpdateConversation", conversation_id=post.conversation_id, update=update)
        self.assertTrue((await self.may(bot, post)).reply_in_thread)

        thread = await ann.timeline(carillon.thread_id(post.conversation_id, post.seq))
        await thread.send("not for the bot")
        await thread.send(NewMessage(text="where?", mentioned_user_ids=[self.ben]))
        async with asyncio.timeout(WAIT_SECONDS_MAX):
            incoming = await anext(bot.incoming())
        self.assertEqual(incoming.message.text, "where?")
        await (await bot.timeline(incoming.conversation_id)).send("the ridge")
        await until(thread, lambda snapshot: "the ridge" in sent(snapshot))
        await until(thread, lambda now: now.state.root and now.state.root.text == "a photo")
        (row,) = (await until(await bot.conversations(), lambda snapshot: snapshot.rows)).rows
        self.assertEqual(row.root and row.root.text, "a photo")

    async def may(self, chat: Chat, item: carillon.TimelineItem) -> carillon.MessagePermissions:
        return (await chat.messenger.permissions(item.conversation_id)).message(item)

    async def test_repost_shows_its_original_which_a_search_finds(self) -> None:
        ann, ben = await self.open(self.ann), await self.open(self.ben)
        tag = f"#t{uuid.uuid4().hex}"
        await (await ann.feed()).post(tag)
        async with asyncio.timeout(WAIT_SECONDS_MAX):
            while not (hits := (await ben.search_posts(tag)).hits):  # noqa: ASYNC110
                await asyncio.sleep(SEARCH_INTERVAL_SECONDS)
        feed = await ben.feed()
        await feed.repost(hits[0].conversation_id, hits[0].seq)
        (item,) = (await until(feed, lambda snapshot: snapshot.items)).items
        assert item.repost is not None
        self.assertEqual((item.repost.sender_id, item.repost.text), (self.ann, tag))

    async def test_notification_of_a_node_decrypts_until_the_user_signs_out(self) -> None:
        payloads: asyncio.Queue[bytes] = asyncio.Queue()

        async def receive(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            head = await reader.readuntil(b"\r\n\r\n")
            (size,) = re.findall(rb"(?i)content-length: (\d+)", head)
            payloads.put_nowait(await reader.readexactly(int(size)))
            writer.write(b"HTTP/1.1 201 Created\r\nconnection: close\r\ncontent-length: 0\r\n\r\n")
            writer.close()

        server = await self.enterAsyncContext(await asyncio.start_server(receive, "127.0.0.1"))
        url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}/push"
        phone = await self.open(self.ben)
        phone.set_active(False)
        await until(phone.status_updates(), lambda now: now.state is ConnectionState.ONLINE)
        target = carillon.PushTarget(transport=carillon.PushTransport.WEB_PUSH, address=url)
        await phone.set_push_target(target)
        self.assertIs(phone.push_status.state, carillon.PushState.REGISTERED)
        await self.write(self.ann, f"@{self.ben}", "héllo")
        payload = await asyncio.wait_for(payloads.get(), WAIT_SECONDS_MAX)
        shown = carillon.decrypt_notification(self.directory / self.ben, payload)
        assert shown is not None
        self.assertEqual((shown.sender_id, shown.text, shown.is_direct), (self.ann, "héllo", True))
        self.assertIsNone(carillon.decrypt_notification(self.directory / self.ann, payload))
        self.assertTrue(await phone.sign_out())
        self.assertIsNone(carillon.decrypt_notification(self.directory / self.ben, payload))
        self.assertFalse((self.directory / self.ben).exists())

    @contextlib.asynccontextmanager
    async def running_example(self) -> AsyncIterator[None]:
        bot = await asyncio.create_subprocess_exec(
            sys.executable, PACKAGE / "examples/echo_bot.py", ENDPOINT, self.directory / "bot"
        )
        try:
            yield
        finally:
            bot.kill()
            await bot.wait()

    async def test_example_replies_to_all_users_who_wrote_while_it_was_down(self) -> None:
        timeline = await (await self.open(self.ann)).timeline("@echo")
        await timeline.send("one")
        await until(timeline, sent)
        async with self.running_example():
            await until(timeline, lambda now: len(sent(now)) >= 2)
            await timeline.send("two")
            last = await until(timeline, lambda now: len(sent(now)) >= 4)
        self.assertEqual(sent(last), ["one", "You said: one", "two", "You said: two"])

        users = [f"{self.ben}-{number}" for number in range(70)]
        for user in users:
            await self.write(user, "@echo", user)
        replies = {f"You said: {user}" for user in users}
        conversations = await (await self.open("echo")).conversations()
        await conversations.load_more()
        async with self.running_example():
            await until(conversations, lambda now: replies <= {row.preview for row in now.rows})

    def test_page_runs(self) -> None:
        pages = PACKAGE / "../../docs/sdks"
        page = (pages / "python.md").read_text() + (pages / "feeds.md").read_text()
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
