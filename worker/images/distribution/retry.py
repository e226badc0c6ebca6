"""Defines the retry policy for registry requests: which statuses are transient, and how long to wait. Performs no I/O."""

from __future__ import annotations

from datetime import UTC, datetime

from common.net.retry_after import parse_retry_after

MAX_ATTEMPTS = 6
MAX_RETRY_AFTER = 120.0  # seconds; a longer Retry-After fails the request
_INITIAL_DELAY, _MAX_DELAY = 0.25, 8.0  # seconds
_TRANSIENT_STATUSES = (408, 425, 429, 500, 502, 503, 504)


def is_transient_http_status(status: int) -> bool:
    return status in _TRANSIENT_STATUSES


def retry_delay(attempt: int, retry_after: str = "", *, now: datetime | None = None, jitter: float = 0.5) -> float:
    """Return the seconds to wait after failure number `attempt` (from 0), honoring Retry-After. `jitter` is from 0 to 1."""
    delay = min(_INITIAL_DELAY * (1 << attempt), _MAX_DELAY) * (0.75 + jitter / 2)
    return max(delay, parse_retry_after(retry_after, now or datetime.now(UTC)))
