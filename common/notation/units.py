"""Parses sizes, durations and numbers in Docker's notation."""

from __future__ import annotations

import re

_SIZE = r"(?i:(\d{1,19}(?:\.\d+)?)\s*([kmgtp]?)i?b?)"
DURATION_PART = r"(\d{1,19}(?:\.\d*)?|\.\d+)(ns|us|µs|ms|s|m|h)"
_NANOSECONDS = {"ns": 1, "us": 10**3, "µs": 10**3, "ms": 10**6, "s": 10**9, "m": 60 * 10**9, "h": 3600 * 10**9}


def parse_bytes(text: str) -> int:
    """Parse a size such as 512m to bytes, using powers of 1024. -1 is passed through."""
    if text == "-1":
        return -1
    match = re.fullmatch(_SIZE, text.strip())
    if match is None:
        raise ValueError(
            f"invalid size {text!r}: expected a number with an optional unit (b, k, m, g, t, p), such as 512m"
        )
    number = float(match[1]) if "." in match[1] else int(match[1])
    size = int(number * 1024 ** " kmgtp".index(match[2].lower() or " "))
    if size >= 1 << 63:
        raise ValueError(f"invalid size {text!r}: exceeds {(1 << 63) - 1} bytes")
    return size


def parse_duration(text: str) -> int:
    """Parse a Go duration such as 1h30m, 1.5s or 0 to nanoseconds."""
    body = text.strip().removeprefix("+")
    if body == "0":
        return 0
    parts = re.findall(DURATION_PART, body) if re.fullmatch(f"({DURATION_PART})+", body) else ()
    total = sum(round(float(number) * _NANOSECONDS[unit]) for number, unit in parts)
    if not parts or total >= 1 << 63:
        raise ValueError(
            f"invalid duration {text!r}: expected a number and a unit (ns, us, ms, s, m, h), such as 1m30s"
        )
    return total


def duration_text(nanoseconds: int) -> str:
    """Format nanoseconds as a Go duration, such as 1m30s."""
    if not nanoseconds:
        return "0s"
    whole, rest = divmod(nanoseconds, 10**9)
    if not whole:
        name, unit = next((n, u) for n, u in (("ms", 10**6), ("µs", 10**3), ("ns", 1)) if rest >= u)
        return f"{rest / unit:g}{name}"
    hours, minutes, seconds = whole // 3600, whole % 3600 // 60, whole % 60 + rest / 10**9
    return (f"{hours}h" if hours else "") + (f"{minutes}m" if hours or minutes else "") + f"{seconds:g}s"


def parse_cpus(text: str) -> int:
    """Parse a CPU count such as 1.5 to billionths of a CPU."""
    try:
        cpus = round(float(text) * 10**9)
    except (ValueError, OverflowError):
        cpus = -1
    if not 0 <= cpus < 1 << 63:
        raise ValueError(f"invalid number of CPUs {text!r}: expected a decimal such as 1.5")
    return cpus


def parse_uint(text: str) -> int:
    if not text.strip().isascii() or not text.strip().isdigit():
        raise ValueError(f"invalid number {text!r}: must be a non-negative integer")
    return int(text)
