"""The terminal of this process: whether there is one, and its size."""

from __future__ import annotations

import os
import sys

from cli.api.errors import CliError


def check_terminal(stdin: bool, tty: bool) -> None:
    """Raise CliError where a container's terminal is to be fed from something that is none."""
    if stdin and tty and not sys.stdin.isatty():
        raise CliError("the input device is not a TTY: leave out -t, or run this from a terminal")


def console_size() -> tuple[int, int]:
    """(rows, columns) of the terminal, (0, 0) where there is none."""
    for fd in (1, 0, 2):
        try:
            found = os.get_terminal_size(fd)
        except OSError:
            continue
        return found.lines, found.columns
    return 0, 0
