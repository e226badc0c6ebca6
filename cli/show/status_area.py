"""Shows status lines. On a terminal they are redrawn in place; otherwise each line is printed once, when it first appears."""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Iterable
from typing import Any, Self, TextIO
from unicodedata import category, east_asian_width

from cli.escape import escape_control_chars
from cli.show.style import PROGRESS_VARIABLE, colorize, is_ansi_terminal, should_use_color

_COLOR_PATTERN = re.compile(r"(\033\[[\d;]*m)")
_COLOR_OR_CHAR_PATTERN = re.compile(rf"{_COLOR_PATTERN.pattern[1:-1]}|.", re.DOTALL)
_COLOR_RESET = "\033[0m"
_WRAP_OFF, _WRAP_ON = "\033[?7l", "\033[?7h"  # terminals disagree on the width of some characters


class TerminalStatusArea:
    """Manages a block of status lines at the bottom of `out`. The lines stay on screen after `finish`.

    If `live` (the default on a terminal), the lines are redrawn in place, and nothing else may write to `out`.
    """

    def __init__(self, out: TextIO, *, live: bool | None = None, quiet: bool = False) -> None:
        """Create the area. With `quiet`, only `print_above` produces output."""
        self.live = (is_ansi_terminal(out) if live is None else live) and not quiet
        self._hide_status = quiet
        self._out = out
        self._lines: list[str] = []
        self._drawn: list[str] = []  # currently on screen, above the cursor

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.finish()

    def update(self, lines: Iterable[str]) -> None:
        before, self._lines = self._lines, [*lines]
        if self.live:
            self._draw()
        elif not self._hide_status:
            self._write("".join(f"{line}\n" for line in self._lines if line not in before))

    def print_above(self, text: str) -> None:
        """Print permanent text above the status lines."""
        if self.live:
            self._draw(above=f"{text}\n")
        else:
            self._write(f"{text}\n")

    def finish(self) -> None:
        """Leave the status lines on screen, untruncated. Later output appears below them."""
        if self._drawn:
            self._write(self._erase_sequence() + "".join(f"{_sanitize_line(line)}\n" for line in self._lines))
            self._lines, self._drawn = [], []

    @property
    def size(self) -> tuple[int, int]:
        """The terminal's (columns, rows), or (80, 24) if unknown."""
        try:
            size = os.get_terminal_size(self._out.fileno())
        except OSError:
            return 80, 24
        return size.columns or 80, size.lines or 24

    def _draw(self, above: str = "") -> None:
        columns, rows = self.size
        lines = [truncate_to_width(_sanitize_line(line), columns) for line in self._lines[-max(rows - 1, 1) :]]
        if above or lines != self._drawn:
            body = "".join(f"{line}\n" for line in lines)
            self._write(f"{self._erase_sequence()}{above}{_WRAP_OFF}{body}{_WRAP_ON}")
            self._drawn = lines

    def _erase_sequence(self) -> str:
        """Return the escape sequence that erases the drawn lines, allowing for lines that wrapped when the terminal shrank."""
        rows = sum(max(-(-display_width(line) // self.size[0]), 1) for line in self._drawn)
        return f"\033[{rows}A\r\033[J" if rows else ""

    def _write(self, text: str) -> None:
        """Write in a single call to avoid flicker."""
        self._out.write(text)
        self._out.flush()


class StatusLines(TerminalStatusArea):
    """Shows one status line per name on stderr."""

    def __init__(self, names: Iterable[str], *, quiet: bool = False, live: bool | None = None) -> None:
        progress = os.environ.get(PROGRESS_VARIABLE)
        if live is None and progress in ("tty", "plain"):
            live = progress == "tty"
        super().__init__(sys.stderr, live=live, quiet=quiet or progress == "quiet")
        self.is_plain = progress == "plain" and not quiet  # the user has asked for the output of builds
        self._statuses = dict.fromkeys(names, ("", ""))
        self._name_width = max(map(len, self._statuses), default=0)
        self._use_color = should_use_color(sys.stderr)

    def record_build_event(self, event: dict[str, Any]) -> None:
        """Receive each event of an image build. Only a deploy that keeps a log needs them."""

    def set_status(self, name: str, text: str, color: str = "", *, transient: bool = False) -> None:
        """Set the status for a name. A `transient` status is shown only on a terminal."""
        if self.live or not transient:
            self._statuses[name] = escape_control_chars(text.replace("\n", " ")), color if self._use_color else ""
            self.update(
                f"{name:<{self._name_width}}  {colorize(*status)}"
                for name, status in self._statuses.items()
                if status[0]
            )


def strip_colors(text: str) -> str:
    return _COLOR_PATTERN.sub("", text)


def display_width(text: str) -> int:
    """Return the number of terminal columns that the text occupies."""
    text = strip_colors(text)
    return len(text) if text.isascii() else sum(map(_char_width, text))


def truncate_to_width(text: str, width: int) -> str:
    """Truncate text to the given number of terminal columns, marking a cut with an ellipsis."""
    if display_width(text) <= width:
        return text
    result, width = "", width - 1
    for token in _COLOR_OR_CHAR_PATTERN.findall(text):
        width -= display_width(token)
        if width < 0:
            break
        result += token
    return f"{result}…{_COLOR_RESET if _COLOR_PATTERN.search(result) else ''}"


def _char_width(char: str) -> int:
    return 0 if category(char) in ("Mn", "Me", "Cf") else 2 if east_asian_width(char) in "WF" else 1


def _sanitize_line(line: str) -> str:
    """Escape control characters other than colors, so that untrusted text cannot move the cursor."""
    parts = _COLOR_PATTERN.split(line.expandtabs())
    return "".join(part if _COLOR_PATTERN.fullmatch(part) else escape_control_chars(part) for part in parts)
