"""What live views have in common, the conversation list, and the presence list.

A view is a list that the native library keeps current. `take` returns the library's diffs so far
without waiting, and `changed` waits for more. A view applies the diffs whenever `snapshot` is read,
so it needs no background task. An unchanged snapshot stays the same object, which `follow` relies
on.
"""

from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from typing import Any, NamedTuple, Self

from . import carillon_ffi as ffi
from ._errors import checked


def fold[T](values: Iterable[T], diffs: Iterable[Any]) -> tuple[T, ...]:
    """Returns the values after a batch of `RowDiff`, `ItemDiff` or `FeedDiff`."""
    folded = list(values)
    for diff in diffs:
        if diff.is_reset():
            folded = list(diff.values)
        elif diff.is_insert():
            folded.insert(diff.index, diff.value)
        elif diff.is_set():
            folded[diff.index] = diff.value
        else:
            del folded[diff.index]
    return tuple(folded)


async def follow[T](
    current: Callable[[], T], changed: Callable[[], Awaitable[bool]]
) -> AsyncIterator[T]:
    """Yields the current value, and then each new one. A slow reader gets only the latest one."""
    yield (last := current())
    # Another reader may have taken the change while the caller was busy. So look before waiting.
    while current() is not last or await changed():
        if (value := current()) is not last:
            yield (last := value)


class View[T](ABC):
    """A live view. `async for` yields its present snapshot, and then each new one until it closes.

    `with` closes it at the end of the block.
    """

    # The view keeps its chat alive, and with it the token callback.
    _chat: object = None

    @property
    @abstractmethod
    def snapshot(self) -> T:
        """The present content. It never changes: a change makes a new snapshot."""

    @abstractmethod
    def close(self) -> None:
        """Closes the view, which ends all iterations over it."""

    @abstractmethod
    async def _changed(self) -> bool: ...

    def __aiter__(self) -> AsyncIterator[T]:
        return follow(lambda: self.snapshot, self._changed)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class ListSnapshot(NamedTuple):
    """The content of a conversation list at one time."""

    rows: tuple[ffi.ConversationRow, ...]
    state: ffi.ListState


class ConversationList(View[ListSnapshot]):
    """A live window of the user's conversations: pinned ones, then the most recently active."""

    def __init__(self, handle: ffi.ListHandle) -> None:
        self._handle = handle
        self._updates = handle.updates()
        first = self._updates.take()
        assert first is not None, "the first batch comes at once"
        self._snapshot = ListSnapshot(fold((), first.diffs), first.state)

    @property
    def snapshot(self) -> ListSnapshot:
        if update := self._updates.take():
            self._snapshot = ListSnapshot(fold(self._snapshot.rows, update.diffs), update.state)
        return self._snapshot

    @property
    def rows(self) -> tuple[ffi.ConversationRow, ...]:
        """The present rows; 50 at first."""
        return self.snapshot.rows

    @property
    def state(self) -> ffi.ListState:
        """The present total of unread messages, and whether there are more rows."""
        return self.snapshot.state

    async def load_more(self) -> None:
        """Adds 50 rows to the window."""
        await checked(self._handle.load_more())

    def close(self) -> None:
        self._handle.close_view()

    async def _changed(self) -> bool:
        return await self._updates.changed()


class PresenceList(View[tuple[ffi.Presence, ...]]):
    """A live view of who is online. A user appears once the cluster has reported them."""

    def __init__(self, handle: ffi.PresenceHandle) -> None:
        self._handle = handle
        self._snapshot: tuple[ffi.Presence, ...] = ()

    @property
    def snapshot(self) -> tuple[ffi.Presence, ...]:
        if (users := self._handle.take()) is not None:
            self._snapshot = tuple(users)
        return self._snapshot

    def close(self) -> None:
        self._handle.close_view()

    async def _changed(self) -> bool:
        return await self._handle.changed()
