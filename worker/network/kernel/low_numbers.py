"""File numbers that select() can take. libnftables waits for the kernel by select(), which ends the process for a number of 1,024 and more.

So some low numbers are kept from the start. Whoever opens a context gives one back to the kernel first, which hands out the lowest free
number, and takes it again when the context is closed. Another thread that opens a file in between gets that number, maybe for good.
Therefore the steps follow each other at once, and keep the interpreter's lock.
"""

from __future__ import annotations

import ctypes
import errno
import fcntl
import os
import socket
from collections.abc import Callable
from typing import TypeVar

from worker.network.kernel.netlink import NETFILTER_OPEN_LOCK, NETLINK_NETFILTER

T = TypeVar("T")
FD_SETSIZE = 1024  # FD_SETSIZE
RESERVED_FD_COUNT = 128  # more than there are threads that open contexts, and some to lose
_libc = ctypes.PyDLL(None)  # its calls keep the interpreter's lock


class LowFdPool:
    """Any thread may call it."""

    def __init__(self, count: int = RESERVED_FD_COUNT) -> None:
        self._count = count
        self._null = os.open(os.devnull, os.O_RDONLY | os.O_CLOEXEC)
        self._reserved: list[int] = []
        self._refill()

    def open(self, make: Callable[[], T], free: Callable[[T], object]) -> tuple[T, int]:
        """What `make` returns, which opens one socket of netfilter, and its low number. Raises OSError where none is left."""
        with NETFILTER_OPEN_LOCK:  # so a socket of netfilter with that number is the new one
            while True:
                number = self._free_low_fd()
                made = make()
                if _is_netfilter(number):
                    return made, number
                free(made)

    def release(self, number: int, free: Callable[[], object]) -> None:
        """`free` closes the socket with this number. The kernel's wait for the socket's end comes when the number is kept again."""
        with NETFILTER_OPEN_LOCK:
            last = _libc.fcntl(number, fcntl.F_DUPFD_CLOEXEC, FD_SETSIZE)
            free()
            self._refill()
        if last >= 0:
            os.close(last)

    def close(self) -> None:
        while self._reserved:
            os.close(self._reserved.pop())
        os.close(self._null)

    def _refill(self) -> None:
        """Keep as many as there should be, as far as there are free ones."""
        while len(self._reserved) < self._count and (number := self._reserve_lowest()) is not None:
            self._reserved.append(number)

    def _free_low_fd(self) -> int:
        """The number that the next file gets."""
        if (number := self._reserve_lowest()) is None:
            if not self._reserved:
                raise OSError(errno.EMFILE, f"no file number below {FD_SETSIZE} is free")
            number = self._reserved.pop()
        _libc.close(number)
        return number

    def _reserve_lowest(self) -> int | None:
        """Take the lowest free number, if that is a low one."""
        number: int = _libc.fcntl(self._null, fcntl.F_DUPFD_CLOEXEC, 0)
        if number >= FD_SETSIZE:
            _libc.close(number)
        return number if 0 <= number < FD_SETSIZE else None


def _is_netfilter(number: int) -> bool:
    try:
        found = socket.socket(fileno=number)
    except OSError:
        return False
    try:
        return found.family == socket.AF_NETLINK and found.proto == NETLINK_NETFILTER
    finally:
        found.detach()
