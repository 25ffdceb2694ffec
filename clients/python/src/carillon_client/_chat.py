"""One user's chat on one device.

This wraps the native library `carillon_ffi`, which has the store, the connection and the outbox:
the writes that the cluster has not confirmed. A view is a list that the library keeps current.
`checked` turns the library's errors into `ChatError`.
"""

import asyncio
import json
import logging
import math
import os
import weakref
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, Self, cast

from . import carillon_ffi as ffi
from ._errors import ChatError, checked
from ._feed import Feed
from ._timeline import Timeline
from ._views import ConversationList, PresenceList, View, follow

# The chat stops waiting for a token after this time, and asks again.
TOKEN_SECONDS_MAX = 30
# The default limit of a wait for the outbox.
FLUSH_SECONDS = 10

TokenCallback = Callable[[], Awaitable[str]]


async def _serve_tokens(requests: ffi.TokenRequests, chat: weakref.ref[Chat]) -> None:
    # The garbage collector never frees a waiting task. So this one holds only a weak reference to
    # the chat, and none to the callback, whose owner may hold the chat.
    def fetch() -> Awaitable[str]:
        if (alive := chat()) and alive._token:
            return alive._token()
        raise ReferenceError("the chat was released")

    while request := await requests.next_request():
        try:
            request.succeed(await asyncio.wait_for(fetch(), TOKEN_SECONDS_MAX))
        except (Exception, asyncio.CancelledError) as error:
            request.fail(repr(error))
            # A `CancelledError` may come from another task that the callback has awaited. Only a
            # cancellation of this task ends the loop.
            if (task := asyncio.current_task()) and task.cancelling():
                raise


def _names(name: str, values: Sequence[str]) -> list[str]:
    # A string is a sequence of strings, too, so a type checker accepts this mistake.
    if isinstance(values, str):
        raise TypeError(f"{name} is a string; pass a list of strings")
    return list(values)


class _Checked:
    """Has the asynchronous methods of a handle, and raises their errors as `ChatError`."""

    def __init__(self, handle: object) -> None:
        self._handle = handle

    def __getattr__(self, name: str) -> Callable[..., Awaitable[Any]]:
        method = getattr(self._handle, name)
        return lambda *args, **kwargs: checked(method(*args, **kwargs))


class IncomingMessage:
    """A message of another user. It comes again after a restart, until it is acknowledged.

    Attributes:
        conversation_id: The full id of the conversation.
        message: The message. It does not change with later edits.
    """

    def __init__(self, handle: ffi.IncomingMessageHandle) -> None:
        self._handle = handle
        self.conversation_id: str = handle.conversation_id()
        self.message: ffi.TimelineItem = handle.item()

    async def ack(self) -> None:
        """Records on disk that the program has handled the message. It does not mark it as read."""
        await checked(self._handle.ack())


class Chat:
    """One user's chat on one device.

    At the end of its block, `async with` waits for the outbox and closes the chat. It logs a
    warning if something stays unsent.

    Use a chat and its views from one event loop. Calls that fail raise `ChatError`.
    """

    def __init__(
        self, handle: ffi.ChatHandle, token: TokenCallback | None, flush_seconds: float
    ) -> None:
        self._handle = handle
        self._token = token
        self._flush_seconds = flush_seconds
        self._is_closed = False
        self._updates = handle.status_updates()
        self._status = ffi.Status(state=ffi.ConnectionState.CONNECTING, error=None)
        self._tokens: asyncio.Task[None] | None = None
        if token:
            serving = _serve_tokens(handle.token_requests(), weakref.ref(self))
            self._tokens = asyncio.create_task(serving)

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
        flush_seconds: float = FLUSH_SECONDS,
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
            flush_seconds: How long the end of an `async with` block waits for the outbox.

        Raises:
            ChatError: `INVALID_ARGUMENT`, `STORE_LOCKED`, `STORE_TOO_NEW`, `STORE_FAILED`.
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
        # The constructor blocks while it opens the database, so it runs in a thread.
        return cls(await checked(asyncio.to_thread(ffi.ChatHandle, options)), token, flush_seconds)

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
        # `take` returns None unless the status has changed since the last read.
        self._status = self._updates.take() or self._status
        return self._status

    def status_updates(self) -> AsyncIterator[ffi.Status]:
        """Yields the present status, and then each new one until the chat closes."""
        return follow(lambda: self.status, self._updates.changed)

    async def conversations(self, *, archived: bool = False) -> ConversationList:
        """Opens the list of conversations, with its first rows from the store."""
        return self._own(ConversationList(await checked(self._handle.conversations(archived))))

    async def timeline(self, conversation: str, *, around: int | None = None) -> Timeline:
        """Opens a conversation at its newest messages, or at those around a `seq`.

        `@bob` is the direct conversation with bob. `thread_id` returns the id of a thread.
        """
        return self._own(Timeline(await checked(self._handle.timeline(conversation, around))))

    async def feed(self) -> Feed:
        """Opens the user's feed. It is empty until the cluster has answered."""
        return self._own(Feed(await checked(self._handle.feed())))

    async def presence(self, users: Sequence[str]) -> PresenceList:
        """Opens a view of who is online. All such views together have at most 200 users."""
        handle = await checked(self._handle.presence(_names("users", users)))
        return self._own(PresenceList(handle))

    async def search(self, query: str, page_token: str = "") -> ffi.SearchPage:
        """Searches the messages of all conversations in the cluster."""
        return await checked(self._handle.search(query, page_token))

    async def search_posts(self, query: str, page_token: str = "") -> ffi.SearchPage:
        """Searches the posts that the user may read, for example for `#tag`."""
        return await checked(self._handle.search_posts(query, page_token))

    async def download(self, url: str) -> Path:
        """Returns the file with an address `media:…`, from the file cache or the cluster.

        The cache may delete the file later, so open or copy it at once.
        """
        return Path(await checked(self._handle.download(url)))

    async def save_file(self, media: ffi.Media, directory: str | os.PathLike[str]) -> Path:
        """Like `download`, and copies the file into `directory` under a safe form of its name."""
        saved = self._handle.save_file(media.url, media.name, os.fspath(directory))
        return Path(await checked(saved))

    async def report(self, report: ffi.NewReport) -> None:
        """Reports messages, a user or a conversation to the moderators. It needs a network."""
        await checked(self._handle.report(report))

    @property
    def messenger(self) -> ffi.Messenger:
        """The calls about members, invitations, contacts, pins, schedules, devices and permissions.

        They need a network.
        """
        return cast(ffi.Messenger, _Checked(self._handle.messenger()))

    async def call(self, method: str, /, **request: Any) -> Mapping[str, Any]:
        """Makes any unary call of the contract, such as `CreateConversation`, without the outbox.

        The arguments and the result are the fields in the JSON of the web port.
        """
        text = await checked(self._handle.call(method, json.dumps(request)))
        response: Mapping[str, Any] = json.loads(text)
        return response

    async def incoming(self) -> AsyncIterator[IncomingMessage]:
        """Yields the messages of other users in all conversations, until the chat closes.

        It includes those that arrived while the program was down, and starts with those that are
        not acknowledged. The first iteration of a store starts at the unread messages. With 1,000
        unacknowledged messages, further ones wait in the cluster.
        """
        handle = self._handle.incoming()
        while message := await checked(handle.next_message()):
            yield IncomingMessage(message)

    async def unsent(self) -> ffi.Unsent:
        """Counts what the outbox has in all conversations."""
        return await checked(self._handle.unsent())

    async def flush(self, timeout: float | None = FLUSH_SECONDS) -> ffi.Unsent:  # noqa: ASYNC109
        """Waits until the cluster has stored or rejected each entry of the outbox.

        The result counts the rejected messages. `timeout` is in seconds; None is no limit.

        Raises:
            ChatError: `UNSENT` with the cause, after the timeout or if the chat is suspended.
        """
        return await checked(self._handle.flush(math.inf if timeout is None else timeout))

    async def set_push_target(self, target: ffi.PushTarget) -> None:
        """Sets where this device's notifications go. The chat retries until the cluster has it.

        Raises:
            ChatError: `INVALID_PUSH_TARGET`, `PUSH_NOT_CONFIGURED`.
        """
        await checked(self._handle.set_push_target(target))

    async def delete_push_target(self) -> None:
        """Deletes the push target and its key, also offline."""
        await checked(self._handle.delete_push_target())

    @property
    def push_status(self) -> ffi.PushStatus:
        """Whether the cluster has the push target."""
        return self._handle.push_status()

    def set_active(self, is_active: bool) -> None:
        """Says whether the user is using the app. An active device gets no notifications."""
        self._handle.set_active(is_active)

    async def sign_out(self) -> bool:
        """Closes the chat, and deletes its push target, its key and its store, also offline.

        Returns False if the cluster may still have the target.
        """
        is_deleted = await checked(self._handle.sign_out())
        await self.close()
        return is_deleted

    async def suspend(self) -> None:
        """Disconnects, and releases the database and all locks. Views keep their content."""
        await checked(self._handle.suspend_chat())

    async def resume(self) -> None:
        """Connects again after `suspend`.

        While the chat is offline, retries at once, unless an overloaded node has asked it to wait.
        """
        await checked(self._handle.resume_chat())

    async def close(self) -> ffi.Unsent:
        """Disconnects at once, and closes all views. Returns what stays in the outbox."""
        self._is_closed = True
        try:
            return await self._handle.close_chat()
        finally:
            if self._tokens:
                self._tokens.cancel()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, kind: type[BaseException] | None, *_: object) -> None:
        log = logging.getLogger("carillon_client")
        try:
            if not self._is_closed:
                # A cancellation or Ctrl-C must not wait.
                waits = kind is None or issubclass(kind, Exception | SystemExit)
                if rejected := (await self.flush(self._flush_seconds if waits else 0)).rejected:
                    log.warning("the outbox has rejected messages: %d", rejected)
        except ChatError as error:
            log.warning("%s", error)
        finally:
            await self.close()

    def _own[V: View[Any]](self, view: V) -> V:
        """Lets a view keep this chat alive."""
        view._chat = self
        return view
