"""Manages the terminal while a container is attached: raw mode and window size changes."""

from __future__ import annotations

import os
import signal
import sys
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress

from cli.api.errors import ApiError, ConnectError
from cli.terminal.tty import console_size

if sys.platform == "win32":
    from cli.terminal.windows_console import poll_console_size as _on_resize
    from cli.terminal.windows_console import raw_console_input as _raw_input
else:
    import termios
    import tty

    @contextmanager
    def _raw_input(fd: int) -> Iterator[None]:
        before = termios.tcgetattr(fd)
        try:
            tty.setraw(fd, termios.TCSANOW)  # preserves type-ahead
            yield
        finally:
            termios.tcsetattr(fd, termios.TCSADRAIN, before)

    @contextmanager
    def _on_resize(on_change: Callable[[], None]) -> Iterator[None]:
        before = signal.signal(signal.SIGWINCH, lambda *_: on_change())
        try:
            yield
        finally:
            signal.signal(signal.SIGWINCH, before)


def raw_mode(fd: int | None) -> AbstractContextManager[None]:
    """Put the terminal in raw mode for the block, and always restore it. Do nothing if `fd` is None or not a terminal."""
    return nullcontext() if fd is None or not os.isatty(fd) else _raw_input(fd)


@contextmanager
def forward_window_size(resize: Callable[[int, int], object] | None) -> Iterator[None]:
    """Call `resize(rows, columns)` now and on each window change. Errors are ignored, since the container may not be ready."""

    def update() -> None:
        rows, columns = console_size()
        if rows and columns and resize is not None:
            with suppress(ApiError, ConnectError):
                resize(rows, columns)

    with _on_resize(update):
        update()
        yield
