"""Parses signal names."""

from __future__ import annotations

import signal

_UNCATCHABLE = {"SIGKILL", "SIGSTOP"}


def parse_catchable_signal(text: str) -> str:
    """Normalize `hup` or `SIGHUP` to SIGHUP. Raises ValueError for a signal that is unknown or cannot be caught."""
    name = f"SIG{text.upper().removeprefix('SIG')}"
    if name not in signal.Signals.__members__ or name in _UNCATCHABLE:
        raise ValueError(f"{text!r} is no signal that a program can hear: write one as SIGHUP")
    return name
