"""Idempotency keys, as in docs/sdks/protocol/idempotency.md."""

import re
import time
import uuid

from . import v1

SERVER_INFO_PATH = "/carillon.v1.Chat/GetServerInfo"
# Reads, sends and read marks need no key, because a repetition changes nothing.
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
        return abs(time.time() - self._answered_at_s) < SERVER_INFO_KEPT_S

    def new_header(self) -> tuple[tuple[str, str], ...]:
        """Returns the header with a new key, or no header if the cluster accepts none."""
        if "idempotency_keys" not in self._info.features:
            return ()
        time_ms = self._info.server_time_ms + int((time.time() - self._answered_at_s) * 1_000)
        return (("idempotency-key", f"{time_ms}-{uuid.uuid4()}"),)
