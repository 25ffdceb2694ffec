"""The live view of the user's feed.

Its window is the part that it holds. The native library keeps it current, and this class applies
the library's diffs whenever `snapshot` is read. So a view needs no background task, and shows the
effect of a call at once.
"""

from typing import NamedTuple

from . import carillon_ffi as ffi
from ._errors import checked
from ._timeline import _message
from ._views import View, fold


class FeedSnapshot(NamedTuple):
    """The content of a feed at one time."""

    items: tuple[ffi.TimelineItem, ...]
    state: ffi.FeedState


class Feed(View[FeedSnapshot]):
    """A live window of the user's posts, those of followed users, and the messages of channels.

    The newest item is first. A feed is not stored, and its calls that write need a network. Each
    call returns when the window shows its effect. Without a connection the window changes later.
    """

    def __init__(self, handle: ffi.FeedHandle) -> None:
        self._handle = handle
        self._updates = handle.updates()
        first = self._updates.take()
        assert first is not None, "the first batch comes at once"
        self._snapshot = FeedSnapshot(fold((), first.diffs), first.state)

    @property
    def snapshot(self) -> FeedSnapshot:
        if update := self._updates.take():
            self._snapshot = FeedSnapshot(fold(self._snapshot.items, update.diffs), update.state)
        return self._snapshot

    @property
    def items(self) -> tuple[ffi.TimelineItem, ...]:
        """The present items. All are sent, and have a content."""
        return self.snapshot.items

    @property
    def state(self) -> ffi.FeedState:
        """The present state besides the items, such as `has_older` and `error`."""
        return self.snapshot.state

    async def load_older(self) -> None:
        """Adds 50 older items. At `window_items_max` the window drops its newest ones."""
        await checked(self._handle.load_older())

    async def jump_to_newest(self) -> None:
        """Moves the window to the newest 50 items."""
        await checked(self._handle.jump_to_newest())

    async def reload(self) -> None:
        """Reads the window again, for changes that the cluster does not report, like reactions."""
        await checked(self._handle.reload())

    async def post(self, message: str | ffi.NewMessage) -> str:
        """Posts a message, and returns the id of its item."""
        return await checked(self._handle.post(_message(message)))

    async def repost(self, conversation: str, seq: int, text: str = "") -> str:
        """Reposts the post `seq` of a conversation such as `posts:bob`. Returns the item's id."""
        return await checked(self._handle.repost(conversation, seq, text))

    async def follow(self, user: str) -> bool:
        """Follows a user. Returns False if the user must approve the request first."""
        return await checked(self._handle.follow(user))

    async def unfollow(self, user: str) -> None:
        """Stops following a user, or withdraws the request."""
        await checked(self._handle.unfollow(user))

    def close(self) -> None:
        self._handle.close_view()

    async def _changed(self) -> bool:
        return await self._updates.changed()
