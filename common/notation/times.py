"""Parses the values of --since and --until, and API timestamps."""

from __future__ import annotations

import re
import time
from datetime import datetime

from common.notation.units import parse_duration


def parse_duration_with_days(text: str) -> int:
    """Parse a duration such as 30d or 1d12h to nanoseconds. Go's own notation has no days."""
    days = re.fullmatch(r"(\d{1,5}(?:\.\d+)?)d(.*)", text)
    try:
        return parse_duration(f"{float(days[1]) * 24:f}h{days[2]}" if days else text)
    except ValueError:
        raise ValueError(
            f"invalid duration {text!r}: expected a number and a unit (ns, us, ms, s, m, h, d), such as 1m30s"
        ) from None


def parse_time_flag(text: str, now: float | None = None) -> str:
    """Convert an RFC 3339 time, a Unix time or a duration before `now` to the API's seconds.nanoseconds format."""
    if re.fullmatch(r"\d+(\.\d+)?", text):
        return text
    try:
        return f"{(time.time() if now is None else now) - parse_duration_with_days(text) / 1e9:.9f}"
    except ValueError:
        pass
    try:
        return f"{datetime.fromisoformat(text).timestamp():.9f}"
    except ValueError:
        raise ValueError(
            f"invalid time {text!r}: use a timestamp such as 2026-01-02T15:04:05Z, Unix seconds, or a duration such as 42m or 3d"
        ) from None


def timestamp_seconds(text: str | None) -> float:
    """Convert an API timestamp to Unix seconds. Return 0.0 if it is empty or Go's zero time."""
    if not text or text.startswith("0001-"):
        return 0.0
    return datetime.fromisoformat(text).timestamp()
