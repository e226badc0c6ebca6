"""Records which of a project's files a volume has received, and finds out what the application has changed since.

    _data/content          the file or directory that containers mount
    _data/delivered.json   the record. It is inside the volume, so replicas, moves and backups keep it with the files

Containers can change everything under `_data` at any time, so no path is resolved through a symlink. All functions block.
"""

from __future__ import annotations

import hashlib
import os
import stat
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

import msgspec

from common.project_paths import CONTENT_NAME
from common.projectfiles.listing import (
    DIRECTORY,
    SKIPPED_DIRECTORIES,
    SYMLINK,
    FileEntry,
    Listing,
    decode_listing,
    encode_listing,
    format_digest,
)
from common.projectfiles.merge import ApplicationChanges
from worker.runtime.syscalls import (
    lstat_without_symlinks,
    open_directory,
    open_regular_file_in_root,
    open_without_symlinks,
)

RECORD_NAME = "delivered.json"
_MAX_RECORD_SIZE = 256 << 20  # bytes


class StoredDeliveryRecord(msgspec.Struct, frozen=True):
    """Holds the content of RECORD_NAME. `files` is an encoded listing."""

    image: str = ""
    files: dict[str, FileEntry] = {}


class DeliveryRecord(NamedTuple):
    """Names the image that was delivered last, and lists the delivered files."""

    image: str
    files: Listing


@contextmanager
def open_parent(root: int, name: str) -> Iterator[tuple[int, str]]:
    """Yield a descriptor of the directory that contains `name`, and the last component of `name`."""
    parent, _, base = name.rpartition("/")
    descriptor = open_without_symlinks(root, parent or ".", os.O_RDONLY | os.O_DIRECTORY)
    try:
        yield descriptor, base
    finally:
        os.close(descriptor)


def read_record(root: int) -> DeliveryRecord:
    """Return the volume's record. Without a readable one, all files count as the application's."""
    try:
        with open(open_regular_file_in_root(root, RECORD_NAME), "rb") as file:
            size = min(os.fstat(file.fileno()).st_size, _MAX_RECORD_SIZE)
            stored = msgspec.json.decode(file.read(size), type=StoredDeliveryRecord)
        return DeliveryRecord(stored.image, decode_listing(stored.files))
    except (OSError, ValueError, msgspec.MsgspecError):
        return DeliveryRecord(image="", files={})


def encode_record(record: DeliveryRecord) -> bytes:
    return msgspec.json.encode(StoredDeliveryRecord(record.image, encode_listing(record.files)))


def has_application_data(directory: Path) -> bool:
    with open_directory(directory) as root:
        return find_application_changes(root, read_record(root), {}).has_data


def find_application_changes(root: int, record: DeliveryRecord, project: Listing) -> ApplicationChanges:
    """Compare the volume with its record. A file that already equals its entry in `project` is not a change.

    That also makes an interrupted delivery safe to repeat.
    """
    changed = set()
    for name, entry in record.files.items():
        if entry.kind == DIRECTORY or _matches(root, name, entry):
            continue
        is_removed_everywhere = bool(project) and name not in project and find_status(root, name) is None
        if not is_removed_everywhere and not _matches(root, name, project.get(name)):
            changed.add(name)

    delivered = {name for name, entry in record.files.items() if entry.kind != DIRECTORY}
    others = (name for name in _list_nonempty_files(root) if name not in delivered)
    has_own_files = any(not _matches(root, name, project.get(name)) for name in others)
    return ApplicationChanges(changed, has_own_files)


def find_status(root: int, name: str) -> os.stat_result | None:
    try:
        return lstat_without_symlinks(root, name)
    except OSError:
        return None


def _matches(root: int, name: str, entry: FileEntry | None) -> bool:
    """Return whether the file has the entry's content."""
    status = find_status(root, name)
    if entry is None or status is None or entry.kind == DIRECTORY:
        return False
    with suppress(OSError):
        if entry.kind == SYMLINK:
            with open_parent(root, name) as (parent, base):
                return os.readlink(base, dir_fd=parent) == entry.content
        if not stat.S_ISREG(status.st_mode) or status.st_size != entry.size:
            return False
        with open(open_regular_file_in_root(root, name), "rb") as file:
            return format_digest(hashlib.file_digest(file, "sha256")) == entry.content
    return False


def _list_nonempty_files(root: int) -> Iterator[str]:
    """Yield the names of the volume's files. Empty ones hold no data, and runtimes create them as mount points."""
    status = find_status(root, CONTENT_NAME)
    if status is None:
        return
    if not stat.S_ISDIR(status.st_mode):
        if status.st_size:
            yield CONTENT_NAME
        return
    for directory, subdirectories, files, descriptor in os.fwalk(CONTENT_NAME, dir_fd=root):
        subdirectories[:] = [name for name in subdirectories if name not in SKIPPED_DIRECTORIES]
        for name in files:
            with suppress(FileNotFoundError):
                if os.stat(name, dir_fd=descriptor, follow_symlinks=False).st_size:
                    yield f"{directory}/{name}"
