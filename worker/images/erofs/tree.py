"""Builds in memory the file tree that worker/images/tar/extractor.py would extract to disk.

Parent directories are resolved as with openat2(RESOLVE_IN_ROOT): neither symlinks nor ".." can escape the root.
"""

from __future__ import annotations

import errno
import os
import stat
import time
from collections.abc import Iterator

from common.errors import InvalidArgument, TooLarge
from worker.images.overlay_format import OPAQUE_XATTR
from worker.images.tar.extractor import (
    OPAQUE_WHITEOUT,
    RESERVED_PREFIX,
    WHITEOUT_PREFIX,
    TarExtractOptions,
    reject_whiteout_device,
    split_tar_member_name,
    whiteout_target,
)
from worker.images.tar.tarformat import BLOCK_DEVICE, CHAR_DEVICE, DIRECTORY, FIFO, FILE, HARD_LINK, SYMLINK, TarEntry

_FILE_TYPES = {
    FILE: stat.S_IFREG,
    SYMLINK: stat.S_IFLNK,
    CHAR_DEVICE: stat.S_IFCHR,
    BLOCK_DEVICE: stat.S_IFBLK,
    FIFO: stat.S_IFIFO,
}
_MAX_SYMLINKS = 40  # per path lookup, as in the kernel


class Inode:
    """Represents one inode.

    `segments` are the data ranges of a sparse file, and `device` is the device number in the kernel's encoding. `number` and
    `link_count` are set when the metadata is encoded.
    """

    __slots__ = (
        "device",
        "gid",
        "link_count",
        "mode",
        "mtime",
        "number",
        "segments",
        "size",
        "start_block",
        "symlink_target",
        "uid",
        "xattrs",
    )

    def __init__(self, mode: int) -> None:
        self.mode = mode
        self.uid = self.gid = self.size = self.start_block = self.device = self.link_count = 0
        self.mtime = 0.0
        self.number = -1
        self.symlink_target = ""
        self.segments: list[tuple[int, int]] | None = None
        self.xattrs: dict[str, bytes] | None = None

    @property
    def is_whiteout(self) -> bool:
        return stat.S_ISCHR(self.mode) and self.device == 0

    def apply_metadata(self, entry: TarEntry) -> None:
        """Apply an entry's owner, mode, mtime and xattrs, except for overlayfs's own xattrs."""
        self.mode = stat.S_IFMT(self.mode) | entry.mode
        self.uid, self.gid, self.mtime = entry.uid, entry.gid, entry.mtime
        xattrs = {k: v for k, v in entry.xattrs.items() if not k.startswith(("trusted.overlay.", "user.overlay."))}
        if xattrs:
            self.xattrs = {**(self.xattrs or {}), **xattrs}


class DirectoryInode(Inode):
    __slots__ = ("children",)

    def __init__(self) -> None:
        super().__init__(stat.S_IFDIR | 0o755)
        self.mtime = time.time()
        self.children: dict[str, Inode] = {}

    def set_opaque(self) -> None:
        self.xattrs = {**(self.xattrs or {}), OPAQUE_XATTR: b"y"}


class InodeTree:
    """Builds a file tree from tar entries. `size` is the total bytes of all files."""

    def __init__(self, options: TarExtractOptions) -> None:
        self.root = DirectoryInode()
        self.entries = self.size = 0
        self._options = options
        self._node_count = 0
        self._directory_cache: dict[str, DirectoryInode] = {}

    def add(self, entry: TarEntry, block: int) -> None:
        """Add an entry whose data starts at block `block`. Raises InvalidArgument, TooLarge and OSError, like `TarExtractor`."""
        self._count_entry(entry)
        parts = split_tar_member_name(entry.name)
        if not parts:
            if entry.type == DIRECTORY:
                self.root.apply_metadata(entry)
            return
        base = parts.pop()
        parent_path = "/".join(parts)
        parent = self._ensure_directory(parent_path)
        path = f"{parent_path}/{base}" if parent_path else base
        if base.startswith(WHITEOUT_PREFIX):
            _apply_whiteout(parent, base)
        elif entry.type == DIRECTORY:
            self._add_directory(parent.children, base, path, entry)
        else:
            if parent.children.pop(base, None) is not None:
                self._invalidate_cache(path)
            parent.children[base] = (
                self._resolve_hard_link(entry) if entry.type == HARD_LINK else _create_inode(entry, block)
            )

    def _count_entry(self, entry: TarEntry) -> None:
        self.entries += 1
        self.size += entry.size
        self._count_node()
        if 0 <= self._options.max_bytes < self.size:
            raise OSError(errno.ENOSPC, "not enough free space to extract the archive")

    def _count_node(self) -> None:
        """Count a node toward the entry limit. Implicitly created directories count too."""
        self._node_count += 1
        if self._node_count > self._options.max_entries:
            raise TooLarge(f"the archive has more than {self._options.max_entries} entries")

    def _ensure_directory(self, path: str) -> DirectoryInode:
        directory = self._directory_cache.get(path)
        if directory is None:
            directory = self._directory_cache[path] = self._resolve_or_create(path)
        return directory

    def _resolve_or_create(self, path: str) -> DirectoryInode:
        try:
            return self._resolve(path)
        except FileNotFoundError:
            parent, _, base = path.rpartition("/")
            siblings = self._ensure_directory(parent).children
        except NotADirectoryError:
            raise InvalidArgument(f"invalid archive: parent path {path!r} is not a directory") from None
        if base in siblings:
            raise InvalidArgument(f"invalid archive: parent path {path!r} is a dangling symbolic link")
        self._count_node()
        directory = siblings[base] = DirectoryInode()
        return directory

    def _resolve(self, path: str) -> DirectoryInode:
        """Return the directory at `path`. Raises FileNotFoundError, NotADirectoryError and OSError (ELOOP)."""
        stack = [self.root]
        pending = path.split("/")[::-1]
        links = 0
        while pending:
            part = pending.pop()
            if part == ".." and len(stack) > 1:
                stack.pop()
            if part in ("", ".", ".."):
                continue
            node = stack[-1].children.get(part)
            if isinstance(node, DirectoryInode):
                stack.append(node)
            elif node is None:
                raise FileNotFoundError(path)
            elif not node.symlink_target:
                raise NotADirectoryError(path)
            else:
                links += 1
                if links > _MAX_SYMLINKS:
                    raise OSError(errno.ELOOP, os.strerror(errno.ELOOP), path)
                if node.symlink_target.startswith("/"):
                    stack = [self.root]
                pending += node.symlink_target.split("/")[::-1]
        return stack[-1]

    def _invalidate_cache(self, path: str) -> None:
        """Drop cached lookups of `path` and its descendants, which are about to be replaced."""
        prefix = path + "/"
        for cached in [p for p in self._directory_cache if p == path or p.startswith(prefix)]:
            del self._directory_cache[cached]

    def _add_directory(self, siblings: dict[str, Inode], base: str, path: str, entry: TarEntry) -> None:
        existing = siblings.get(base)
        directory = existing if isinstance(existing, DirectoryInode) else DirectoryInode()
        if existing is not directory:
            siblings[base] = directory
            if existing is not None:
                self._invalidate_cache(path)
                if existing.is_whiteout:
                    directory.set_opaque()
        directory.apply_metadata(entry)

    def _resolve_hard_link(self, entry: TarEntry) -> Inode:
        parent, _, base = "/".join(split_tar_member_name(entry.link)).rpartition("/")
        if not base:
            raise InvalidArgument(f"invalid archive: hard link {entry.name!r} has an empty target")
        try:
            target = self._resolve(parent).children[base]
        except (FileNotFoundError, NotADirectoryError, KeyError):
            raise InvalidArgument(
                f"invalid archive: hard link {entry.name!r} points to {entry.link!r}, which does not exist"
            ) from None
        if isinstance(target, DirectoryInode):
            raise InvalidArgument(f"invalid archive: hard link {entry.name!r} points to directory {entry.link!r}")
        return target


def walk_directories(root: DirectoryInode) -> Iterator[tuple[DirectoryInode, DirectoryInode]]:
    """Yield (directory, parent) for every directory, root first."""
    pending = [(root, root)]
    while pending:
        directory, parent = pending.pop()
        yield directory, parent
        pending += ((child, directory) for child in directory.children.values() if isinstance(child, DirectoryInode))


def _apply_whiteout(parent: DirectoryInode, base: str) -> None:
    """Apply a whiteout. It hides entries of lower layers, never those of this layer."""
    if base == OPAQUE_WHITEOUT:
        parent.set_opaque()
        return
    if base.startswith(RESERVED_PREFIX):
        return
    hidden = whiteout_target(base)
    node = parent.children.setdefault(hidden, Inode(stat.S_IFCHR))
    if isinstance(node, DirectoryInode):
        node.set_opaque()


def _create_inode(entry: TarEntry, block: int) -> Inode:
    reject_whiteout_device(entry)
    node = Inode(_FILE_TYPES[entry.type])
    node.apply_metadata(entry)
    if entry.type == SYMLINK:
        if not entry.link:
            raise InvalidArgument(f"invalid archive: symbolic link {entry.name!r} has an empty target")
        node.mode, node.xattrs = stat.S_IFLNK | 0o777, None
        node.symlink_target, node.size = entry.link, len(os.fsencode(entry.link))
    elif entry.type == FILE:
        node.size, node.start_block, node.segments = entry.size, block, entry.segments
    else:
        node.xattrs = None
        node.device = entry.minor & 0xFF | entry.major << 8 | (entry.minor & ~0xFF) << 12
    return node
