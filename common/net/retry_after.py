"""Parses the HTTP header Retry-After (RFC 9110, 10.2.3)."""

from __future__ import annotations

from datetime import datetime
from email.utils import parsedate_to_datetime

_MAX_SECONDS = 1e9  # so that the wait can be added to a date


def parse_retry_after(header: str, now: datetime) -> float:
    """Return the seconds to wait, or 0 if the header is empty or invalid."""
    if header.strip().isdecimal():
        return min(float(header), _MAX_SECONDS)
    try:
        moment = parsedate_to_datetime(header)
    except (TypeError, ValueError, IndexError):
        return 0.0
    return max(0.0, moment.timestamp() - now.timestamp()) if moment.tzinfo else 0.0
