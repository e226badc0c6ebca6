"""Detects which directories may have changed. Uses inotify on Linux, and polls elsewhere or when inotify's limits are exceeded."""

from __future__ import annotations

import errno
import os
import select
import time
from collections.abc import Callable
from contextlib import suppress

from common.fs import inotify

SCAN_PAUSE_FACTOR = 20  # when polling, sleep at least this many times the duration of a full scan
_EVENTS = (
    inotify.ATTRIBUTES | inotify.CLOSE_WRITE | inotify.MOVED_FROM | inotify.MOVED_TO | inotify.CREATE | inotify.DELETE
    | inotify.ONLY_DIR
)  # fmt: skip
_MAX_READS = 100  # bounds draining, because events may keep arriving
_LIMIT_ERRNOS = (errno.ENOSPC, errno.EMFILE, errno.ENOMEM)
_LIMIT_WARNING = (
    "The inotify limit was reached (fs.inotify.max_user_watches or max_user_instances); falling back to polling. "
    "Raise the limit, or exclude large directories with `ignore`."
)


class DirectoryWatcher:
    """Watches directories for changes, and must be closed. Calls `warn` if inotify's limits force a switch to polling."""

    def __init__(self, warn: Callable[[str], None]) -> None:
        self.scan_duration = 0.0  # seconds that the last full scan took
        self._warn = warn
        self._watched_directories: dict[int, str] = {}
        self._descriptor = -1
        try:
            self._descriptor = inotify.open_inotify()
        except OSError as error:
            self._fall_back_to_polling(error)

    def close(self) -> None:
        if self._descriptor >= 0:
            os.close(self._descriptor)
        self._descriptor = -1

    def watch(self, directory: str) -> None:
        """Add a watch for a directory. A directory that no longer exists is ignored."""
        if self._descriptor < 0:
            return
        try:
            self._watched_directories[inotify.add_inotify_watch(self._descriptor, directory, _EVENTS)] = directory
        except OSError as error:
            if error.errno in _LIMIT_ERRNOS:
                self._fall_back_to_polling(error)

    def _fall_back_to_polling(self, error: OSError) -> None:
        self.close()
        self._watched_directories.clear()
        if error.errno in _LIMIT_ERRNOS:
            self._warn(_LIMIT_WARNING)

    def wait_for_changed_dirs(self, seconds: float) -> set[str] | None:
        """Wait up to `seconds` for events and return the affected directories, or None if a full scan is needed."""
        if self._descriptor < 0:
            time.sleep(max(seconds, self.scan_duration * SCAN_PAUSE_FACTOR))
            return None
        select.select([self._descriptor], [], [], seconds)
        return self._read_events()

    def _read_events(self) -> set[str] | None:
        changed = set()
        with suppress(BlockingIOError):
            for _ in range(_MAX_READS):
                for watch_id, mask in inotify.read_inotify_events(self._descriptor):
                    if watch_id == inotify.OVERFLOW_WATCH:
                        return None
                    changed.add(self._watched_directories.get(watch_id, ""))
                    if mask & inotify.IGNORED:
                        self._watched_directories.pop(watch_id, None)
        return changed
