"""Colours, only on a terminal and never where NO_COLOR is set; and the size of one."""

from __future__ import annotations

import os
import sys

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import TextIO

_ANSI_CODES = {
    "red": "31",
    "green": "32",
    "yellow": "33",
    "blue": "34",
    "magenta": "35",
    "cyan": "36",
    "dim": "2",
    "bold": "1",
}

COLOR_PALETTE = (
    "cyan",
    "yellow",
    "green",
    "magenta",
    "blue",
    "red",
)  # of things side by side, which say nothing by themselves


def is_ansi_terminal(stream: TextIO) -> bool:
    """One that can do more than show text."""
    return stream.isatty() and os.environ.get("TERM") != "dumb"


def should_use_color(stream: TextIO | None = None) -> bool:
    return is_ansi_terminal(stream or sys.stdout) and not os.environ.get("NO_COLOR")


def colorize(text: str, colour: str) -> str:
    """`text` in a colour of _CODES, "" for none. Ask `coloured` first."""
    return f"\033[{_ANSI_CODES[colour]}m{text}\033[0m" if colour else text


def state_color(text: str) -> str:
    """The colour of a state in words: trouble is red, waiting is yellow, what runs is green."""
    words = text.lower()
    for colour, marks in _STATE_COLORS:
        if any(mark in words for mark in marks):
            return colour
    return ""


_STATE_COLORS = (
    ("red", ("unhealthy", "dead", "failed", "rejected", "orphaned", "down", "unreachable")),
    ("yellow", ("starting", "restarting", "paused", "pending", "preparing", "drain", "pause")),
    ("green", ("healthy", "up ", "running", "ready", "active", "reachable", "leader")),
    ("dim", ("exited", "created", "shutdown", "complete")),
)


def terminal_size() -> os.terminal_size:
    """What it takes to know is loaded only for who has a terminal."""
    import shutil

    return shutil.get_terminal_size()
