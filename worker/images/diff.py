"""Computes `docker diff` and the size of a container's writable layer from the overlay's upper directory."""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from worker.images.base import FileChange
from worker.images.overlay_format import OPAQUE_XATTR
from worker.runtime.syscalls import open_directory, open_without_symlinks

MODIFIED, ADDED, DELETED = 0, 1, 2
_REPLACED_ERRORS = (errno.ENOENT, errno.ENOTDIR, errno.ELOOP)

_Layers = dict[int, int]  # maps a lower layer's root to one of its directories, as descriptors; highest layer first


def list_overlay_changes(upper: Path, lowers: Sequence[Path]) -> list[FileChange]:
    """List changes by path, as Docker's overlay driver does. `lowers` is highest first. Blocking: call it in a thread."""
    changes: dict[str, int] = {}
    with ExitStack() as stack:
        roots = [stack.enter_context(open_directory(lower)) for lower in lowers]
        roots_by_path = {"": roots}  # the lower layers that overlayfs merges into each directory
        for parent, entries in _walk(upper):
            with _open_layers(roots_by_path.pop(parent, []), parent) as layers:
                for entry in entries:
                    path = f"{parent}/{entry.name}"
                    lower, merged_roots = _find_in_layers(layers, entry.name)
                    if merged_roots:
                        roots_by_path[path] = merged_roots

                    kind = _change_kind(entry, lower, upper, path)
                    if kind is None:
                        continue
                    if kind != MODIFIED and parent:
                        changes.setdefault(parent, MODIFIED)
                    changes[path] = kind
    return [FileChange(path, changes[path]) for path in sorted(changes)]


def measure_directories(directories: Mapping[str, Path]) -> dict[str, int]:
    """Return the `disk_usage` of each directory. Blocking: call it in a thread, which costs more to start than most of them."""
    return {key: disk_usage(path) for key, path in directories.items()}


def disk_usage(directory: Path) -> int:
    """Return the total bytes of files under `directory`, counting hard links once. Blocking: call it in a thread."""
    linked: set[tuple[int, int]] = set()
    total = 0
    for _, entries in _walk(directory):
        for entry in entries:
            if not (entry.is_file(follow_symlinks=False) or entry.is_symlink()):
                continue
            try:
                status = entry.stat(follow_symlinks=False)
            except FileNotFoundError:
                continue
            if status.st_nlink > 1:
                if (status.st_dev, status.st_ino) in linked:
                    continue
                linked.add((status.st_dev, status.st_ino))
            total += status.st_size
    return total


def _walk(top: Path) -> Iterator[tuple[str, list[os.DirEntry[str]]]]:
    """Yield each directory's path and entries, parents first. The top's path is "", and the others start with a slash.

    A directory that is deleted or replaced with a symlink during the scan is skipped. Entries are valid until the next step.
    """
    try:
        root = os.open(top, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
    except (FileNotFoundError, NotADirectoryError):
        return
    pending = [""]
    try:
        while pending:
            path = pending.pop()
            try:
                directory = open_without_symlinks(root, f".{path}", os.O_RDONLY | os.O_DIRECTORY)
            except OSError as error:
                if error.errno not in _REPLACED_ERRORS:
                    raise
                continue
            try:
                entries = list(os.scandir(directory))
                pending += [f"{path}/{entry.name}" for entry in entries if entry.is_dir(follow_symlinks=False)]
                yield path, entries
            finally:
                os.close(directory)
    finally:
        os.close(root)


@contextmanager
def _open_layers(roots: Sequence[int], path: str) -> Iterator[_Layers]:
    layers: _Layers = {}
    try:
        for root in roots:
            layers[root] = open_without_symlinks(root, f".{path}", os.O_PATH | os.O_DIRECTORY)
        yield layers
    finally:
        for directory in layers.values():
            os.close(directory)


def _find_in_layers(layers: _Layers, name: str) -> tuple[os.stat_result | None, list[int]]:
    """Look up `name` as overlayfs would. Return its status and, for a directory, the roots of the layers that it merges."""
    visible = None
    roots = []
    for root, directory in layers.items():
        try:
            status = os.lstat(name, dir_fd=directory)
        except FileNotFoundError:
            continue
        if visible is None and not _is_whiteout(status):
            visible = status
        if not stat.S_ISDIR(status.st_mode):
            break
        roots.append(root)
        if _is_opaque(f"/proc/self/fd/{directory}/{name}"):
            break
    return visible, roots


def _change_kind(entry: os.DirEntry[str], lower: os.stat_result | None, upper: Path, path: str) -> int | None:
    """Classify a change. Return None for an entry that has just been deleted, or a directory that was merely copied up."""
    if entry.is_file(follow_symlinks=False):  # known without a system call
        return ADDED if lower is None else MODIFIED

    with suppress(FileNotFoundError):
        status = entry.stat(follow_symlinks=False)
        if _is_whiteout(status):
            return DELETED
        if lower is None:
            return ADDED
        if not (stat.S_ISDIR(status.st_mode) and stat.S_ISDIR(lower.st_mode)):
            return MODIFIED
        if _is_opaque(f"{upper}{path}"):
            return DELETED
        if _directory_metadata(status) != _directory_metadata(lower):
            return MODIFIED
    return None


def _directory_metadata(status: os.stat_result) -> tuple[int, int, int, int]:
    return status.st_mode, status.st_uid, status.st_gid, int(status.st_mtime)


def _is_whiteout(status: os.stat_result) -> bool:
    return stat.S_ISCHR(status.st_mode) and status.st_rdev == 0


def _is_opaque(path: str) -> bool:
    try:
        return os.getxattr(path, OPAQUE_XATTR, follow_symlinks=False) == b"y"
    except OSError:
        return False
