"""Creates network namespaces, pins them with bind mounts and runs code inside them.

A network namespace is a per-thread attribute, so this work runs in pool threads, which always switch back afterward. The main
thread never switches, because child processes and host-mode containers use its /proc entry as the host's namespace.
"""

from __future__ import annotations

import asyncio
import ctypes
import os
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import TypeVar

from worker.host.userns import create_owned_netns

T = TypeVar("T")

_NEWNET = 0x40000000
_MS_BIND, _MNT_DETACH = 0x1000, 2
_POOL_SIZE = 8
_THREAD_NAMESPACE = "/proc/thread-self/ns/net"

_libc = ctypes.CDLL(None, use_errno=True)


class NetnsThreadPool:
    """Runs blocking calls in threads that are allowed to switch namespaces."""

    def __init__(self) -> None:
        self._pool = ThreadPoolExecutor(_POOL_SIZE, thread_name_prefix="netns")
        self._serial_pool = ThreadPoolExecutor(1, thread_name_prefix="netns-line")

    async def run(
        self, function: Callable[[], T], undo: Callable[[T], None] = lambda _: None, *, serial: bool = False
    ) -> T:
        """Run `function` in a thread. If the caller is canceled, wait for `function` to finish and pass its result to `undo`.

        `serial` runs `function` on a single shared thread. Use this for many short system calls that wait only for the kernel's RTNL
        lock: parallel threads would hand over the GIL on every call, which costs more than the calls themselves.
        """
        future = asyncio.get_running_loop().run_in_executor(self._serial_pool if serial else self._pool, function)
        try:
            return await asyncio.shield(future)
        except asyncio.CancelledError:
            await asyncio.wait([future])
            if not future.exception():
                undo(future.result())
            raise

    def close(self) -> None:
        self._serial_pool.shutdown(wait=True)
        self._pool.shutdown(wait=True)


def create_netns(path: Path, inside: Callable[[], T], users: str = "") -> T:
    """Create a namespace, pin it at `path`, and run `inside` there, returning its result. Call only from a pool thread.

    `path` must not exist. `users`, if given, is the user namespace that will own the new network namespace.
    """
    path.touch(mode=0o444, exist_ok=False)
    if users:
        create_owned_netns(users, path)
        return run_in_netns(path, inside)

    def enter() -> T:
        _check_errno(_libc.unshare(_NEWNET))
        _check_errno(_libc.mount(_THREAD_NAMESPACE.encode(), os.fsencode(path), b"none", _MS_BIND, None))
        return inside()

    return _run_and_switch_back(enter)


def run_in_netns(path: Path, function: Callable[[], T]) -> T:
    """Run `function` inside the namespace pinned at `path`. Call only from a pool thread."""

    def enter() -> T:
        descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
        try:
            _check_errno(_libc.setns(descriptor, _NEWNET))
        finally:
            os.close(descriptor)
        return function()

    return _run_and_switch_back(enter)


def run_in_temporary_netns(function: Callable[[], T]) -> T:
    """Run `function` inside a temporary namespace. Call only from a pool thread."""

    def enter() -> T:
        _check_errno(_libc.unshare(_NEWNET))
        return function()

    return _run_and_switch_back(enter)


def open_current_netns() -> int:
    """Return a new descriptor of the calling thread's namespace."""
    return os.open(_THREAD_NAMESPACE, os.O_RDONLY | os.O_CLOEXEC)


def unpin_netns(path: Path) -> None:
    """Unpin the namespace. The kernel destroys it once no process or socket uses it. Idempotent."""
    while _libc.umount2(os.fsencode(path), _MNT_DETACH) == 0:
        pass
    path.unlink(missing_ok=True)


def is_netns_pinned(path: Path) -> bool:
    """Return whether a namespace is mounted at `path`, as opposed to just the empty mount point."""
    try:
        return os.stat(path).st_dev != os.stat(path.parent).st_dev
    except OSError:
        return False


def _run_and_switch_back(function: Callable[[], T]) -> T:
    original = open_current_netns()
    try:
        return function()
    finally:
        if _libc.setns(original, _NEWNET):
            os._exit(70)  # a thread stuck in a container's namespace must never be reused
        os.close(original)


def _check_errno(result: int) -> None:
    if result:
        code = ctypes.get_errno()
        raise OSError(code, os.strerror(code))
