"""Parses the timestamps in `since` and `until` parameters."""

from __future__ import annotations

import re
import time
from contextlib import suppress
from datetime import UTC, datetime

from common.errors import InvalidArgument
from common.notation.units import parse_duration

_SECOND = 10**9
_UNIX_TIME = re.compile(r"(\d{1,18})(?:\.(\d{1,9})\d*)?", re.ASCII)
_MAX_UNIX_SECONDS = 253_402_300_799  # the last second that datetime supports


def parse_timestamp_ns(text: str) -> int:
    """Parse a Unix time, an RFC 3339 date or a duration before now (`1h30m`) to Unix nanoseconds. Raises InvalidArgument."""
    if unix := _UNIX_TIME.fullmatch(text):
        return int(unix[1]) * _SECOND + int((unix[2] or "").ljust(9, "0"))
    with suppress(ValueError):
        return max(0, time.time_ns() - parse_duration(text))
    try:
        date = datetime.fromisoformat(text)
    except ValueError:
        raise InvalidArgument(
            f"invalid time {text!r}: use Unix seconds, an RFC 3339 date or a duration such as 10m"
        ) from None
    return int((date if date.tzinfo else date.replace(tzinfo=UTC)).timestamp() * _SECOND)


def parse_datetime(text: str) -> datetime:
    """Parse the same formats as `parse_timestamp_ns` to a datetime. Raises InvalidArgument."""
    return datetime.fromtimestamp(min(parse_timestamp_ns(text) / _SECOND, _MAX_UNIX_SECONDS), UTC)
