"""Spells architectures and platforms as images do, whereas nodes report the names of `uname`."""

from __future__ import annotations

_GO_ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64", "armv7l": "arm", "i386": "386", "i686": "386"}


def normalize_architecture(name: str) -> str:
    return _GO_ARCHITECTURES.get(name.lower(), name.lower())


def normalize_platform(text: str) -> str:
    """Return OS/ARCH for `[OS/]ARCH[/VARIANT]`, or "" if the text names no architecture."""
    system, _, rest = text.lower().partition("/")
    if not rest:
        return "" if system in ("", "linux") else f"linux/{normalize_architecture(system)}"
    return f"{system}/{normalize_architecture(rest.partition('/')[0])}"
