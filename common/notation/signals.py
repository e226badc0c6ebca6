"""Signals as users write them."""

from __future__ import annotations

import signal

_UNCATCHABLE = {"SIGKILL", "SIGSTOP"}  # no program hears them


def parse_catchable_signal(text: str) -> str:
    """ "hup" or "SIGHUP" → "SIGHUP". Raises ValueError for one that no program can hear."""
    name = f"SIG{text.upper().removeprefix('SIG')}"
    if name not in signal.Signals.__members__ or name in _UNCATCHABLE:
        raise ValueError(f"{text!r} is no signal that a program can hear: write one as SIGHUP")
    return name
