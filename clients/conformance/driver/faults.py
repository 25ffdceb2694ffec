"""Faults that no node makes on demand. The device's proxy makes them by changing frames."""

import time

from .checker import require

DAY_MS = 86_400_000
# Longer than the cluster recognises a retry.
FORGOTTEN_MS = 8 * DAY_MS
BROKEN_UPLOADS = 2


class Faults:
    """The fault of one device. README.md describes the names."""

    def __init__(self) -> None:
        self.name: str | None = None
        self._count = 0
        self._upload_urls: set[bytes] = set()
        # The id of the stored message that the cluster no longer seems to recognise.
        self._forgotten_id: str | None = None
        self._forgotten_at_ms = 0.0

    def begin(self, name: str | None) -> None:
        self.name, self._count = name, 0
        if name == "forget_stored_send":
            self._forgotten_at_ms = time.time() * 1_000

    def has_happened(self) -> bool:
        if self.name != "break_uploads":
            return self._count > 0
        # Each URL counts against the user's budget.
        require(len(self._upload_urls) <= 1, f"a retry has a new URL: {self._upload_urls}")
        return self._count > BROKEN_UPLOADS

    def edit(self, frame: dict) -> dict | None:
        """Returns the frame to forward instead, if any."""
        match self.name, frame:
            case "lose_pushes" | "hide_inbox", {"inbox_entry": _}:
                edited = {}
            case "resync_pushes", {"inbox_entry": {"inbox_seq": seq}}:
                resync = {"after_inbox_seq": seq - 1, "to_inbox_seq": seq, "reason": "GAP"}
                edited = {"resync": resync}
            case "resync_pushes" | "hide_inbox", {"heartbeat_ack": ack}:
                # Its head would repair the gap, too.
                return {"heartbeat_ack": {**ack, "inbox_head": 0}}
            case _, {"send": send} if send["client_message_id"] == self._forgotten_id:
                # Only a new attempt passes, and is stored a second time.
                send = {**send, "client_message_id": "x" * len(self._forgotten_id)}
                if send["first_attempt_ms"] < self._forgotten_at_ms:
                    send["first_attempt_ms"] -= FORGOTTEN_MS
                return {**frame, "send": send}
            case "second_hello", {"send": _} if not self._count:
                edited = {"hello": {}}
            case "forget_send" | "forget_stored_send", {"send": send} if not self._count:
                id_ = send["client_message_id"]
                self._forgotten_id = id_ if self.name == "forget_stored_send" else None
                forgotten = {
                    "client_message_id": "x" * len(id_),
                    "first_attempt_ms": send["first_attempt_ms"] - FORGOTTEN_MS,
                }
                edited = {**frame, "send": {**send, **forgotten}}
            case _:
                return None
        self._count += 1
        return edited

    def breaks(self, request: bytes) -> bool:
        """Whether a connection to the media store breaks at these bytes."""
        if self.name != "break_uploads" or not request.startswith(b"PUT "):
            return False
        self._upload_urls.add(request.split()[1])
        self._count += 1
        return self._count <= BROKEN_UPLOADS
