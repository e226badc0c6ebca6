"""Formats byte counts as Docker does."""

from __future__ import annotations

_DECIMAL = ("B", "kB", "MB", "GB", "TB", "PB")
_BINARY = ("B", "KiB", "MiB", "GiB", "TiB", "PiB")


def format_size(count: float, digits: int = 4) -> str:
    """Format with powers of 1000, as for disk space: 1234567 → 1.235MB."""
    return _format_scaled(count, 1000, _DECIMAL, digits)


def format_binary_size(count: float, digits: int = 4) -> str:
    """Format with powers of 1024, as for memory: 1073741824 → 1GiB."""
    return _format_scaled(count, 1024, _BINARY, digits)


def _format_scaled(count: float, base: int, names: tuple[str, ...], digits: int) -> str:
    step = 0
    while count >= base and step < len(names) - 1:
        count /= base
        step += 1
    return f"{count:.{digits}g}{names[step]}"
