"""The network of one device: a TCP proxy in front of each node."""

import asyncio
import contextlib
import random
import socket
import ssl
from collections.abc import Callable
from typing import NamedTuple

from . import wire
from .faults import Faults

CHUNK_BYTES = 65_536
# Small, so that a node soon has to queue what a stalled device does not read.
RECEIVE_BUFFER_BYTES = 32_768
# The bandwidth that all connections of a device share, by mode and direction.
SLOW_BYTES_PER_SECOND = {("slow", "responses"): 100_000, ("slow_uplink", "requests"): 10_000}
# How long one connection has the slow link in its turn.
SLOW_TURN_SECONDS = 0.25


class Tls(NamedTuple):
    """The settings of the proxy's two sides."""

    to_device: ssl.SSLContext
    to_node: ssl.SSLContext


class Proxy:
    """Forwards connections to the nodes. With `tls`, it decrypts and encrypts them again.

    The modes are those of the step `network`, which README.md describes. With `frames`, the proxy
    can make `faults`, and also forwards to the media stores at the addresses `stores`.
    """

    def __init__(
        self,
        nodes: list[str],
        tls: Tls | None,
        frames: type[wire.Grpc | wire.WebSocket] | None,
        stores: list[str],
        delay_seconds_max: float,
    ) -> None:
        self._delay_seconds_max = delay_seconds_max
        self.endpoints: list[str] = []
        self.faults = Faults()
        # The bytes that have passed the slow link.
        self.slow_bytes = 0
        self._nodes, self._tls, self._frames = nodes, tls, frames
        # The proxy's address for each store.
        self._stores = dict.fromkeys(stores if frames else [], "")
        self._mode = "online"
        self._mode_changed = asyncio.Event()
        self._slow_link = asyncio.Lock()
        self._servers: list[asyncio.Server] = []
        self._writers: set[asyncio.StreamWriter] = set()
        self._connections: set[asyncio.Task] = set()

    async def listen(self) -> None:
        scheme = "https" if self._tls else "http"
        self.endpoints = [f"{scheme}://{await self._listen_for(node)}" for node in self._nodes]
        for store in self._stores:
            self._stores[store] = await self._listen_for(store)
            assert len(self._stores[store]) == len(store), "URLs must keep their length"

    async def _listen_for(self, node: str) -> str:
        def accept(reader, writer) -> None:
            self._writers.add(writer)
            connection = asyncio.create_task(self._forward(node, reader, writer))
            self._connections.add(connection)
            connection.add_done_callback(self._connections.discard)

        tls = self._tls and self._tls.to_device
        self._servers.append(await asyncio.start_server(accept, "127.0.0.1", 0, ssl=tls))
        return f"127.0.0.1:{self._servers[-1].sockets[0].getsockname()[1]}"

    def set_mode(self, mode: str) -> None:
        # A connection that has lost bytes cannot continue.
        if mode in ("offline", "first_node_only") or self._mode == "lose_responses":
            self.cut()
        self._mode = mode
        self._mode_changed.set()
        self._mode_changed = asyncio.Event()

    def cut(self) -> None:
        """Breaks all connections."""
        for writer in self._writers:
            writer.transport.abort()
        self._writers.clear()
        for connection in self._connections:
            connection.cancel()

    def close(self) -> None:
        for server in self._servers:
            server.close()
        self.cut()

    def _accepts(self, node: str) -> bool:
        if self._mode == "first_node_only":
            return node == self._nodes[0]
        return self._mode not in ("offline", "lose_responses")

    async def _forward(self, node: str, from_device, to_device) -> None:
        writers, copies = [to_device], []
        try:
            if self._accepts(node):
                from_node, to_node = await self._connect(node)
                writers.append(to_node)
                self._writers.add(to_node)
                copies = [
                    asyncio.create_task(self._copy(from_device, to_node, node, "requests")),
                    asyncio.create_task(self._copy(from_node, to_device, node, "responses")),
                ]
                await asyncio.wait(copies, return_when=asyncio.FIRST_COMPLETED)
        except OSError:
            # The node is down, which the device learns from the closed connection.
            pass
        finally:
            for copy in copies:
                copy.cancel()
            for writer in writers:
                writer.close()
                self._writers.discard(writer)

    async def _connect(self, node: str) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        host, port = node.split(":")
        with contextlib.ExitStack() as on_error:
            raw = on_error.enter_context(socket.socket())
            raw.setblocking(False)
            raw.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            raw.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, RECEIVE_BUFFER_BYTES)
            await asyncio.get_running_loop().sock_connect(raw, (host, int(port)))
            on_error.pop_all()
        tls, name = (self._tls.to_node, host) if self._tls else (None, None)
        return await asyncio.open_connection(sock=raw, ssl=tls, server_hostname=name)

    def _editor(self, node: str, direction: str) -> Callable[[bytes], bytes]:
        """Returns the function that turns the bytes of one connection into those to forward."""
        frames = self._frames and self._frames(direction, self.faults.edit)

        def edit(chunk: bytes) -> bytes:
            if node in self._stores:
                if self.faults.breaks(chunk):
                    raise ConnectionResetError
                return chunk
            chunk = frames.feed(chunk)
            for store, own in self._stores.items():
                chunk = chunk.replace(f"//{store}/".encode(), f"//{own}/".encode())
            return chunk

        return edit if frames else bytes

    async def _copy(self, reader, writer, node: str, direction: str) -> None:
        edit = self._editor(node, direction)
        # Most connections are fast, so that they overtake the slow ones. The timing of a play
        # cannot be repeated, so this needs no seed.
        delay_seconds = self._delay_seconds_max * random.random() ** 3
        with contextlib.suppress(OSError):
            while chunk := await reader.read(CHUNK_BYTES):
                if delay_seconds:
                    await asyncio.sleep(delay_seconds)
                while self._mode == f"stall_{direction}":
                    await self._mode_changed.wait()
                if bandwidth := SLOW_BYTES_PER_SECOND.get((self._mode, direction)):
                    await self._write_slowly(writer, edit(chunk), bandwidth)
                elif self._mode != f"lose_{direction}":
                    writer.write(edit(chunk))
                    await writer.drain()

    async def _write_slowly(self, writer, data: bytes, bytes_per_second: int) -> None:
        piece_bytes = int(bytes_per_second * SLOW_TURN_SECONDS)
        for start in range(0, len(data), piece_bytes):
            piece = data[start : start + piece_bytes]
            async with self._slow_link:
                await asyncio.sleep(len(piece) / bytes_per_second)
            self.slow_bytes += len(piece)
            writer.write(piece)
            await writer.drain()
