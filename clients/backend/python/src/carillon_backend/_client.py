"""The clients of a cluster.

An application backend authenticates with an API key, whose scopes decide which calls it may make.
With the header `carillon-user`, the key acts as that user.
"""

import copy
import re
import urllib.parse
from collections.abc import Sequence
from types import ModuleType
from typing import ClassVar, Self

import grpc
import grpc.aio

from ._channels import AsyncCaller, Caller, Channels
from ._ids import check_user_id
from ._services import AsyncBackend, AsyncChat, AsyncModeration, Backend, Chat, Moderation

TIMEOUT_S = 10.0
# Longer texts are cut. This is more than the audit log keeps, and less than a node rejects.
AUDIT_TEXT_BYTES_MAX = 1_024


class BaseClient:
    _api: ClassVar[ModuleType]

    def __init__(
        self,
        endpoints: Sequence[str],
        *,
        api_key: str | None = None,
        ca: bytes | None = None,
        timeout_s: float = TIMEOUT_S,
    ) -> None:
        """Creates a client, which connects at its first call.

        Args:
            endpoints: The client ports of some nodes, as `https://HOST:PORT`. Development mode
                has `http://`.
            api_key: The API key. Development mode needs none.
            ca: The CAs to trust, in PEM. The default is the public CAs that gRPC trusts.
            timeout_s: The time for a call with all its retries, unless the call sets its own.

        Raises:
            ValueError: An endpoint or the API key is malformed.
        """
        self._headers: tuple[tuple[str, str], ...] = ()
        if api_key is not None:
            # Printable ASCII without spaces. A key from a file often ends with a line break.
            if not re.fullmatch(r"[!-~]+", api_key := api_key.strip()):
                raise ValueError("the API key is malformed; create one with `carillon api-key`")
            self._headers = (("authorization", f"Bearer {api_key}"),)
        self._timeout_s = timeout_s
        self._channels = Channels(self._api, endpoints, ca)

    def with_audit(self, *, reason: str = "", actor: str = "") -> Self:
        """Returns a client whose calls the audit log records with these texts.

        It shares the connections of this client, so close only one of the two.

        Args:
            reason: Why the calls are made.
            actor: The person for whom they are made.
        """
        headers = dict(self._headers)
        for name, text in (("carillon-reason", reason), ("carillon-actor", actor)):
            # A header must be ASCII. An empty text also removes that of an earlier `with_audit`.
            # The cut may split a character, which the node decodes as U+FFFD.
            headers[name] = urllib.parse.quote(text.encode(errors="replace")[:AUDIT_TEXT_BYTES_MAX])
        client = copy.copy(self)
        client._headers = tuple((name, value) for name, value in headers.items() if value)
        return client

    def _headers_of(self, user_id: str) -> tuple[tuple[str, str], ...]:
        return (*self._headers, ("carillon-user", check_user_id(user_id)))


class Client(BaseClient):
    """Calls a cluster, and retries on other nodes. Threads can share one client."""

    _api: ClassVar[ModuleType] = grpc

    @property
    def backend(self) -> Backend:
        """The calls that manage users. They need the scope `users`."""
        return Backend(Caller(self._channels, self._headers, self._timeout_s))

    @property
    def moderation(self) -> Moderation:
        """The calls for moderators. They need the scope `moderation`."""
        return Moderation(Caller(self._channels, self._headers, self._timeout_s))

    def as_user(self, user_id: str) -> Chat:
        """Returns the calls of a user. Raises `ValueError` if the id is invalid."""
        return Chat(Caller(self._channels, self._headers_of(user_id), self._timeout_s))

    def close(self) -> None:
        """Closes the connections."""
        for channel in self._channels.all:
            channel.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class AsyncClient(BaseClient):
    """A `Client` for asyncio. Create it in the event loop that uses it."""

    _api: ClassVar[ModuleType] = grpc.aio

    @property
    def backend(self) -> AsyncBackend:
        """The calls that manage users. They need the scope `users`."""
        return AsyncBackend(AsyncCaller(self._channels, self._headers, self._timeout_s))

    @property
    def moderation(self) -> AsyncModeration:
        """The calls for moderators. They need the scope `moderation`."""
        return AsyncModeration(AsyncCaller(self._channels, self._headers, self._timeout_s))

    def as_user(self, user_id: str) -> AsyncChat:
        """Returns the calls of a user. Raises `ValueError` if the id is invalid."""
        return AsyncChat(AsyncCaller(self._channels, self._headers_of(user_id), self._timeout_s))

    async def close(self) -> None:
        """Closes the connections."""
        for channel in self._channels.all:
            await channel.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()
