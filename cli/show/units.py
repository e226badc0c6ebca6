"""Formats durations, ages and IDs as Docker's client does."""

from __future__ import annotations

import time
from datetime import UTC, datetime

from common.notation.times import timestamp_seconds

_MINUTE, _HOUR, _DAY = 60, 3600, 86400


def humanize_duration(duration: float) -> str:
    """Format seconds as an approximate duration, such as "About a minute" or "3 weeks"."""
    if duration < 1:
        return "Less than a second"
    if duration < _MINUTE:
        return "1 second" if duration < 2 else f"{int(duration)} seconds"
    if duration < _HOUR:
        return "About a minute" if duration < 2 * _MINUTE else f"{int(duration // _MINUTE)} minutes"
    hours = int(duration / _HOUR + 0.5)
    if hours < 48:
        return "About an hour" if hours == 1 else f"{hours} hours"
    return _humanize_long_duration(hours, duration)


def _humanize_long_duration(hours: int, duration: float) -> str:
    for limit, unit, name in ((14, 1, "days"), (60, 7, "weeks"), (730, 30, "months")):
        if hours < 24 * limit:
            return f"{hours // 24 // unit} {name}"
    return f"{int(duration // _DAY // 365)} years"


def format_age(timestamp: float, now: float | None = None) -> str:
    """Format a UNIX timestamp as an age, such as "5 minutes ago", or "N/A" for 0."""
    if not timestamp:
        return "N/A"
    age = (time.time() if now is None else now) - timestamp
    if age < -_DAY:  # far more than a client's clock is usually off
        return f"{humanize_duration(-age)} in the future"
    return f"{humanize_duration(age)} ago"


def format_timestamp_age(timestamp: str | None) -> str:
    return format_age(timestamp_seconds(timestamp))


def format_rfc3339(timestamp: float) -> str | None:
    """Format a UNIX timestamp for JSON output. Return None for 0 and for Go's zero time."""
    return f"{datetime.fromtimestamp(timestamp, UTC):%Y-%m-%dT%H:%M:%SZ}" if timestamp > 0 else None


def short_id(text: str, length: int = 12) -> str:
    return text.partition(":")[2][:length] if ":" in text else text[:length]


def ellipsize(text: str, width: int) -> str:
    return text if len(text) <= width else text[: max(width - 1, 0)] + "…"


def format_local_time(timestamp: float) -> str:
    return (
        datetime.fromtimestamp(timestamp).astimezone().strftime("%Y-%m-%d %H:%M:%S %z ")
        + time.localtime(timestamp).tm_zone
    )
