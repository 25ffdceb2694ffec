"""The conformance runner: one chat that takes commands on stdin and prints its views."""

import asyncio
import json
import sys
from collections.abc import AsyncIterable, Callable
from typing import Any

import carillon_client as carillon
from carillon_client import Chat, ChatError, NewMessage

Json = dict[str, Any]


def write(line: Json) -> None:
    print(json.dumps(line), flush=True)


def reason(error: carillon.ErrorInfo | None) -> str:
    return error.reason if error else ""


def status_screen(status: carillon.Status) -> Json:
    return {"view": "status", "state": status.state.name.lower(), "reason": reason(status.error)}


def list_screen(snapshot: carillon.ListSnapshot) -> Json:
    fields = ["id", "title", "preview", "unread", "mentions", "pinned", "draft"]
    return {
        "view": "list",
        "rows": [{name: getattr(row, name) for name in fields} for row in snapshot.rows],
        "unread_total": snapshot.state.unread_total,
        "has_more": snapshot.state.has_more,
    }


def item_screen(item: carillon.TimelineItem) -> Json:
    return {
        "id": item.id,
        "seq": item.seq,
        "sender": item.sender.id,
        "kind": item.kind.name.lower(),
        "text": item.text,
        "edited": item.edited,
        "attachments": [attachment.kind.name.lower() for attachment in item.attachments],
        "reactions": [vars(reaction) for reaction in item.reactions],
        "reply_count": item.thread.reply_count if item.thread else 0,
        "delivery": item.delivery.state.name.lower(),
        "reason": reason(item.delivery.error),
    }


def timeline_screen(conversation: str, snapshot: carillon.TimelineSnapshot) -> Json:
    return {
        "view": "timeline",
        "conversation": conversation,
        "has_older": snapshot.state.has_older,
        "has_newer": snapshot.state.has_newer,
        "typing": [user.id for user in snapshot.state.typing],
        "items": [item_screen(item) for item in snapshot.items],
    }


def feed_screen(snapshot: carillon.FeedSnapshot) -> Json:
    return {
        "view": "feed",
        "has_older": snapshot.state.has_older,
        "has_newer": snapshot.state.has_newer,
        "items": [item_screen(item) for item in snapshot.items],
    }


async def show[T](view: AsyncIterable[T], screen: Callable[[T], Json]) -> None:
    async for snapshot in view:
        write(screen(snapshot))


class Runner:
    chat: Chat
    conversations: carillon.ConversationList
    feed: carillon.Feed
    token: str

    def __init__(self, tasks: asyncio.TaskGroup) -> None:
        self.tasks = tasks
        self.timelines: dict[str, tuple[carillon.Timeline, asyncio.Task[None]]] = {}

    async def start(self, command: Json) -> None:
        async def token() -> str:
            return self.token

        self.token = command.get("token", "")
        self.chat = await Chat.open(
            command["endpoints"],
            command["user"],
            command["directory"],
            token=token if self.token else None,
            ca_pem=command.get("ca_pem"),
            limits=carillon.Limits(**command.get("limits", {})),
        )
        self.conversations = await self.chat.conversations()
        self.tasks.create_task(show(self.chat.status_updates(), status_screen))
        self.tasks.create_task(show(self.conversations, list_screen))

    def close(self, conversation: str) -> None:
        if opened := self.timelines.pop(conversation, None):
            opened[0].close()
            opened[1].cancel()

    async def open(self, conversation: str, around: int | None) -> None:
        self.close(conversation)
        timeline = await self.chat.timeline(conversation, around=around)
        shown = show(timeline, lambda snapshot: timeline_screen(conversation, snapshot))
        self.timelines[conversation] = timeline, self.tasks.create_task(shown)

    async def execute(self, command: Json) -> Json:
        match command["op"]:
            case "start":
                await self.start(command)
            case "set_token":
                self.token = command["token"]
            case "suspend":
                await self.chat.suspend()
            case "resume":
                await self.chat.resume()
            case "load_more":
                await self.conversations.load_more()
            case "open":
                await self.open(command["conversation"], command.get("around"))
            case "close":
                self.close(command["conversation"])
            case "open_feed":
                self.feed = await self.chat.feed()
                self.tasks.create_task(show(self.feed, feed_screen))
            case _ if "conversation" not in command:
                return await execute_in_feed(self.feed, command)
            case _:
                return await execute_in(self.timelines[command["conversation"]][0], command)
        return {}


async def execute_in_feed(feed: carillon.Feed, command: Json) -> Json:
    match command["op"]:
        case "post":
            return {"id": await feed.post(command["text"])}
        case "follow":
            return {"state": "following" if await feed.follow(command["user"]) else "requested"}
        case "unfollow":
            await feed.unfollow(command["user"])
        case "load_older_posts":
            await feed.load_older()
        case "jump_to_newest_posts":
            await feed.jump_to_newest()
        case "reload_feed":
            await feed.reload()
        case unknown:
            raise ValueError(f"unknown command {unknown}")
    return {}


async def execute_in(timeline: carillon.Timeline, command: Json) -> Json:
    match command["op"]:
        case "send":
            message = NewMessage(text=command["text"], reply_to_seq=command.get("reply_to"))
            return {"id": await timeline.send(message)}
        case "send_file":
            mime_type = command["mime_type"]
            send = timeline.send_image if mime_type.startswith("image/") else timeline.send_file
            return {"id": await send(command["path"], mime_type, command.get("text", ""))}
        case "load_older":
            await timeline.load_older()
        case "load_newer":
            await timeline.load_newer()
        case "edit":
            await timeline.edit(command["seq"], command["text"])
        case "delete":
            await timeline.delete(command["seq"])
        case "react":
            await timeline.react(command["seq"], command["reaction"])
        case "unreact":
            await timeline.unreact(command["seq"], command["reaction"])
        case "mark_read":
            await timeline.mark_read()
        case "set_draft":
            await timeline.set_draft(command["text"])
        case "set_typing":
            await timeline.set_typing()
        case "retry":
            await timeline.retry(command["id"])
        case "discard":
            await timeline.discard(command["id"])
        case unknown:
            raise ValueError(f"unknown command {unknown}")
    return {}


async def main() -> None:
    async with asyncio.TaskGroup() as tasks:
        runner = Runner(tasks)
        while line := await asyncio.to_thread(sys.stdin.buffer.readline):
            try:
                write({"ok": await runner.execute(json.loads(line))})
            except ChatError as error:
                write({"error": {"reason": error.reason, "message": str(error)}})
        if hasattr(runner, "chat"):
            await runner.chat.close()


asyncio.run(main())
