"""Manages the terminal while a container is attached: raw mode and window size changes."""

from __future__ import annotations

import os
import signal
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from types import FrameType

from cli.api.errors import ApiError, ConnectError
from cli.terminal.tty import console_size


@contextmanager
def raw_mode(fd: int | None) -> Iterator[None]:
    """Put the terminal in raw mode for the block, and always restore it. Do nothing if `fd` is None or not a terminal."""
    import termios
    import tty

    if fd is None or not os.isatty(fd):
        yield
        return
    before = termios.tcgetattr(fd)
    try:
        tty.setraw(fd, termios.TCSANOW)  # preserves type-ahead
        yield
    finally:
        termios.tcsetattr(fd, termios.TCSADRAIN, before)


@contextmanager
def forward_window_size(resize: Callable[[int, int], object] | None) -> Iterator[None]:
    """Call `resize(rows, columns)` now and on each window change. Errors are ignored, since the container may not be ready."""

    def update(number: int = 0, frame: FrameType | None = None) -> None:
        rows, columns = console_size()
        if rows and columns and resize is not None:
            with suppress(ApiError, ConnectError):
                resize(rows, columns)

    before = signal.signal(signal.SIGWINCH, update)
    try:
        update()
        yield
    finally:
        signal.signal(signal.SIGWINCH, before)
