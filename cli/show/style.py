"""Provides terminal colors and the terminal size. By default, colors are used only on a terminal, and never if NO_COLOR is set."""

from __future__ import annotations

import os
import sys
from typing import TextIO

ANSI_VARIABLE = "COMPOSE_ANSI"  # holds the value of `shoal compose --ansi`
PROGRESS_VARIABLE = "COMPOSE_PROGRESS"  # holds the value of `shoal compose --progress`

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

# These colors only distinguish items from each other and carry no meaning.
COLOR_PALETTE = (
    "cyan",
    "yellow",
    "green",
    "magenta",
    "blue",
    "red",
)


def is_ansi_terminal(stream: TextIO) -> bool:
    mode = os.environ.get(ANSI_VARIABLE)
    if mode in ("always", "never"):
        return mode == "always"
    return stream.isatty() and os.environ.get("TERM") != "dumb"


def should_use_color(stream: TextIO | None = None) -> bool:
    return is_ansi_terminal(stream or sys.stdout) and not os.environ.get("NO_COLOR")


def colorize(text: str, color: str) -> str:
    """Wrap `text` in a color from _ANSI_CODES, unless `color` is "". Callers check `should_use_color` first."""
    return f"\033[{_ANSI_CODES[color]}m{text}\033[0m" if color else text


def state_color(text: str) -> str:
    """Return the color for a state: red for failed, yellow for pending and green for running."""
    lowered = text.lower()
    for color, keywords in _STATE_COLORS:
        if any(keyword in lowered for keyword in keywords):
            return color
    return ""


_STATE_COLORS = (
    ("red", ("unhealthy", "dead", "failed", "rejected", "orphaned", "down", "unreachable")),
    ("yellow", ("starting", "restarting", "paused", "deploying", "pending", "preparing", "drain", "pause")),
    ("green", ("healthy", "up ", "running", "ready", "succeeded", "active", "reachable", "leader")),
    ("dim", ("exited", "created", "shutdown", "complete")),
)


def terminal_size() -> os.terminal_size:
    import shutil  # it loads the compression libraries

    return shutil.get_terminal_size()
