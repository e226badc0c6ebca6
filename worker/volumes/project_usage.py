"""Decides whether an application has written to a project volume, by comparing it with the record of delivered files."""

from __future__ import annotations

import os
import stat
from enum import Enum, auto
from pathlib import Path

from common.limits import MAX_PROJECT_PATH_FILES, MAX_PROJECT_PATH_SIZE
from common.project_paths import CONTENT_NAME, path_below
from common.projectfiles.listing import DIRECTORY, SYMLINK, Listing, decode_name, has_files, is_inside_any
from common.projectfiles.merge import DeliveredFiles
from common.projectfiles.tracking import GitStatus
from common.projectfiles.usage import DELIVERED, TRACKED, UNKNOWN, WRITTEN
from worker.runtime.syscalls import lstat_without_symlinks, open_directory
from worker.volumes.project_record import DeliveryRecord, read_record
from worker.volumes.project_tree import ProjectTree

_BYTECODE_SUFFIX = "/__pycache__"


class ImageMatch(Enum):
    EQUAL = auto()  # a delivery to a new volume would produce the same files
    WRITTEN = auto()
    UNKNOWN = auto()


def compare_with_image(volume: Path) -> ImageMatch:
    """Return whether the volume holds only the files of its last image. A delivery may be running. Blocking."""
    try:
        with open_directory(volume) as root:
            record = read_record(root)
            if not _is_fully_in_image(record):
                return ImageMatch.UNKNOWN
            usage = _compare_with_record(root, CONTENT_NAME)
            if usage == UNKNOWN or read_record(root) != record:
                return ImageMatch.UNKNOWN
    except (OSError, ValueError):
        return ImageMatch.UNKNOWN
    return ImageMatch.WRITTEN if usage == WRITTEN else ImageMatch.EQUAL


def read_tree_signature(volume: Path) -> int | None:
    """Return a value that changes with any file, or None if the volume cannot match an image or is changing. Blocking."""
    stamps = []
    try:
        with open_directory(volume) as root:
            if not _is_fully_in_image(read_record(root)):
                return None
            for _, subdirectories, files, descriptor in os.fwalk(dir_fd=root):
                for name in (*subdirectories, *files):
                    status = os.stat(name, dir_fd=descriptor, follow_symlinks=False)
                    stamps.append((status.st_ino, status.st_ctime_ns, status.st_size))
                if len(stamps) > MAX_PROJECT_PATH_FILES:
                    return None
    except OSError:
        return None
    return hash(frozenset(stamps))


def _is_fully_in_image(record: DeliveryRecord) -> bool:
    """Return whether the last image has all delivered files. A directory with only a placeholder is meant for data."""
    files = record.files
    if not record.image or not has_files(files.written) or files.inherited:
        return False
    kept = {*map(decode_name, files.manifest.kept)}  # from earlier images
    return not any(is_inside_any(name, kept) for name in files.written)


def inspect_usage(volume: Path, subpath: str = "") -> str:
    """Return what the volume holds at `subpath` (common/projectfiles/usage.py). Blocking."""
    top = f"{CONTENT_NAME}/{subpath}".removesuffix("/")
    if not {"", ".", ".."}.isdisjoint(top.split("/")):
        return UNKNOWN
    try:
        with open_directory(volume) as root:
            return _compare_with_record(root, top)
    except (OSError, ValueError):
        return UNKNOWN


def _compare_with_record(root: int, top: str) -> str:
    record = read_record(root)
    delivered = {
        name: entry
        for name, entry in record.files.written.items()
        if entry.kind != DIRECTORY and path_below(top, name) is not None
    }
    is_reliable = record.is_complete and delivered.keys().isdisjoint(record.files.unverified)
    if not is_reliable or sum(entry.size for entry in delivered.values()) > MAX_PROJECT_PATH_SIZE:
        return UNKNOWN
    if top in delivered and delivered[top].kind == SYMLINK:  # writes go to its target
        return UNKNOWN

    if _has_other_files(root, top, delivered):
        return WRITTEN
    tree = ProjectTree(root)
    if not all(tree.has_content(name, entry) for name, entry in delivered.items()):
        return WRITTEN
    return TRACKED if _is_all_tracked(record.files, delivered) else DELIVERED


def _has_other_files(root: int, top: str, delivered: Listing) -> bool:
    """Ignore directories, which runtimes create as mount points. Raises OSError, and ValueError if there are too many entries."""
    tree = ProjectTree(root)
    pending = [top]
    for _ in range(MAX_PROJECT_PATH_FILES):
        if not pending:
            return False
        name = pending.pop()
        if name in delivered or name.endswith(_BYTECODE_SUFFIX):
            continue
        try:
            status = lstat_without_symlinks(root, name)
        except FileNotFoundError:
            continue
        if not stat.S_ISDIR(status.st_mode):
            return True
        pending += tree.children(name)
    raise ValueError(f"{top} has too many files")


def _is_all_tracked(files: DeliveredFiles, delivered: Listing) -> bool:
    if delivered and not files.manifest.tracking.checkout:  # versions before 0.4.0 did not record it
        return False
    if not delivered.keys().isdisjoint(files.inherited):
        return False
    return not any(map(GitStatus(files.manifest).is_untracked, delivered))
