"""Parses the values of --since and --until, and API timestamps."""

from __future__ import annotations

import re
import time
from datetime import datetime

from common.notation.units import parse_duration


def parse_time_flag(text: str, now: float | None = None) -> str:
    """Convert an RFC 3339 time, a Unix time or a duration before `now` to the API's seconds.nanoseconds format."""
    if re.fullmatch(r"\d+(\.\d+)?", text):
        return text
    try:
        days = re.fullmatch(r"(\d{1,4}(?:\.\d+)?)d(.*)", text)  # Go durations have no days
        duration = f"{float(days[1]) * 24:f}h{days[2]}" if days else text
        return f"{(time.time() if now is None else now) - parse_duration(duration) / 1e9:.9f}"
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
    fraction = re.search(r"\.\d+", text)
    whole = text[: fraction.start()] + text[fraction.end() :] if fraction else text
    return datetime.fromisoformat(whole).timestamp() + (float(fraction[0]) if fraction else 0.0)
