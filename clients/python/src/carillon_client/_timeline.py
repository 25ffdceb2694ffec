"""The live view of one conversation.

Its window is the part that it holds. The native library keeps it current, and this class applies
the library's diffs whenever `snapshot` is read. So a view needs no background task, and shows the
effect of a call at once.

The outbox has the writes that the cluster has not confirmed, on disk. A `seq` is the position of a
sent message, and an item's id also names an unsent one.
"""

import json
import os
from collections.abc import AsyncIterator, Mapping, Sequence
from typing import Any, NamedTuple

from . import carillon_ffi as ffi
from ._errors import checked
from ._views import View, fold


class TimelineSnapshot(NamedTuple):
    """The content of a timeline at one time."""

    items: tuple[ffi.TimelineItem, ...]
    state: ffi.TimelineState


def _message(message: str | ffi.NewMessage) -> ffi.NewMessage:
    return ffi.NewMessage(text=message) if isinstance(message, str) else message


class Timeline(View[TimelineSnapshot]):
    """A live window of a conversation, oldest item first.

    Calls that write return when the outbox has the entry, and the window shows it. They raise
    `ChatError` with `OUTBOX_FULL` at the limit. Calls that move the window return when it has
    moved. Without a connection they return at once, and the window moves later.
    """

    def __init__(self, handle: ffi.TimelineHandle) -> None:
        self._handle = handle
        self._updates = handle.updates()
        first = self._updates.take()
        assert first is not None, "the first batch comes at once"
        self._snapshot = TimelineSnapshot(fold((), first.diffs), first.state)

    @property
    def id(self) -> str:
        """The full id of the conversation."""
        return self._handle.id()

    @property
    def snapshot(self) -> TimelineSnapshot:
        if update := self._updates.take():
            items = fold(self._snapshot.items, update.diffs)
            self._snapshot = TimelineSnapshot(items, update.state)
        return self._snapshot

    @property
    def items(self) -> tuple[ffi.TimelineItem, ...]:
        """The present items. Unsent ones are last, in the order in which they were written."""
        return self.snapshot.items

    @property
    def state(self) -> ffi.TimelineState:
        """The present state besides the items, such as `has_older` and `typing`."""
        return self.snapshot.state

    async def load_older(self) -> None:
        """Adds 50 older items."""
        await checked(self._handle.load_older())

    async def load_newer(self) -> None:
        """Adds 50 newer items."""
        await checked(self._handle.load_newer())

    async def jump_to(self, seq: int) -> None:
        """Moves the window to the messages around `seq`."""
        await checked(self._handle.jump_to(seq))

    async def jump_to_newest(self) -> None:
        """Moves the window to the newest messages."""
        await checked(self._handle.jump_to_newest())

    async def send(self, message: str | ffi.NewMessage) -> str:
        """Sends a message, and returns the id of its item.

        Raises:
            ChatError: `INVALID_CONTENT` if it is empty, `TOO_LARGE` above 65,536 bytes.
        """
        return await checked(self._handle.send(_message(message)))

    async def send_image(
        self,
        path: str | os.PathLike[str],
        mime_type: str,
        caption: str | ffi.NewMessage = "",
        *,
        name: str = "",
        thumbnail: bytes | None = None,
    ) -> str:
        """Like `send`, with a picture. The SDK copies the file without metadata, and uploads it.

        Args:
            name: The name that recipients see. Default: the last part of `path`.
            thumbnail: A small picture to show until the file is loaded; at most 16,384 bytes.
                By default the SDK makes one.

        Raises:
            ChatError: `FILE_FAILED` if the file cannot be copied, `UNSUPPORTED_PICTURE`.
        """
        file = ffi.NewFile(
            path=os.fspath(path), mime_type=mime_type, name=name, thumbnail=thumbnail
        )
        return await checked(self._handle.send_image(file, _message(caption)))

    async def send_file(
        self,
        path: str | os.PathLike[str],
        mime_type: str,
        caption: str | ffi.NewMessage = "",
        *,
        name: str = "",
        thumbnail: bytes | None = None,
    ) -> str:
        """Like `send_image`, for any other file."""
        file = ffi.NewFile(
            path=os.fspath(path), mime_type=mime_type, name=name, thumbnail=thumbnail
        )
        return await checked(self._handle.send_file(file, _message(caption)))

    async def send_files(
        self,
        files: Sequence[ffi.NewFile],
        caption: str | ffi.NewMessage = "",
        *,
        as_files: bool = False,
    ) -> str:
        """Like `send_image`, with up to 30 files of any type. `as_files` keeps all unchanged."""
        return await checked(self._handle.send_files(list(files), _message(caption), as_files))

    async def forward_messages(
        self, items: Sequence[ffi.TimelineItem], comment: str | ffi.NewMessage = ""
    ) -> str:
        """Like `send`, with copies of up to 100 sent messages of any conversation."""
        return await checked(self._handle.forward_messages(list(items), _message(comment)))

    async def send_event(self, kind: str, data: object = None) -> bool:
        """Sends an ephemeral event to the other watchers. Returns False without a connection."""
        return await checked(self._handle.send_event(kind, json.dumps(data)))

    async def events(self) -> AsyncIterator[ffi.ChatEvent]:
        """Yields the ephemeral events of other users, until the timeline closes."""
        events = await checked(self._handle.events())
        while event := await events.next_event():
            yield event

    async def edit(self, seq: int, text: str) -> None:
        """Replaces the text of a message. Its attachments and mentions stay, its styles do not."""
        await checked(self._handle.edit(seq, text))

    async def edit_content(self, seq: int, content: Mapping[str, Any]) -> None:
        """Replaces the whole content of a message by a `Content` of the contract."""
        await checked(self._handle.edit_content(seq, json.dumps(dict(content))))

    async def delete(self, seq: int) -> None:
        """Deletes a message for all members."""
        await checked(self._handle.delete(seq))

    async def react(self, seq: int, reaction: str) -> None:
        """Adds a reaction of the user to a message."""
        await checked(self._handle.react(seq, reaction))

    async def unreact(self, seq: int, reaction: str) -> None:
        """Deletes a reaction of the user."""
        await checked(self._handle.unreact(seq, reaction))

    async def mark_read(self) -> None:
        """Marks the conversation as read through the newest item of the window."""
        await checked(self._handle.mark_read())

    async def set_draft(self, text: str) -> None:
        """Stores the draft: up to 4,096 bytes for all devices, else here. No text deletes it."""
        await checked(self._handle.set_draft(text))

    async def set_typing(self, is_typing: bool = True) -> None:
        """Tells the other members that the user types, or has stopped. Call it for each key."""
        await checked(self._handle.set_typing(is_typing))

    async def stop(self, item_id: str) -> None:
        """Asks the sender of a partial item to stop writing. Does nothing for other items."""
        await checked(self._handle.stop(item_id))

    async def retry(self, item_id: str) -> None:
        """Sends a rejected item again."""
        await checked(self._handle.retry(item_id))

    async def discard(self, item_id: str) -> None:
        """Removes an unsent item.

        Raises:
            ChatError: `ITEM_NOT_FOUND` if it is not in the outbox, `ALREADY_SENDING` during an
                attempt.
        """
        await checked(self._handle.discard(item_id))

    def close(self) -> None:
        """Closes the view, which ends all iterations over it. The outbox continues."""
        self._handle.close_view()

    async def _changed(self) -> bool:
        return await self._updates.changed()
