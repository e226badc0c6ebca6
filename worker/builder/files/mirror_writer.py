"""Removes, creates and writes a mirror's files when its listing changes. Runs in helper processes.

Paths are used as is, relative to the descriptor `root`, because file_metadata.py has verified that no path traverses a link.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress

from worker.builder.files.file_metadata import FileMetadata

_FILE_FLAGS = os.O_RDWR | os.O_NOFOLLOW | os.O_CLOEXEC
_CREATE_FLAGS = _FILE_FLAGS | os.O_CREAT | os.O_EXCL
_DIR_FLAGS = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC


def update_mirror_tree(root: int, before: Mapping[str, FileMetadata], after: Collection[FileMetadata]) -> None:
    """Remove changed and deleted entries, and create those that need no content. `before` is keyed by path, parents first."""
    unchanged = {item.path for item in after if _can_keep(before.get(item.path), item)}
    for old in reversed([old for path, old in before.items() if path not in unchanged]):
        if not stat.S_ISSOCK(old.mode):
            (os.rmdir if stat.S_ISDIR(old.mode) else os.unlink)(old.path, dir_fd=root)
    for item in after:
        if item.path not in unchanged:
            _create_entry(root, item)
        elif (old := before[item.path]).xattrs != item.xattrs:
            for name, _ in old.xattrs:
                with suppress(OSError):  # system attributes cannot be removed
                    os.removexattr(_proc_path(root, item), name)


def finalize_mirror_tree(root: int, items: Collection[FileMetadata]) -> None:
    """Create hard links, then set directory metadata. Runs last, because each new entry changes its directory's mtime."""
    for item in items:
        if _is_hard_link(item):
            os.link(item.link, item.path, src_dir_fd=root, dst_dir_fd=root, follow_symlinks=False)
    for item in items:
        if stat.S_ISDIR(item.mode):
            _set_metadata_and_close(os.open(item.path, _DIR_FLAGS, dir_fd=root), item)


class MirrorFileWriter:
    """Writes the files in `new`, and compares and updates those in `existing`. Use it as a context manager.
    `content_changed` is set if an existing file differed. `size_mismatches` holds the files whose size differs from the listing.
    """

    def __init__(self, root: int, new: Mapping[int, FileMetadata], existing: Mapping[int, FileMetadata]) -> None:
        self._root = root
        self._new = new
        self._existing = existing
        self._open_files: dict[int, tuple[int, int]] = {}  # descriptor and offset
        self.content_changed = False
        self.size_mismatches: set[int] = set()

    def __enter__(self) -> MirrorFileWriter:
        return self

    def __exit__(self, *_: object) -> None:
        for fd, _position in self._open_files.values():
            os.close(fd)

    def write_chunks(self, chunks: Iterable[tuple[int, bytes]]) -> None:
        """Write (file number, data) chunks. An empty chunk ends its file, and chunks of other files are ignored."""
        for number, data in chunks:
            if (item := self._new.get(number) or self._existing.get(number)) is None:
                continue
            if number not in self._open_files:
                flags = _CREATE_FLAGS if number in self._new else _FILE_FLAGS
                self._open_files[number] = os.open(item.path, flags, 0o600, dir_fd=self._root), 0
            if data:
                self._write(number, data)
            else:
                self._finish_file(number, item)

    def _write(self, number: int, data: bytes) -> None:
        fd, position = self._open_files[number]
        self._open_files[number] = fd, position + len(data)
        if number in self._existing:
            if os.pread(fd, len(data), position) == data:
                return
            self.content_changed = True
        while data:
            written = os.pwrite(fd, data, position)
            data, position = data[written:], position + written

    def _finish_file(self, number: int, item: FileMetadata) -> None:
        fd, size = self._open_files[number]
        if size != item.size:
            self.size_mismatches.add(number)
        if number in self._existing and os.fstat(fd).st_size != size:
            os.ftruncate(fd, size)
            self.content_changed = True
        del self._open_files[number]
        _set_metadata_and_close(fd, item)


def _can_keep(old: FileMetadata | None, item: FileMetadata) -> bool:
    """Return whether the entry can stay. Hard links are always recreated, because their target may have been replaced."""
    if old is not None and stat.S_ISDIR(old.mode):
        return stat.S_ISDIR(item.mode)
    return old == item and not _is_hard_link(item)


def _is_hard_link(item: FileMetadata) -> bool:
    return bool(item.link) and stat.S_ISREG(item.mode)


def _create_entry(root: int, item: FileMetadata) -> None:
    kind = stat.S_IFMT(item.mode)
    if kind == stat.S_IFDIR:
        os.mkdir(item.path, 0o700, dir_fd=root)
    elif kind == stat.S_IFLNK:
        os.symlink(item.link, item.path, dir_fd=root)
        _set_metadata(_proc_path(root, item), item)
    elif kind != stat.S_IFSOCK and not item.has_content and not _is_hard_link(item):
        os.mknod(item.path, kind | 0o600, item.device, dir_fd=root)
        _set_metadata(_proc_path(root, item), item)


def _proc_path(root: int, item: FileMetadata) -> str:
    return f"/proc/self/fd/{root}/{item.path}"


def _set_metadata_and_close(fd: int, item: FileMetadata) -> None:
    try:
        _set_metadata(fd, item)
    finally:
        os.close(fd)


def _set_metadata(file: int | str, item: FileMetadata) -> None:
    """Set owner, extended attributes, mode and mtime. The order ensures that no change resets an earlier one."""
    follow = isinstance(file, int)  # required when passing a descriptor
    os.chown(file, item.uid, item.gid, follow_symlinks=follow)
    for name, value in item.xattrs:
        os.setxattr(file, name, value, follow_symlinks=follow)
    if not stat.S_ISLNK(item.mode):
        os.chmod(file, stat.S_IMODE(item.mode))
    os.utime(file, ns=(item.mtime, item.mtime), follow_symlinks=follow)
