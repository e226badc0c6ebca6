"""What managers and nodes both refuse of a container."""

from __future__ import annotations

from common.errors import InvalidArgument, Unsupported


def check_single_line(what: str, text: str) -> None:
    """Of a text in a file of lines, as resolv.conf and hosts are. Raises InvalidArgument for a line break or another character without a
    shape of its own."""
    if not text.isprintable():
        raise InvalidArgument(f"invalid {what} {text!r}: line breaks and control characters cannot be part of it")


def check_isolation(isolation: str) -> None:
    if isolation not in ("", "default"):
        raise Unsupported(f"isolation {isolation!r} is for Windows only: leave it out")
