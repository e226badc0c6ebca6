"""Validates container settings that both managers and workers check."""

from __future__ import annotations

from common.errors import InvalidArgument, Unsupported


def check_single_line(field: str, text: str) -> None:
    """Raise InvalidArgument if a value for a line-based file, such as resolv.conf or hosts, has a newline or unprintable character."""
    if not text.isprintable():
        raise InvalidArgument(f"invalid {field} {text!r}: must not contain line breaks or control characters")


def check_isolation(isolation: str) -> None:
    if isolation not in ("", "default"):
        raise Unsupported(f"isolation {isolation!r} is only supported on Windows: remove the option")
