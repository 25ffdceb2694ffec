"""One user's chat on one device."""

import asyncio
import json
import os
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, Self

from . import carillon_ffi as ffi
from ._errors import checked
from ._timeline import Timeline
from ._views import ConversationList, PresenceList, follow

# The chat stops waiting for a token after this time, and asks again.
TOKEN_SECONDS_MAX = 30

TokenCallback = Callable[[], Awaitable[str]]


async def _serve_tokens(handle: ffi.ChatHandle, token: TokenCallback) -> None:
    while request := await handle.next_token_request():
        try:
            request.succeed(await asyncio.wait_for(token(), TOKEN_SECONDS_MAX))
        except (Exception, asyncio.CancelledError) as error:
            request.fail(repr(error))
            # The callback may have awaited another task, which was cancelled.
            if (task := asyncio.current_task()) and task.cancelling():
                raise


def _names(name: str, values: Sequence[str]) -> list[str]:
    # A string is a sequence of strings, too, so a type checker accepts this mistake.
    if isinstance(values, str):
        raise TypeError(f"{name} is a string; pass a list of strings")
    return list(values)


class Chat:
    """One user's chat on one device. `async with` closes it at the end of the block.

    Use a chat and its views from one event loop. Calls that fail raise `ChatError`.
    """

    def __init__(self, handle: ffi.ChatHandle, token: TokenCallback | None) -> None:
        self._handle = handle
        self._updates = handle.status_updates()
        self._status = ffi.Status(state=ffi.ConnectionState.CONNECTING, error=None)
        self._tokens = asyncio.create_task(_serve_tokens(handle, token)) if token else None

    @classmethod
    async def open(
        cls,
        endpoints: Sequence[str],
        user: str,
        directory: str | os.PathLike[str],
        *,
        token: TokenCallback | None = None,
        ca_pem: str | None = None,
        app: str = "",
        zone: str = "",
        limits: ffi.Limits | None = None,
    ) -> Self:
        """Opens the store, and starts to connect in the background. Needs no network.

        Args:
            endpoints: The gRPC ports of some nodes. `host:port` uses TLS; `http://host:port` is
                for development mode.
            user: The user's id.
            directory: The directory for the database and the files, which is created. It belongs
                to one user, and to one open chat at a time.
            token: Returns the user's token. The chat calls it before it connects, and again when
                the cluster rejects the token. Development mode needs none.
            ca_pem: The CAs of the cluster's certificate. Default: those of the operating system.
            app: The application and its version in the user's list of devices, such as `bot/2.1`.
            zone: The zone whose nodes the chat prefers. Default: the nearest zones.
            limits: The limits of memory and disk.

        Raises:
            ChatError: `INVALID_ARGUMENT`, `STORE_LOCKED`, `STORE_FAILED`.
        """
        options = ffi.ChatOptions(
            endpoints=_names("endpoints", endpoints),
            user=user,
            directory=os.fspath(directory),
            has_token=token is not None,
            ca_pem=ca_pem,
            platform="python",
            app=app,
            zone=zone,
            limits=limits or ffi.Limits(),
        )
        return cls(await checked(asyncio.to_thread(ffi.ChatHandle, options)), token)

    @property
    def user(self) -> str:
        """The user's id."""
        return self._handle.user()

    @property
    def device(self) -> str:
        """The device's id, which is generated once and stored."""
        return self._handle.device()

    @property
    def status(self) -> ffi.Status:
        """The present status of the connection."""
        self._status = self._updates.take() or self._status
        return self._status

    def status_updates(self) -> AsyncIterator[ffi.Status]:
        """Yields the present status, and then each new one until the chat closes."""
        return follow(lambda: self.status, self._updates.changed)

    async def conversations(self, *, archived: bool = False) -> ConversationList:
        """Opens the list of conversations, with its first rows from the store."""
        return ConversationList(await checked(self._handle.conversations(archived)))

    async def timeline(self, conversation: str, *, around: int | None = None) -> Timeline:
        """Opens a conversation at its newest messages, or at those around a `seq`.

        `@bob` is the direct conversation with bob.
        """
        return Timeline(await checked(self._handle.timeline(conversation, around)))

    async def presence(self, users: Sequence[str]) -> PresenceList:
        """Opens a view of who is online. All such views together have at most 200 users."""
        return PresenceList(await checked(self._handle.presence(_names("users", users))))

    async def search(self, query: str, page_token: str = "") -> ffi.SearchPage:
        """Searches the messages of all conversations in the cluster."""
        return await checked(self._handle.search(query, page_token))

    async def download(self, url: str) -> Path:
        """Returns the file with an address `media:…`, from the file cache or the cluster.

        The cache may delete the file later, so open or copy it at once.
        """
        return Path(await checked(self._handle.download(url)))

    async def call(self, method: str, /, **request: Any) -> Mapping[str, Any]:
        """Makes any unary call of the contract, such as `CreateConversation`, without the outbox.

        The arguments and the result are the fields in the JSON of the web port.
        """
        text = await checked(self._handle.call(method, json.dumps(request)))
        response: Mapping[str, Any] = json.loads(text)
        return response

    async def suspend(self) -> None:
        """Disconnects, and releases the database and all locks. Views keep their content."""
        await checked(self._handle.suspend_chat())

    async def resume(self) -> None:
        """Connects again after `suspend`. While the chat is offline, retries at once."""
        await checked(self._handle.resume_chat())

    async def close(self) -> None:
        """Disconnects, and closes all views. Unsent messages stay in the outbox."""
        try:
            await self._handle.close_chat()
        finally:
            if self._tokens:
                self._tokens.cancel()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()
