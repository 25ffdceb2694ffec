"""A bot that replies to each message with its text, also to those sent while it was down.

python echo_bot.py http://127.0.0.1:7401 ./echo-store
"""

import asyncio
import sys

from carillon_client import Chat, DeliveryState, NewMessage

# A quote of a very long text would exceed the size of a message.
QUOTE_LENGTH_MAX = 1_000


async def main(endpoint: str, directory: str) -> None:
    async with await Chat.open([endpoint], "echo", directory) as chat:
        async for incoming in chat.incoming():
            message = incoming.message
            text = f"You said: {message.text[:QUOTE_LENGTH_MAX]}"
            with await chat.timeline(incoming.conversation_id) as timeline:
                await timeline.send(NewMessage(text=text, reply_to_seq=message.seq))
                # The reply is on disk. After a crash before this line, the bot replies again.
                await incoming.ack()
                # A long backlog would fill the outbox, and so would rejected replies.
                await chat.flush(timeout=None)
                for item in timeline.items:
                    if item.delivery.state is DeliveryState.REJECTED:
                        await timeline.discard(item.id)


asyncio.run(main(*sys.argv[1:]))
