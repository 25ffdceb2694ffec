"""The payloads of notifications."""

import os

from . import carillon_ffi as ffi
from ._errors import converted_errors


def decrypt_notification(
    directory: str | os.PathLike[str], payload: bytes
) -> ffi.PushNotification | None:
    """Decrypts a payload for the chat in `directory`, without opening its store.

    Returns None if the app must show nothing: the payload is outdated, for another user, or of an
    unknown kind.

    Raises:
        ChatError: `FILE_FAILED` if the key cannot be read.
    """
    with converted_errors():
        return ffi.decrypt_payload(os.fspath(directory), payload)
