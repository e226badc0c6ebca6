"""Checks for a terminal and reads its size."""

from __future__ import annotations

import os
import sys

from cli.api.errors import CliError


def check_stdin_is_tty(stdin: bool, tty: bool) -> None:
    if stdin and tty and not sys.stdin.isatty():
        raise CliError("the input device is not a TTY: omit -t, or run the command from a terminal")


def console_size() -> tuple[int, int]:
    """Return the terminal's (rows, columns), or (0, 0) if there is no terminal."""
    for fd in (1, 0, 2):
        try:
            size = os.get_terminal_size(fd)
        except OSError:
            continue
        return size.lines, size.columns
    return 0, 0
