"""Faults that no node makes on demand. The device's proxy makes them by changing frames."""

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

    def begin(self, name: str | None) -> None:
        self.name, self._count = name, 0

    def has_happened(self) -> bool:
        if self.name != "break_uploads":
            return self._count > 0
        # Each URL counts against the user's budget.
        require(len(self._upload_urls) <= 1, f"a retry has a new URL: {self._upload_urls}")
        return self._count > BROKEN_UPLOADS

    def edit(self, frame: dict) -> dict | None:
        """Returns the frame to forward instead, if any."""
        match self.name, frame:
            case "lose_pushes", {"inbox_entry": _}:
                edited = {}
            case "resync_pushes", {"inbox_entry": {"inbox_seq": seq}}:
                resync = {"after_inbox_seq": seq - 1, "to_inbox_seq": seq, "reason": "GAP"}
                edited = {"resync": resync}
            case "second_hello", {"send": _} if not self._count:
                edited = {"hello": {}}
            case "forget_send", {"send": send} if not self._count:
                id_ = send["client_message_id"]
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
