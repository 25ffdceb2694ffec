"""Streams a message, as in docs/backend/streaming.md.

A bot uses this for text that a language model is still writing. A reader can ask the bot to stop;
the cluster reports that only in its response to a piece of the text.
"""

import asyncio
import concurrent.futures
import contextlib
import contextvars
import copy
import dataclasses
import hashlib
import time
import uuid
from collections.abc import AsyncIterable, Callable, Iterable, Iterator

from . import v1
from ._errors import CarillonError
from ._services import AsyncChat, Chat

PIECE_INTERVAL_S = 0.1
REPEAT_INTERVAL_S = 2.0
# The contract's `content_bytes_max`, without the tag and the length of the text.
TEXT_BYTES_MAX = 65_532
# A lower bound, so that splitting always advances. If the other fields leave less for the text, the
# node rejects the message.
TEXT_BYTES_MIN = 1_024
STATUS_CHARACTERS_MAX = 64


@dataclasses.dataclass
class Status:
    """What the sender does until the next text, such as "Searching"."""

    text: str


@dataclasses.dataclass
class Streamed:
    """The result of `stream_message`."""

    sent: list[v1.SendMessageResponse]
    """One response, or several if the text did not fit into one message."""
    stopped: bool = False


class Writer:
    """The text that is in no message yet, and how much of it the readers have.

    While the text grows, readers get pieces with the new text, which the cluster does not store.
    A piece may be lost, so the whole text is repeated at intervals.
    """

    def __init__(self, request: v1.SendMessageRequest) -> None:
        self._request = request
        self._id = request.client_message_id or str(uuid.uuid4())
        self._bytes_max = max(TEXT_BYTES_MAX - request.content.ByteSize(), TEXT_BYTES_MIN)
        self._text = self._status = ""
        # The characters of `_text` that the readers have, and whether text or status is newer.
        self._shown, self._changed = 0, False
        # The earliest time of the next piece, and when the whole text is due again.
        self._piece_at = self._repeat_at = 0.0

    def add(self, chunk: str | Status) -> Iterator[v1.SendMessageRequest]:
        """Adds a chunk, and yields each message that is full."""
        if isinstance(chunk, Status):
            self._status, self._changed = chunk.text[:STATUS_CHARACTERS_MAX], True
        elif chunk:
            self._text, self._status, self._changed = self._text + chunk, "", True

        # A full message ends after a line in its second half, or else between two characters.
        while len(encoded := self._text.encode()) > self._bytes_max:
            line_end = encoded.rfind(b"\n", self._bytes_max // 2, self._bytes_max) + 1
            # `errors="ignore"` drops a character that the limit has cut, so the next message has
            # it.
            yield self.take(len(encoded[: line_end or self._bytes_max].decode(errors="ignore")))

    def take(self, length: int | None = None) -> v1.SendMessageRequest:
        """Returns the message with the start of the text, or with all of it."""
        request, text = copy.deepcopy(self._request), self._text[:length]
        request.client_message_id = self._id
        # A message cannot be empty, so the last resort is an ellipsis.
        request.content.text = text or request.content.text or "…"
        # The next id is a hash of this one. A bot that crashes and answers again with the same
        # first id thus repeats all ids, and the cluster stores no second copy.
        self._id = hashlib.sha256(self._id.encode()).hexdigest()
        # 0 forces a repetition, which resets `_shown` for the next message.
        self._text, self._repeat_at = self._text[len(text) :], 0.0
        return request

    def is_due(self) -> bool:
        now = time.monotonic()
        return now >= self._piece_at and (self._changed or now >= self._repeat_at)

    @contextlib.contextmanager
    def piece(self) -> Iterator[v1.SendPartialMessageRequest]:
        """Gives the piece to send. If it is lost, the next repetition repairs the gap."""
        if time.monotonic() >= self._repeat_at:
            self._shown, self._repeat_at = 0, time.monotonic() + REPEAT_INTERVAL_S
        partial = v1.PartialMessage(
            client_message_id=self._id,
            # The contract counts in UTF-16 code units.
            offset=len(self._text[: self._shown].encode("utf-16-le")) // 2,
            text=self._text[self._shown :],
            status=self._status,
            markdown=self._request.content.markdown,
        )
        conversation_id = self._request.conversation_id
        try:
            yield v1.SendPartialMessageRequest(conversation_id=conversation_id, partial=partial)
        except CarillonError as error:
            if not error.retryable:
                raise
        self._shown, self._changed = len(self._text), False
        self._piece_at = time.monotonic() + PIECE_INTERVAL_S


def stream_message(
    chat: Chat,
    request: v1.SendMessageRequest,
    chunks: Iterable[str | Status],
    *,
    may_stop: Callable[[str], bool] = lambda _: True,
) -> Streamed:
    """Shows the text of `chunks` while it grows, and then sends it.

    After a stop or an error of the iterator, it sends the text so far, and then raises that error.
    Another thread reads the iterator. After a stop, it closes a generator at its next `yield`.

    Args:
        request: The other fields of the message. Its text is sent only if the chunks have none.
        may_stop: Gets a user's id, and decides whether that user's stop counts.
    """
    writer, result, iterator = Writer(request), Streamed([]), iter(chunks)
    # The iterator may block, and pieces must still go out. So a thread reads it, one chunk at a
    # time and with the caller's context variables.
    reader, context = concurrent.futures.ThreadPoolExecutor(1), contextvars.copy_context()
    reading, failure = reader.submit(context.run, iterator.__next__), None

    # The normal end of the iterator is a `failure`, too: its `StopIteration`.
    try:
        while not (result.stopped or failure):
            if writer.is_due():
                with writer.piece() as piece:
                    response = chat.send_partial_message(piece, timeout_s=REPEAT_INTERVAL_S)
                    result.stopped = any(map(may_stop, response.stopped_by_ids))
            elif concurrent.futures.wait([reading], PIECE_INTERVAL_S).done and not (
                failure := reading.exception()
            ):
                result.sent += map(chat.send_message, writer.add(reading.result()))
                reading = reader.submit(context.run, iterator.__next__)
    finally:
        # A running generator cannot be closed, so this waits in the thread behind the last read.
        if close := getattr(iterator, "close", None):
            reader.submit(context.run, close)
        reader.shutdown(wait=False)

    result.sent.append(chat.send_message(writer.take()))
    if failure and not isinstance(failure, StopIteration):
        raise failure
    return result


async def stream_message_async(
    chat: AsyncChat,
    request: v1.SendMessageRequest,
    chunks: AsyncIterable[str | Status],
    *,
    may_stop: Callable[[str], bool] = lambda _: True,
) -> Streamed:
    """`stream_message` for asyncio. A stop cancels the iterator, also while it waits."""
    writer, result, iterator = Writer(request), Streamed([]), aiter(chunks)
    queue = asyncio.Queue[str | Status](1)

    # One task reads all chunks, because a generator's timeouts and context belong to its task.
    async def read() -> None:
        try:
            async for chunk in iterator:
                await queue.put(chunk)
        finally:
            if close := getattr(iterator, "aclose", None):
                await close()

    reading = asyncio.create_task(read())
    try:
        while not (result.stopped or (reading.done() and queue.empty())):
            if writer.is_due():
                with writer.piece() as piece:
                    response = await chat.send_partial_message(piece, timeout_s=REPEAT_INTERVAL_S)
                    result.stopped = any(map(may_stop, response.stopped_by_ids))
                continue
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(PIECE_INTERVAL_S):
                    chunk = await queue.get()
                result.sent += [await chat.send_message(full) for full in writer.add(chunk)]
    finally:
        reading.cancel()

    result.sent.append(await chat.send_message(writer.take()))
    if not result.stopped:
        # Raises the error of the iterator, if it had one.
        reading.result()
    return result
