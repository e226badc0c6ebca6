"""Applies nft scripts through libnftables, each as one transaction.

A context belongs to the namespace in which it was opened. The library has global state, so a process-wide lock serializes calls.
"""

from __future__ import annotations

import ctypes
import threading
from collections.abc import Callable
from ctypes import c_char_p, c_int, c_uint32, c_void_p
from functools import cache, partial

from common.errors import ShoalError
from worker.network.kernel.low_fds import LowFdPool

STANDBY_TABLE_SUFFIX = "_standby"
_LIBRARY = "libnftables.so.1"
_lock = threading.Lock()


class NftError(ShoalError):
    """Signals that the kernel or libnftables rejected a script. The message comes from nft."""


class NftContext:
    """Wraps one libnftables context. Opening takes 0.6 ms and a small change takes 0.2 ms. Thread-safe."""

    def __init__(self) -> None:
        self._library, locked = _load_library(ctypes.CDLL), _load_library(ctypes.PyDLL)
        self._free = locked.nft_ctx_free
        with _lock:
            self._context, self._fd = _low_fd_pool().open_with_low_fd(partial(locked.nft_ctx_new, 0), self._free)
            self._library.nft_ctx_buffer_output(self._context)
            self._library.nft_ctx_buffer_error(self._context)

    def apply(self, script: str) -> str:
        """Apply `script` atomically and return its output. Raises NftError."""
        with _lock:
            failed = self._library.nft_run_cmd_from_buffer(self._context, script.encode())
            output = self._library.nft_ctx_get_output_buffer(self._context)
            error = self._library.nft_ctx_get_error_buffer(self._context)
            self._drop_cache()
        if failed:
            raise NftError(error.decode(errors="replace").strip()[:2000])
        return str(output.decode(errors="replace"))

    def replace_nat_table(self, name: str, render: Callable[[str], str]) -> None:
        """Create or replace an inet table without missing a connection. `render` returns the script for a given table name.

        One transaction is not enough: a packet can pass the new table just before the commit, and find the old table's maps empty
        just after it. A temporary copy translates such packets. If a crash leaves that copy behind, the next call removes it.
        """
        standby = name + STANDBY_TABLE_SUFFIX
        existing = self.apply("list tables inet").split()
        if name not in existing and standby not in existing:
            self.apply(render(name))
            return

        self.apply(delete_table_script(standby) + render(standby))
        try:
            self.apply(delete_table_script(name) + render(name))
        finally:
            self.apply(delete_table_script(standby))

    def _drop_cache(self) -> None:
        """Free the library's ruleset cache, which takes half a megabyte per table and is outdated by the next change.

        There is no API for this, but the library drops the cache after an error, so run an invalid command.
        """
        self._library.nft_run_cmd_from_buffer(self._context, b"?")
        self._library.nft_ctx_get_error_buffer(self._context)  # reading clears the buffer

    def close(self) -> None:
        """Free the context, which can block for up to 20 ms after a deletion. Freeing touches no shared state and needs no lock."""
        if self._context:
            _low_fd_pool().release(self._fd, partial(self._free, self._context))
            self._context = None


def apply_nft_script(script: str) -> str:
    """Apply `script` in the calling thread's namespace, using a temporary context."""
    nft = NftContext()
    try:
        return nft.apply(script)
    finally:
        nft.close()


def delete_table_script(name: str, family: str = "inet") -> str:
    """Return the script that deletes a table if it exists."""
    return f"table {family} {name}\ndelete table {family} {name}\n"


def reserve_low_fds() -> None:
    """Reserve low file descriptors for libnftables. Call this before the process opens many files."""
    _low_fd_pool()


@cache
def _low_fd_pool() -> LowFdPool:
    return LowFdPool()


@cache
def _load_library(kind: type[ctypes.CDLL]) -> ctypes.CDLL:
    """Load libnftables. Calls through a PyDLL hold the GIL, which worker/network/kernel/low_fds.py requires."""
    library = kind(_LIBRARY)
    library.nft_ctx_new.restype = c_void_p
    library.nft_ctx_new.argtypes = [c_uint32]
    for name, result in (
        ("nft_ctx_free", None),
        ("nft_ctx_buffer_output", c_int),
        ("nft_ctx_buffer_error", c_int),
        ("nft_ctx_get_output_buffer", c_char_p),
        ("nft_ctx_get_error_buffer", c_char_p),
    ):
        function = getattr(library, name)
        function.restype = result
        function.argtypes = [c_void_p]
    library.nft_run_cmd_from_buffer.restype = c_int
    library.nft_run_cmd_from_buffer.argtypes = [c_void_p, c_char_p]
    return library
