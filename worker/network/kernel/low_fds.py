"""Reserves low file descriptors for libnftables, which uses select() and aborts the process on a descriptor of 1,024 or higher.

The pool reserves descriptors at startup. Just before an nft context is opened, the pool closes one descriptor, so that the kernel
assigns that number (the lowest free one) to the context's socket. The pool reserves the number again when the context is closed.
Another thread that opens a file in between would take the number, possibly permanently, so these steps run back to back and hold the
GIL.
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
FD_SETSIZE = 1024
RESERVED_FD_COUNT = 128  # exceeds the number of threads that open contexts, with a margin for losses
_libc = ctypes.PyDLL(None)  # PyDLL calls hold the GIL


class LowFdPool:
    """Holds a reserve of descriptors below FD_SETSIZE. Thread-safe."""

    def __init__(self, count: int = RESERVED_FD_COUNT) -> None:
        self._count = count
        self._null = os.open(os.devnull, os.O_RDONLY | os.O_CLOEXEC)
        self._reserved: list[int] = []
        self._refill()

    def open_with_low_fd(self, make: Callable[[], T], free: Callable[[T], object]) -> tuple[T, int]:
        """Call `make`, which must open one netfilter socket, and return its result and the socket's low descriptor.

        Raises OSError if no low descriptor is left.
        """
        with NETFILTER_OPEN_LOCK:  # stops other threads from opening a netfilter socket on the freed descriptor
            while True:
                fd = self._free_low_fd()
                context = make()
                if _is_netfilter(fd):
                    return context, fd
                free(context)

    def release(self, fd: int, free: Callable[[], object]) -> None:
        """Close the socket by calling `free`, and reserve its descriptor again.

        A duplicate descriptor keeps the socket open until the number is reserved again, which defers the kernel's slow teardown.
        """
        with NETFILTER_OPEN_LOCK:
            duplicate = _libc.fcntl(fd, fcntl.F_DUPFD_CLOEXEC, FD_SETSIZE)
            free()
            self._refill()
        if duplicate >= 0:
            os.close(duplicate)

    def close(self) -> None:
        while self._reserved:
            os.close(self._reserved.pop())
        os.close(self._null)

    def _refill(self) -> None:
        while len(self._reserved) < self._count and (fd := self._reserve_lowest()) is not None:
            self._reserved.append(fd)

    def _free_low_fd(self) -> int:
        """Free a low descriptor and return its number, which the next opened file will get."""
        if (fd := self._reserve_lowest()) is None:
            if not self._reserved:
                raise OSError(errno.EMFILE, f"no free file descriptor below {FD_SETSIZE}")
            fd = self._reserved.pop()
        _libc.close(fd)
        return fd

    def _reserve_lowest(self) -> int | None:
        """Reserve and return the lowest free descriptor, or None if it is not below the limit."""
        fd: int = _libc.fcntl(self._null, fcntl.F_DUPFD_CLOEXEC, 0)
        if fd >= FD_SETSIZE:
            _libc.close(fd)
        return fd if 0 <= fd < FD_SETSIZE else None


def _is_netfilter(fd: int) -> bool:
    try:
        sock = socket.socket(fileno=fd)
    except OSError:
        return False
    try:
        return sock.family == socket.AF_NETLINK and sock.proto == NETLINK_NETFILTER
    finally:
        sock.detach()
