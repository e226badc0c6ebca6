"""Watches directories through one inotify instance that the whole daemon shares."""

from __future__ import annotations

import asyncio
import errno
import os
from collections.abc import Callable
from pathlib import Path

from common.errors import Unavailable
from common.fs import inotify
from common.host import kernel_limits

Callback = Callable[[], None]
_Watch = tuple[int, Callback]  # event mask, callback


class Inotify:
    """Runs callbacks when watched files change, on the event loop that called `open()`."""

    def __init__(self) -> None:
        self._fd = -1
        self._callbacks: dict[int, list[_Watch]] = {}

    def open(self) -> None:
        """Open the instance. Raises Unavailable if root has reached its limit of inotify instances."""
        try:
            self._fd = inotify.open_inotify()
        except OSError as error:
            if error.errno != errno.EMFILE:
                raise
            limit = kernel_limits.INOTIFY_INSTANCES
            raise Unavailable(
                f"the limit of {limit.current_value} inotify instances for root has been reached: {limit.remedy()}"
            ) from None
        asyncio.get_running_loop().add_reader(self._fd, self._dispatch)

    def close(self) -> None:
        if self._fd >= 0:
            asyncio.get_running_loop().remove_reader(self._fd)
            os.close(self._fd)
            self._fd = -1

    def watch(self, path: Path, callback: Callback, *, writes: bool = True) -> Callback:
        """Call `callback` when a file appears in `path` or, with `writes`, is modified. Return a function that cancels the watch.

        If `path` is a file, writes to that file are watched. Raises OSError.
        """
        mask = inotify.MOVED_TO | inotify.CREATE | (inotify.MODIFY if writes else 0)
        # All watches of a path share one descriptor. Without MASK_ADD, this mask would replace the others.
        wd = inotify.add_inotify_watch(self._fd, path, mask | inotify.MASK_ADD)
        watch = (mask, callback)
        self._callbacks.setdefault(wd, []).append(watch)
        return lambda: self._remove_watch(wd, watch)

    def _remove_watch(self, wd: int, watch: _Watch) -> None:
        watches = self._callbacks.get(wd, [])
        if watch in watches:
            watches.remove(watch)
        if not watches and self._callbacks.pop(wd, None) is not None:
            inotify.remove_inotify_watch(self._fd, wd)

    def _dispatch(self) -> None:
        changed: dict[int, int] = {}
        for wd, mask in inotify.read_inotify_events(self._fd):
            if not mask & inotify.IGNORED:
                changed[wd] = changed.get(wd, 0) | mask
        overflowed = inotify.OVERFLOW_WATCH in changed
        for wd in tuple(self._callbacks) if overflowed else tuple(changed):
            for mask, callback in tuple(self._callbacks.get(wd, ())):
                if overflowed or mask & changed[wd]:
                    callback()
