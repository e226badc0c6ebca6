"""Detects changes in a directory or file by comparing successive scans. Symlinks in a directory are not followed."""

from __future__ import annotations

import os
import stat
from collections.abc import Callable, Collection, Iterator
from contextlib import suppress

from cli.develop.rules import WatchedFileFilter

MAX_WATCHED_FILES = 300_000  # each entry costs memory, and scan time when polling
FileSignature = tuple[int, int, int, int]  # mode, inode, size, mtime; the last two are 0 for a directory


class TooManyWatchedFiles(Exception):
    """The tree has more than MAX_WATCHED_FILES entries."""


class WatchedFileTree:
    """Holds the last scan of a watched path. Scanning raises TooManyWatchedFiles.

    `watch` is called with each directory before it is read, so that no later change is missed.
    """

    def __init__(self, root: str, files: WatchedFileFilter, watch: Callable[[str], None]) -> None:
        self._root = root
        self._filter = files
        self._watch = watch
        self._root_signature: FileSignature | None = None
        self._directories: dict[str, dict[str, FileSignature]] = {}
        self._entry_count = 0

    def scan_changes(self, directories: Collection[str] | None = None) -> list[str]:
        """Return the paths added, modified or deleted since the last scan, checking only `directories` if given.

        Parents are scanned first, because a symlink may have replaced a subdirectory.
        """
        before, self._root_signature = self._root_signature, _path_signature(self._root)
        if not _is_directory(self._root_signature):
            self._watch(os.path.dirname(self._root))
            deleted = [*self._drop_directory(self._root)]
            return (
                deleted
                if self._root_signature == before or (_is_directory(before) and not self._root_signature)
                else [self._root, *deleted]
            )
        if self._root_signature != before or directories is None:
            return [*self._scan_directory(self._root, deep=True)]
        return [
            path
            for directory in sorted(directories)
            if directory in self._directories
            for path in self._scan_directory(directory, deep=False)
        ]

    def all_paths(self) -> list[str]:
        """Return all watched paths from the last scan, except non-empty directories."""
        if not _is_directory(self._root_signature):
            return [self._root] if self._root_signature else []
        paths = (
            (f"{parent}/{name}", signature)
            for parent, entries in self._directories.items()
            for name, signature in entries.items()
        )
        return [
            path
            for path, signature in paths
            if not (_is_directory(signature) and self._directories.get(path)) and self._filter.is_watched(path)
        ]

    def _scan_directory(self, directory: str, *, deep: bool) -> Iterator[str]:
        self._watch(directory)
        before, after = self._directories.get(directory, {}), self._read_directory(directory)
        self._directories[directory] = after
        self._entry_count += len(after) - len(before)
        if self._entry_count > MAX_WATCHED_FILES:
            raise TooManyWatchedFiles
        for name in before.keys() | after.keys():
            path, old, new = f"{directory}/{name}", before.get(name), after.get(name)
            if old != new and self._should_report(path, new or old):
                yield path
            if _is_directory(new):
                if deep or old != new:
                    yield from self._scan_directory(path, deep=deep)
            elif _is_directory(old):
                yield from self._drop_directory(path)

    def _read_directory(self, directory: str) -> dict[str, FileSignature]:
        """List a directory's entries. A deleted or unreadable directory has none."""
        previous, signatures = self._directories.get(directory, {}), dict[str, FileSignature]()
        with suppress(OSError), os.scandir(directory) as entries:
            for entry in entries:
                is_dir = entry.is_dir(follow_symlinks=False)
                before = previous.get(entry.name)
                tracked = before is not None and _is_directory(before) == is_dir
                if tracked or self._filter.should_scan(f"{directory}/{entry.name}", is_dir=is_dir):
                    with suppress(FileNotFoundError):
                        signatures[entry.name] = _stat_signature(entry.stat(follow_symlinks=False))
        return signatures

    def _drop_directory(self, directory: str) -> Iterator[str]:
        """Forget a directory that was deleted or replaced, and yield its former contents."""
        for name, signature in (before := self._directories.pop(directory, {})).items():
            path = f"{directory}/{name}"
            if self._should_report(path, signature):
                yield path
            if _is_directory(signature):
                yield from self._drop_directory(path)
        self._entry_count -= len(before)

    def _should_report(self, path: str, signature: FileSignature | None) -> bool:
        """Return whether a change to a tracked path is reported.

        Tracked files have already passed the exclusions. Directories are checked again, because an excluded directory is still tracked
        if it may contain watched files.
        """
        return self._filter.is_watched(path) if _is_directory(signature) else self._filter.is_included(path)


def _path_signature(path: str) -> FileSignature | None:
    try:
        return _stat_signature(os.stat(path))
    except OSError:
        return None


def _stat_signature(status: os.stat_result) -> FileSignature:
    if stat.S_ISDIR(status.st_mode):
        return status.st_mode, status.st_ino, 0, 0
    return status.st_mode, status.st_ino, status.st_size, status.st_mtime_ns


def _is_directory(signature: FileSignature | None) -> bool:
    return signature is not None and stat.S_ISDIR(signature[0])
