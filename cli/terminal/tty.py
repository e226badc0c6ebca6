"""Checks for a terminal and reads its size."""

from __future__ import annotations

import os
import stat
import sys

from cli.api.errors import CliError
from cli.escape import echo


def check_stdin_is_tty(stdin: bool, tty: bool) -> None:
    if stdin and tty and not sys.stdin.isatty():
        raise CliError("the input device is not a TTY: omit -t, or run the command from a terminal")
    if stdin and tty and not sys.stdout.isatty():
        echo("WARNING: -t alters redirected output, which corrupts binary data such as a dump: omit -t", err=True)


def has_unread_stdin() -> bool:
    """Return whether stdin is a file or a pipe that holds data. Nothing is consumed."""
    try:
        status = os.fstat(0)
    except OSError:
        return False
    if stat.S_ISREG(status.st_mode):
        return os.lseek(0, 0, os.SEEK_CUR) < status.st_size
    if sys.platform != "win32" and stat.S_ISFIFO(status.st_mode):
        import fcntl
        import termios

        return any(fcntl.ioctl(0, termios.FIONREAD, bytes(4)))
    return False


def console_size() -> tuple[int, int]:
    """Return the terminal's (rows, columns), or (0, 0) if there is no terminal."""
    for fd in (1, 0, 2):
        try:
            size = os.get_terminal_size(fd)
        except OSError:
            continue
        return size.lines, size.columns
    return 0, 0
