"""Idempotency keys, as in docs/sdks/protocol/idempotency.md.

All attempts of a change carry the same idempotency key, so the cluster applies the change once. A
key begins with a time, and the cluster rejects it if that is more than 10 minutes from its own. The
local clock may be wrong, so the time comes from GetServerInfo.
"""

import re
import time
import uuid

from . import v1

SERVER_INFO_PATH = "/carillon.v1.Chat/GetServerInfo"
# Reads change nothing, a message has its own id, and a read position only grows. So these calls
# need no key.
TAKES_NO_KEY = re.compile(
    r"/((Check|Explain|Get|Inspect|List|Search|Sync)\w*|MarkRead|Send(Partial)?Message)$"
)
# How long a client uses an answer of `GetServerInfo`.
SERVER_INFO_KEPT_S = 60


class KeySource:
    """Makes keys with the cluster's time, from an encoded answer of `GetServerInfo`."""

    def __init__(self, answer: bytes) -> None:
        self._info = v1.GetServerInfoResponse.FromString(answer)
        self._answered_at_s = time.time()

    def is_current(self) -> bool:
        # The wall clock also runs while the machine sleeps. If it jumps back, the client asks
        # again.
        return abs(time.time() - self._answered_at_s) < SERVER_INFO_KEPT_S

    def new_header(self) -> tuple[tuple[str, str], ...]:
        """Returns the header with a new key, or no header if the cluster accepts none."""
        if "idempotency_keys" not in self._info.features:
            return ()
        time_ms = self._info.server_time_ms + int((time.time() - self._answered_at_s) * 1_000)
        return (("idempotency-key", f"{time_ms}-{uuid.uuid4()}"),)
