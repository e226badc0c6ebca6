"""In which folders something may have changed: the kernel tells on Linux; elsewhere, and beyond its limits, one has to look."""

from __future__ import annotations

import errno
import os
import select
import time
from collections.abc import Callable
from contextlib import suppress

from common import inotify

SCAN_PAUSE_FACTOR = 20  # looking through all files takes at most one part in so many of the time
_EVENTS = (
    inotify.ATTRIBUTES | inotify.CLOSE_WRITE | inotify.MOVED_FROM | inotify.MOVED_TO | inotify.CREATE | inotify.DELETE
    | inotify.ONLY_DIR
)  # fmt: skip
_MAX_READS = 100  # reads of what waits: more may come all the time
_LIMIT_ERRNOS = (errno.ENOSPC, errno.EMFILE, errno.ENOMEM)
_LIMIT_WARNING = (
    "The kernel follows no more folders (fs.inotify.max_user_watches, max_user_instances), so all files are looked through from time "
    "to time. Raise the limit, or name large folders under ignore"
)


class DirectoryWatcher:
    """`say` gets a sentence where the kernel could tell of changes, but not of so many. Close it."""

    def __init__(self, say: Callable[[str], None]) -> None:
        self.scan_duration = 0.0  # seconds that looking through all files took the last time
        self._warn = say
        self._watched_directories: dict[int, str] = {}
        self._descriptor = -1
        try:
            self._descriptor = inotify.open_instance()
        except OSError as error:
            self._fall_back_to_polling(error)

    def close(self) -> None:
        if self._descriptor >= 0:
            os.close(self._descriptor)
        self._descriptor = -1

    def watch(self, folder: str) -> None:
        """A folder that is not there any more is none of our business."""
        if self._descriptor < 0:
            return
        try:
            self._watched_directories[inotify.add_watch(self._descriptor, folder, _EVENTS)] = folder
        except OSError as error:
            if error.errno in _LIMIT_ERRNOS:
                self._fall_back_to_polling(error)

    def _fall_back_to_polling(self, error: OSError) -> None:
        self.close()
        self._watched_directories.clear()
        if error.errno in _LIMIT_ERRNOS:
            self._warn(_LIMIT_WARNING)

    def wait(self, seconds: float) -> set[str] | None:
        """Folders in which something happened, after `seconds` at the latest; None: it may be anywhere."""
        if self._descriptor < 0:
            time.sleep(max(seconds, self.scan_duration * SCAN_PAUSE_FACTOR))
            return None
        select.select([self._descriptor], [], [], seconds)
        return self._read_events()

    def _read_events(self) -> set[str] | None:
        found = set()
        with suppress(BlockingIOError):
            for _ in range(_MAX_READS):
                for number, mask in inotify.read_events(self._descriptor):
                    if number == inotify.OVERFLOW_WATCH:
                        return None
                    found.add(self._watched_directories.get(number, ""))
                    if mask & inotify.IGNORED:
                        self._watched_directories.pop(number, None)
        return found
