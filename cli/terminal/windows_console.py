"""Makes the Windows console behave like a UNIX terminal."""

from __future__ import annotations

import ctypes
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from threading import Event, Thread
from typing import Any

from cli.terminal.tty import console_size

_STDIN_HANDLE_ID = -10  # for GetStdHandle; stdout is -11 and stderr is -12
_PROCESSED_INPUT, _LINE_INPUT, _ECHO_INPUT, _VIRTUAL_TERMINAL_INPUT = 0x1, 0x2, 0x4, 0x200
_VIRTUAL_TERMINAL_PROCESSING = 0x4
_UTF8_CODE_PAGE = 65001
_SIZE_POLL_INTERVAL = 0.25  # seconds
_kernel32: Any
if sys.platform == "win32":
    _kernel32 = ctypes.WinDLL("kernel32")
    _kernel32.GetStdHandle.restype = ctypes.c_void_p


def enable_terminal_output() -> None:
    """Make the console interpret escape sequences and UTF-8, which progress displays and containers write."""
    for fd in (1, 2):
        if (mode := _get_mode(fd)) is not None:
            _set_mode(fd, mode | _VIRTUAL_TERMINAL_PROCESSING)
            _kernel32.SetConsoleOutputCP(_UTF8_CODE_PAGE)


@contextmanager
def raw_console_input(fd: int) -> Iterator[None]:
    """Deliver each key immediately, as UTF-8 or an escape sequence, for the duration of the block."""
    mode, code_page = _get_mode(fd), _kernel32.GetConsoleCP()
    if mode is None:
        yield
        return
    _set_mode(fd, mode & ~(_PROCESSED_INPUT | _LINE_INPUT | _ECHO_INPUT) | _VIRTUAL_TERMINAL_INPUT)
    _kernel32.SetConsoleCP(_UTF8_CODE_PAGE)
    try:
        yield
    finally:
        _kernel32.SetConsoleCP(code_page)
        _set_mode(fd, mode)


@contextmanager
def poll_console_size(on_change: Callable[[], None]) -> Iterator[None]:
    """Call `on_change` from a thread whenever the window is resized. Windows has no signal for that."""
    stopped = Event()

    def poll(size: tuple[int, int]) -> None:
        while not stopped.wait(_SIZE_POLL_INTERVAL):
            previous, size = size, console_size()
            if size != previous:
                on_change()

    Thread(target=poll, args=(console_size(),), daemon=True).start()
    try:
        yield
    finally:
        stopped.set()


def _handle(fd: int) -> ctypes.c_void_p:
    return ctypes.c_void_p(_kernel32.GetStdHandle(_STDIN_HANDLE_ID - fd))


def _get_mode(fd: int) -> int | None:
    """Return the console mode of a standard stream, or None if the stream is redirected."""
    mode = ctypes.c_ulong()
    is_console = _kernel32.GetConsoleMode(_handle(fd), ctypes.pointer(mode))
    return mode.value if is_console else None


def _set_mode(fd: int, mode: int) -> None:
    _kernel32.SetConsoleMode(_handle(fd), mode)
