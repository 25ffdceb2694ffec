"""The exception of all calls."""

from collections.abc import Awaitable, Iterator
from contextlib import contextmanager

from . import carillon_ffi as ffi


class ChatError(Exception):
    """Why a call failed.

    Attributes:
        reason: The stable reason, for programs, such as `MUTED` or `OUTBOX_FULL`.
        is_transient: Whether the same call can succeed later.
        request_id: The id of the call in the node's log, if a node has answered.
    """

    def __init__(
        self, message: str, reason: str, is_transient: bool, request_id: str | None = None
    ) -> None:
        # All values go into `args`, so that copying and pickling can recreate the error. `__str__`
        # then shows only the message.
        super().__init__(message, reason, is_transient, request_id)
        self.reason = reason
        self.is_transient = is_transient
        self.request_id = request_id

    def __str__(self) -> str:
        return str(self.args[0])


@contextmanager
def converted_errors() -> Iterator[None]:
    """Raises an error of the library as a `ChatError`."""
    try:
        yield
    except ffi.HandleError as error:
        # The generated code adds the only variant at run time, where a type checker cannot see it.
        info: ffi.ErrorInfo = error.info  # type: ignore[attr-defined]
        raise ChatError(info.message, info.reason, info.is_transient, info.request_id) from None


async def checked[T](call: Awaitable[T]) -> T:
    """Awaits a call of the library, and raises its error as a `ChatError`."""
    with converted_errors():
        return await call
