#!/usr/bin/env python3
"""The other ends of the large store's deliveries: online devices, and a backend that accepts all notifications.

`large_devices.py WEB_ADDRESS BACKEND_ADDRESS USERS` prints a line when its devices are connected. It ends with
the node.
"""

import asyncio
import json
import sys

# A node with 512 MiB accepts a few more.
DEVICES = 2000
READ_BYTES = 1 << 16
HEAD_END = b"\r\n\r\n"
# The first two bytes of a short WebSocket frame with text, from a client. A mask of zeros leaves the text as it is.
FINAL_TEXT, MASKED, MASK = 0x81, 0x80, bytes(4)


async def accept_notifications(reader, writer):
    try:
        while head := await reader.readuntil(HEAD_END):
            await reader.readexactly(int(head.partition(b"content-length:")[2].split()[0]))
            writer.write(b"HTTP/1.1 204 No Content" + HEAD_END)
    except (asyncio.IncompleteReadError, ConnectionError):
        writer.close()


async def connect(address, user):
    """Opens the stream of a user's device, and waits for its first frame."""
    reader, writer = await asyncio.open_connection(*address.split(":"))
    writer.write(
        f"GET /carillon.v1.Chat/Connect HTTP/1.1\r\nhost: {address}\r\nconnection: Upgrade\r\nupgrade: websocket\r\n"
        "sec-websocket-version: 13\r\nsec-websocket-key: AAAAAAAAAAAAAAAAAAAAAA==\r\n"
        "sec-websocket-protocol: carillon.v1.json\r\n\r\n".encode()
    )
    await reader.readuntil(HEAD_END)
    hello = json.dumps({"hello": {"user_id": f"user-{user}", "device_id": "laptop"}}).encode()
    writer.write(bytes([FINAL_TEXT, MASKED | len(hello)]) + MASK + hello)
    if b"welcome" not in (first := await reader.read(READ_BYTES)):
        sys.exit(f"error: the node has answered {first}")
    return reader, writer


async def discard(reader):
    while await reader.read(READ_BYTES):
        pass


async def main(web_address, backend_address, users):
    async with await asyncio.start_server(accept_notifications, *backend_address.split(":")):
        streams = [await connect(web_address, user) for user in range(0, int(users), max(1, int(users) // DEVICES))]
        print(len(streams), flush=True)
        await asyncio.gather(*(discard(reader) for reader, _ in streams))


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
