"""The rule for retries, from "Errors" in docs/reference/errors.md.

An attempt is repeated if the connection has failed, or if the node's error names a delay. The wait
is that delay, or else an exponential backoff with jitter. If the wait would pass the deadline, the
call fails at once with the real error.
"""

import random
import time

from ._errors import CarillonError

ATTEMPTS_MAX = 20
BACKOFF_FIRST_S = 0.1
BACKOFF_MAX_S = 5.0


class Attempts:
    """The time and the attempts that one call has left."""

    def __init__(self, timeout_s: float) -> None:
        self._deadline = time.monotonic() + timeout_s
        # A node that never answers must leave time for another node.
        self._attempt_max_s = timeout_s / 2
        self._failures = 0

    def timeout_s(self) -> float:
        """Returns the timeout of the next attempt."""
        return min(self._attempt_max_s, self._deadline - time.monotonic())

    def wait_s(self, error: CarillonError) -> float | None:
        """Counts a failure. Returns the wait before the next attempt, or None if there is none."""
        backoff_s = min(BACKOFF_FIRST_S * 2.0**self._failures, BACKOFF_MAX_S)
        self._failures += 1
        wait_s = error.retry_delay_s
        if wait_s is None:
            wait_s = backoff_s * random.uniform(0.5, 1)
        has_time = time.monotonic() + wait_s < self._deadline
        return wait_s if error.retryable and has_time and self._failures < ATTEMPTS_MAX else None
