"""Reads the files of a project volume or a files image.

Containers can change a volume at any time, and users can push any image, so no path is resolved through a symlink. All functions block.
"""

from __future__ import annotations

import hashlib
import os
import stat
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import TypeVar

import msgspec

from common.project_paths import CONTENT_NAME
from common.projectfiles.listing import SYMLINK, FileEntry, Listing, format_digest, scan_path
from common.projectfiles.manifest import MANIFEST_NAME, TRACKING_NAME, FilesManifest, FileTracking
from worker.runtime.syscalls import (
    lstat_without_symlinks,
    open_directory,
    open_regular_file_in_root,
    open_without_symlinks,
)

T = TypeVar("T")
_MAX_JSON_SIZE = 256 << 20  # bytes


class ProjectTree:
    """Implements `CurrentFiles`, and remembers each file's status when it was first read."""

    def __init__(self, root: int) -> None:
        self._root = root
        self._statuses: dict[str, os.stat_result | None] = {}

    def exists(self, name: str) -> bool:
        return self._status(name) is not None

    def is_directory(self, name: str) -> bool:
        status = self._status(name)
        return status is not None and stat.S_ISDIR(status.st_mode)

    def has_content(self, name: str, entry: FileEntry) -> bool:
        status = self._status(name)
        if status is None:
            return False
        with suppress(OSError):
            if entry.kind == SYMLINK:
                with open_parent(self._root, name) as (parent, base):
                    return os.readlink(base, dir_fd=parent) == entry.content
            if not stat.S_ISREG(status.st_mode) or status.st_size != entry.size:
                return False
            with open(open_regular_file_in_root(self._root, name), "rb") as file:
                return format_digest(hashlib.file_digest(file, "sha256")) == entry.content
        return False

    def children(self, name: str) -> list[str]:
        with suppress(FileNotFoundError), open_subdirectory(self._root, name) as directory:
            return [f"{name}/{child}" for child in os.listdir(directory)]
        return []

    def was_written_since_read(self, name: str) -> bool:
        before = self._status(name)
        now = find_status(self._root, name)
        if now is None:
            return False
        return before is None or _stamp(before) != _stamp(now)

    def _status(self, name: str) -> os.stat_result | None:
        if name not in self._statuses:
            self._statuses[name] = find_status(self._root, name)
        return self._statuses[name]


def _stamp(status: os.stat_result) -> tuple[int, int, int]:
    return status.st_ino, status.st_size, status.st_mtime_ns


@contextmanager
def open_subdirectory(root: int, name: str) -> Iterator[int]:
    descriptor = open_without_symlinks(root, name or ".", os.O_RDONLY | os.O_DIRECTORY)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


@contextmanager
def open_parent(root: int, name: str) -> Iterator[tuple[int, str]]:
    """Yield a descriptor of the directory that contains `name`, and the last component of `name`."""
    parent, _, base = name.rpartition("/")
    with open_subdirectory(root, parent) as descriptor:
        yield descriptor, base


def find_status(root: int, name: str) -> os.stat_result | None:
    try:
        return lstat_without_symlinks(root, name)
    except OSError:
        return None


def read_json(root: int, name: str, kind: type[T]) -> T | None:
    """Return the file's value, or None if it is missing or invalid."""
    try:
        with open(open_regular_file_in_root(root, name), "rb") as file:
            size = min(os.fstat(file.fileno()).st_size, _MAX_JSON_SIZE)
            return msgspec.json.decode(file.read(size), type=kind)
    except (OSError, ValueError, msgspec.MsgspecError):
        return None


def scan_image(image_root: Path) -> Listing:
    content = image_root / CONTENT_NAME
    if content.is_symlink():  # a scan follows this one link
        raise OSError(f"{CONTENT_NAME} is a symlink in the image")
    return scan_path(str(content)).listing


def read_manifest(image_root: Path) -> FilesManifest:
    with open_directory(image_root) as root:
        manifest = read_json(root, MANIFEST_NAME, FilesManifest) or FilesManifest()
        tracking = read_json(root, TRACKING_NAME, FileTracking) or FileTracking()
    return manifest._replace(tracking=tracking)
