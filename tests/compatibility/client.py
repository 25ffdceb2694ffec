"""Clients for the tests, with plain grpcio and the generated stubs.

A Caller makes unary calls as one user, a Device has one Connect stream, and `rejected`
checks how a call fails.
"""

import collections
import contextlib
import itertools
import queue
import threading
import time
from collections.abc import Callable, Iterator

import grpc
import pytest
from carillon.v1 import chat_pb2 as chat
from carillon.v1 import chat_pb2_grpc
from google.rpc import error_details_pb2
from grpc_status import rpc_status

ERROR_DOMAIN = "carillon"
CALL_SECONDS_MAX = 15.0
# Time limit for a frame, an entry or the end of a stream.
WAIT_SECONDS_MAX = 15.0
# Shorter than the heartbeat interval in the test clusters' Welcome.
HEARTBEAT_SECONDS = 0.5
# The nonce of the heartbeats that a Device sends automatically.
IDLE_NONCE = 0

_numbers = itertools.count(1)


def wait_until(find: Callable[[], object], seconds: float = WAIT_SECONDS_MAX):
    """Polls a state that has no event, and returns the first result that is true."""
    deadline = time.monotonic() + seconds
    while not (found := find()):
        assert time.monotonic() < deadline, f"still {found!r} after {seconds} s"
        time.sleep(0.05)
    return found


def unique(name: str) -> str:
    """Returns an id that no other test uses."""
    return f"{name}-{next(_numbers)}"


def direct(one: str, other: str) -> str:
    """Returns the id of the direct conversation of two users, or of one user's notes."""
    return "direct:" + ",".join(sorted([one, other]))


def text(body: str) -> chat.Content:
    return chat.Content(text=body)


def attached(fallback: str = "", **kind: object) -> chat.Content:
    """Returns a content with one attachment."""
    return chat.Content(attachments=[chat.Attachment(fallback=fallback, **kind)])


def error_info(error: grpc.RpcError) -> error_details_pb2.ErrorInfo:
    """Returns the ErrorInfo of an error, which must have exactly one."""
    status = rpc_status.from_call(error)
    assert status is not None, f"no status details with {error.code()}: {error.details()}"
    found = [
        detail for detail in status.details if detail.Is(error_details_pb2.ErrorInfo.DESCRIPTOR)
    ]
    assert len(found) == 1, f"expected one ErrorInfo, got {status.details}"
    info = error_details_pb2.ErrorInfo()
    assert found[0].Unpack(info)
    return info


def check_error(
    error: grpc.RpcError, code: grpc.StatusCode, reason: str, **metadata: object
) -> error_details_pb2.ErrorInfo:
    """Checks the code, the reason, the domain, the message, and the given metadata."""
    assert error.code() is code, f"{error.code()}: {error.details()}"
    info = error_info(error)
    assert (info.reason, info.domain) == (reason, ERROR_DOMAIN)
    assert error.details(), "the error has no message"
    wanted = {key: str(value) for key, value in metadata.items()}
    assert wanted.items() <= dict(info.metadata).items(), info.metadata
    return info


def raw_call(channel: grpc.Channel, path: str):
    """Returns a unary call that sends any bytes as its request."""
    return channel.unary_unary(path, request_serializer=bytes, response_deserializer=bytes)


@contextlib.contextmanager
def rejected(code: grpc.StatusCode, reason: str, **metadata: object) -> Iterator[None]:
    """Checks that the call in this context fails in this way."""
    with pytest.raises(grpc.RpcError) as raised:
        yield
    check_error(raised.value, code, reason, **metadata)


class Caller:
    """Unary calls as one user: `alice.SendMessage(request)`.

    Without a user, the call has no user id.
    """

    def __init__(self, channel: grpc.Channel, user: str | None) -> None:
        self.user = user
        self._stub = chat_pb2_grpc.ChatStub(channel)

    def __getattr__(self, method: str):
        call = getattr(self._stub, method)
        metadata = [] if self.user is None else [("carillon-user", self.user)]

        def invoke(request, timeout: float | None = CALL_SECONDS_MAX):
            return call(request, metadata=metadata, timeout=timeout)

        return invoke

    def say(self, conversation: str, body: str, message_id: str | None = None):
        """Sends a text with a new client_message_id, or with the given one."""
        return self.SendMessage(
            chat.SendMessageRequest(
                conversation_id=conversation,
                client_message_id=message_id or unique("m"),
                content=text(body),
            )
        )

    def inbox(self, head: int, cursor: int = 0) -> list[chat.InboxEntry]:
        """Syncs from the cursor until the inbox has reached `head`."""
        deadline = time.monotonic() + WAIT_SECONDS_MAX
        entries: list[chat.InboxEntry] = []
        while cursor < head:
            assert time.monotonic() < deadline, f"the inbox is at {cursor}, not at {head}"
            page = self.Sync(chat.SyncRequest(inbox_cursor=cursor, wait_ms=2_000))
            entries += page.entries
            cursor = page.inbox_cursor
        return entries


class Device:
    """A Connect stream. A separate thread reads its frames into one list per kind.

    Sends heartbeats while it sends nothing else.
    """

    def __init__(self, channel: grpc.Channel, hello: chat.Hello) -> None:
        self._outgoing: queue.SimpleQueue[chat.ClientFrame | None] = queue.SimpleQueue()
        self._changed = threading.Condition()
        self._frames: dict[str, collections.deque] = collections.defaultdict(collections.deque)
        self._order: list[str] = []
        self._ended = False
        self._error: grpc.RpcError | None = None
        self.write(hello=hello)
        self.call = chat_pb2_grpc.ChatStub(channel).Connect(self._requests())
        threading.Thread(target=self._read, daemon=True).start()

    def write(self, **frame: object) -> None:
        """Queues a frame: `device.write(request_id=7, send=chat.SendMessageRequest(...))`."""
        self._outgoing.put(chat.ClientFrame(**frame))

    def say(self, conversation: str, body: str, message_id: str | None = None) -> int:
        """Sends a text, and returns the request_id."""
        request_id = next(_numbers)
        send = chat.SendMessageRequest(
            conversation_id=conversation,
            client_message_id=message_id or unique("m"),
            content=text(body),
        )
        self.write(request_id=request_id, send=send)
        return request_id

    def _requests(self) -> Iterator[chat.ClientFrame]:
        while True:
            try:
                frame = self._outgoing.get(timeout=HEARTBEAT_SECONDS)
            except queue.Empty:
                frame = chat.ClientFrame(heartbeat=chat.Heartbeat(nonce=IDLE_NONCE))
            if frame is None:
                return
            yield frame

    def _read(self) -> None:
        try:
            for frame in self.call:
                self._keep(frame)
        except grpc.RpcError as error:
            self._error = error
        with self._changed:
            self._ended = True
            self._changed.notify_all()

    def _keep(self, frame: chat.ServerFrame) -> None:
        kind = frame.WhichOneof("frame")
        assert kind is not None, "the server sent an empty frame"
        value = getattr(frame, kind)
        if kind == "heartbeat_ack" and value.nonce == IDLE_NONCE:
            return
        with self._changed:
            self._frames[kind].append(value)
            self._order.append(kind)
            self._changed.notify_all()

    def take(self, kind: str, seconds: float = WAIT_SECONDS_MAX):
        """Waits for the next frame of this kind, in order of arrival."""
        with self._changed:
            came = self._changed.wait_for(
                lambda: self._frames[kind] or self._ended, timeout=seconds
            )
            if self._frames[kind]:
                return self._frames[kind].popleft()
            how = f"the stream ended ({self._error})" if came else "none arrived in time"
            raise AssertionError(f"no {kind}: {how}; received: {self._order}")

    def left(self, kind: str) -> list:
        """Returns the received frames of this kind that no `take` has returned."""
        with self._changed:
            return list(self._frames[kind])

    @property
    def kinds(self) -> list[str]:
        """Returns the kinds of all received frames, in order."""
        with self._changed:
            return list(self._order)

    def end(self) -> grpc.RpcError | None:
        """Waits for the end of the stream, and returns the error, or None for OK."""
        with self._changed:
            ended = self._changed.wait_for(lambda: self._ended, timeout=WAIT_SECONDS_MAX)
            assert ended, f"the stream did not end; received: {self._order}"
            return self._error

    def finish(self) -> None:
        """Closes the client's side of the stream."""
        self._outgoing.put(None)

    def close(self) -> None:
        """Closes the stream in any state."""
        self._outgoing.put(None)
        self.call.cancel()
