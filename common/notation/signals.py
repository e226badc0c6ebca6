"""Parses signal names."""

from __future__ import annotations

import signal

_UNCATCHABLE = {"SIGKILL", "SIGSTOP"}


def parse_catchable_signal(text: str) -> str:
    """Normalize `hup` or `SIGHUP` to SIGHUP. Raises ValueError for a signal that is unknown or cannot be caught."""
    name = f"SIG{text.upper().removeprefix('SIG')}"
    if name not in signal.Signals.__members__ or name in _UNCATCHABLE:
        raise ValueError(f"invalid signal {text!r}: expected a catchable signal such as SIGHUP")
    return name
