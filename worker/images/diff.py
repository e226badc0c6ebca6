"""Computes `docker diff` and the size of a container's writable layer from the overlay's upper directory."""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path

from worker.images.base import FileChange
from worker.images.overlay_format import OPAQUE_XATTR
from worker.runtime.syscalls import lstat_without_symlinks

MODIFIED, ADDED, DELETED = 0, 1, 2


def list_overlay_changes(upper: Path, lowers: Sequence[Path]) -> list[FileChange]:
    """List changes by path, as Docker's overlay driver does. `lowers` is highest first. Blocking: call it in a thread."""
    changes: dict[str, int] = {}
    with ExitStack() as stack:
        lower_fds = [_open_directory(lower, stack) for lower in lowers]
        for path, status in _walk(upper, ""):
            kind = _change_kind(upper, lower_fds, path, status)
            if kind is None:
                continue
            if kind != MODIFIED and (parent := os.path.dirname(path)) != "/":
                changes.setdefault(parent, MODIFIED)
            changes[path] = kind
    return [FileChange(path, kind) for path, kind in sorted(changes.items())]


def _open_directory(path: Path, stack: ExitStack) -> int:
    descriptor = os.open(path, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
    stack.callback(os.close, descriptor)
    return descriptor


def disk_usage(directory: Path) -> int:
    """Return the total bytes of files under `directory`, counting hard links once. Blocking: call it in a thread."""
    seen: set[tuple[int, int]] = set()
    total = 0
    for _, status in _walk(directory, ""):
        key = (status.st_dev, status.st_ino)
        if status.st_nlink == 1 or stat.S_ISDIR(status.st_mode) or key not in seen:
            total += status.st_size if stat.S_ISREG(status.st_mode) or stat.S_ISLNK(status.st_mode) else 0
            seen.add(key)
    return total


def _walk(root: Path, prefix: str) -> Iterator[tuple[str, os.stat_result]]:
    """Yield (path with a leading slash, stat result) recursively, skipping entries that are deleted during the scan."""
    pending = [(str(root), prefix)]
    while pending:
        directory, parent = pending.pop()
        try:
            entries = list(os.scandir(directory))
        except (FileNotFoundError, NotADirectoryError):
            continue
        for entry in entries:
            try:
                status = entry.stat(follow_symlinks=False)
            except FileNotFoundError:
                continue
            yield f"{parent}/{entry.name}", status
            if stat.S_ISDIR(status.st_mode):
                pending.append((entry.path, f"{parent}/{entry.name}"))


def _change_kind(upper: Path, lowers: Sequence[int], path: str, status: os.stat_result) -> int | None:
    """Classify a change. Return None for a directory that was copied up only because a descendant changed."""
    if _is_whiteout(status):
        return DELETED
    lower = _stat_in_lowers(lowers, path.lstrip("/"))
    if lower is None:
        return ADDED
    if stat.S_ISDIR(status.st_mode) and stat.S_ISDIR(lower.st_mode):
        if _is_opaque(f"{upper}{path}"):
            return DELETED
        metadata = (status.st_mode, status.st_uid, status.st_gid, int(status.st_mtime))
        if metadata == (lower.st_mode, lower.st_uid, lower.st_gid, int(lower.st_mtime)):
            return None
    return MODIFIED


def _stat_in_lowers(lowers: Sequence[int], path: str) -> os.stat_result | None:
    """Stat `path` in the lower layers as overlayfs would merge them."""
    for lower in lowers:
        try:
            status = lstat_without_symlinks(lower, path)
        except (FileNotFoundError, NotADirectoryError):
            if _hides_lower_layers(lower, path):
                return None
        except OSError as error:
            if error.errno != errno.ELOOP:
                raise
            return None
        else:
            return None if _is_whiteout(status) else status
    return None


def _hides_lower_layers(lower: int, path: str) -> bool:
    """Return whether this layer hides `path` in the layers below it, because a parent is opaque or not a directory."""
    while path := os.path.dirname(path):
        try:
            status = lstat_without_symlinks(lower, path)
        except (FileNotFoundError, NotADirectoryError):
            continue
        return not stat.S_ISDIR(status.st_mode) or _is_opaque(f"/proc/self/fd/{lower}/{path}")
    return False


def _is_whiteout(status: os.stat_result) -> bool:
    return stat.S_ISCHR(status.st_mode) and status.st_rdev == 0


def _is_opaque(path: str) -> bool:
    try:
        return os.getxattr(path, OPAQUE_XATTR, follow_symlinks=False) == b"y"
    except OSError:
        return False
