"""A bot that replies to each unread message with its text, also to those sent while it was down.

python echo_bot.py http://127.0.0.1:7401 ./echo-store
"""

import asyncio
import sys

from carillon import Chat, ItemKind, NewMessage, Timeline


async def reply(timeline: Timeline) -> None:
    """Replies to the unread messages among the newest 50."""
    async for snapshot in timeline:
        if not snapshot.state.is_loading:
            break
    read_before = timeline.state.read_seq
    await timeline.mark_read()
    now = timeline.snapshot
    for item in now.items:
        is_new = read_before < (item.seq or 0) <= now.state.read_seq
        if is_new and item.kind is ItemKind.CONTENT and not item.is_own:
            await timeline.send(NewMessage(text=f"You said: {item.text}", reply_to_seq=item.seq))


async def main(endpoint: str, directory: str) -> None:
    async with await Chat.open([endpoint], "echo", directory) as chat:
        async for snapshot in await chat.conversations():
            for row in snapshot.rows:
                if row.unread:
                    with await chat.timeline(row.id) as timeline:
                        await reply(timeline)


asyncio.run(main(*sys.argv[1:]))
