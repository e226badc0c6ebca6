"""Extracts a tar archive (an image layer or a `docker cp` upload) under a root directory. Runs in child processes.

Nothing can escape the root: each parent directory is opened with RESOLVE_IN_ROOT, the last component is never followed if it is a
symlink, and names containing ".." are rejected. For layers, whiteouts are converted to the overlayfs format.
"""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import Iterable
from typing import NamedTuple

from common.errors import InvalidArgument, TooLarge
from common.host.user_namespace import is_in_user_namespace
from worker.images.overlay_format import OPAQUE_XATTR
from worker.images.tar.sparse import is_all_zeroes
from worker.images.tar.tarformat import BLOCK_DEVICE, CHAR_DEVICE, DIRECTORY, FIFO, FILE, HARD_LINK, SYMLINK, TarEntry
from worker.images.tar.tarread import DataReader, TarByteReader, read_tar_entries
from worker.runtime.syscalls import open_in_root

WHITEOUT_PREFIX = ".wh."
OPAQUE_WHITEOUT = ".wh..wh..opq"
RESERVED_PREFIX = ".wh..wh."  # reserved by aufs
_MAX_OPEN_DIRECTORIES = 256
_MAX_DEPTH = 400
_DIRECTORY_FLAGS = os.O_RDONLY | os.O_DIRECTORY
_CREATE_FLAGS = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW | os.O_CLOEXEC
_SPECIAL_FILE_TYPES = {CHAR_DEVICE: stat.S_IFCHR, BLOCK_DEVICE: stat.S_IFBLK, FIFO: stat.S_IFIFO}


class TarExtractOptions(NamedTuple):
    """Controls extraction.

    `whiteouts` enables whiteout handling, for layers. With `apply_whiteouts`, whiteouts delete existing files instead of being
    converted. `owner` overrides the owner of every entry and of implicitly created directories. A `max_bytes` of -1 means no limit.
    """

    whiteouts: bool = True
    apply_whiteouts: bool = False
    owner: tuple[int, int] | None = None
    keep_kind: bool = False  # refuse to replace a file with a directory or vice versa
    keep_links: bool = False  # keep a symlink to a directory if the entry is a directory
    max_bytes: int = -1
    max_entries: int = 2_000_000


class TarExtractor:
    """Extracts entries under the directory descriptor `root`, which the caller still owns. Use as a context manager."""

    def __init__(self, root: int, options: TarExtractOptions) -> None:
        self._root = root
        self._options = options
        self._directory_fds: dict[str, int] = {}
        self._directory_mtimes: dict[str, float] = {}
        self.entries = 0
        self.size = 0  # bytes of file data written

    def __enter__(self) -> TarExtractor:
        return self

    def __exit__(self, *_: object) -> None:
        for descriptor in self._directory_fds.values():
            os.close(descriptor)
        self._directory_fds.clear()

    def extract(self, source: TarByteReader) -> None:
        """Extract a whole archive. Raises InvalidArgument, TooLarge and OSError; the caller removes any partial output."""
        self.extract_entries(read_tar_entries(source))
        self.set_directory_mtimes()

    def extract_entries(self, entries: Iterable[tuple[TarEntry, DataReader]]) -> None:
        """Extract already parsed entries. Call set_directory_mtimes() afterward."""
        for entry, data in entries:
            self._count_entry(entry)
            self._extract_entry(entry, data)

    def set_directory_mtimes(self) -> None:
        """Set directory mtimes. This comes last because writing to a directory changes its mtime."""
        for path, mtime in reversed(self._directory_mtimes.items()):
            os.utime(self._ensure_directory(path), (mtime, mtime))
        self._directory_mtimes.clear()

    def _count_entry(self, entry: TarEntry) -> None:
        self.entries += 1
        self.size += entry.size
        if self.entries > self._options.max_entries:
            raise TooLarge(f"the archive has more than {self._options.max_entries} entries")
        if 0 <= self._options.max_bytes < self.size:
            raise OSError(errno.ENOSPC, "not enough free space to extract the archive")

    def _extract_entry(self, entry: TarEntry, data: DataReader) -> None:
        parts = split_tar_member_name(entry.name)
        if not parts:
            if entry.type == DIRECTORY:
                self._set_directory_metadata("", entry)
            return
        base = parts.pop()
        parent_path = "/".join(parts)
        parent = self._ensure_directory(parent_path)
        if self._options.whiteouts and base.startswith(WHITEOUT_PREFIX):
            (self._delete_whiteout_targets if self._options.apply_whiteouts else self._create_whiteout)(
                parent, parent_path, base
            )
            return
        path = f"{parent_path}/{base}" if parent_path else base
        if entry.type == DIRECTORY:
            self._create_directory(parent, base, path, entry)
            return
        if entry.type == FILE:
            self._write_and_close(self._create_file(parent, base, path), entry, data)
            return
        self._remove_existing(parent, base, path, for_directory=False)
        if entry.type == HARD_LINK:
            self._create_hard_link(parent, base, entry)
        else:
            self._create_special_file(parent, base, entry)

    def _ensure_directory(self, path: str) -> int:
        """Return a cached descriptor for the directory `path`, creating it if necessary. Symlinks are resolved inside the root."""
        cached = self._directory_fds.pop(path, None)
        if cached is not None:
            self._directory_fds[path] = cached  # evict it last: callers hold it while opening another
            return cached
        try:
            descriptor = open_in_root(self._root, path or ".", _DIRECTORY_FLAGS)
        except FileNotFoundError:
            parent, _, base = path.rpartition("/")
            self._create_implicit_directory(self._ensure_directory(parent), base, path)
            descriptor = open_in_root(self._root, path, _DIRECTORY_FLAGS)
        except NotADirectoryError:
            raise InvalidArgument(f"invalid archive: parent path {path!r} is not a directory") from None
        if len(self._directory_fds) >= _MAX_OPEN_DIRECTORIES:
            os.close(self._directory_fds.pop(next(iter(self._directory_fds))))
        self._directory_fds[path] = descriptor
        return descriptor

    def _create_implicit_directory(self, parent: int, base: str, path: str) -> None:
        try:
            os.mkdir(base, 0o755, dir_fd=parent)
            if self._options.owner:
                os.chown(base, *self._options.owner, dir_fd=parent, follow_symlinks=False)
        except FileExistsError:
            raise InvalidArgument(f"invalid archive: parent path {path!r} is a dangling symbolic link") from None

    def _invalidate_cache(self, path: str) -> None:
        """Drop the cached descriptors and mtimes of `path` and its descendants, which are about to be replaced."""
        prefix = path + "/"
        for cached in [p for p in self._directory_fds if p == path or p.startswith(prefix)]:
            os.close(self._directory_fds.pop(cached))
        for cached in [p for p in self._directory_mtimes if p == path or p.startswith(prefix)]:
            del self._directory_mtimes[cached]

    def _remove_existing(self, parent: int, base: str, path: str, *, for_directory: bool) -> bool:
        """Remove an existing entry named `base`. Return True if it is a directory that can be reused instead."""
        try:
            status = os.stat(base, dir_fd=parent, follow_symlinks=False)
        except FileNotFoundError:
            return False
        is_dir = stat.S_ISDIR(status.st_mode)
        if is_dir and for_directory:
            return True
        if self._options.keep_kind and is_dir != for_directory:
            kinds = ("non-directory", "directory")
            message = f'cannot overwrite {kinds[is_dir]} "/{path}" with {kinds[for_directory]} "/{path}"'
            raise InvalidArgument(message)
        if is_dir:
            self._invalidate_cache(path)
            from shutil import rmtree  # rarely needed; importing it costs as much as extracting 50 files

            rmtree(base, dir_fd=parent)
        else:
            if stat.S_ISLNK(status.st_mode):
                self._invalidate_cache(path)  # cached directories may have been resolved through it
            os.unlink(base, dir_fd=parent)
        return False

    def _create_whiteout(self, parent: int, parent_path: str, base: str) -> None:
        """Create an overlayfs whiteout. It hides entries of lower layers, never those of this layer."""
        if base == OPAQUE_WHITEOUT:
            os.setxattr(parent, OPAQUE_XATTR, b"y")
            return
        if base.startswith(RESERVED_PREFIX):
            return
        hidden = whiteout_target(base)
        try:
            os.mknod(hidden, stat.S_IFCHR, os.makedev(0, 0), dir_fd=parent)
        except FileExistsError:
            path = f"{parent_path}/{hidden}" if parent_path else hidden
            if stat.S_ISDIR(os.stat(hidden, dir_fd=parent, follow_symlinks=False).st_mode):
                os.setxattr(self._ensure_directory(path), OPAQUE_XATTR, b"y")

    def _delete_whiteout_targets(self, parent: int, parent_path: str, base: str) -> None:
        """Delete the targets of a whiteout. Used if the lower layers were extracted into the same directory."""
        for name in os.listdir(parent) if base == OPAQUE_WHITEOUT else [whiteout_target(base)]:
            self._remove_existing(parent, name, f"{parent_path}/{name}" if parent_path else name, for_directory=False)

    def _create_directory(self, parent: int, base: str, path: str, entry: TarEntry) -> None:
        if self._options.keep_links and self._is_symlink_to_directory(parent, base, path):
            return
        hides = self._options.whiteouts and _is_whiteout(parent, base)
        if not self._remove_existing(parent, base, path, for_directory=True):
            os.mkdir(base, 0o700, dir_fd=parent)
        self._set_directory_metadata(path, entry)
        if hides:
            os.setxattr(self._ensure_directory(path), OPAQUE_XATTR, b"y")

    def _is_symlink_to_directory(self, parent: int, base: str, path: str) -> bool:
        try:
            os.readlink(base, dir_fd=parent)
            os.close(open_in_root(self._root, path, _DIRECTORY_FLAGS))
        except OSError:
            return False
        return True

    def _set_directory_metadata(self, path: str, entry: TarEntry) -> None:
        directory = self._ensure_directory(path)
        self._set_metadata(directory, entry)
        self._directory_mtimes.pop(path, None)
        self._directory_mtimes[path] = entry.mtime

    def _create_file(self, parent: int, base: str, path: str) -> int:
        try:
            return os.open(base, _CREATE_FLAGS, 0o600, dir_fd=parent)
        except FileExistsError:
            self._remove_existing(parent, base, path, for_directory=False)
        return os.open(base, _CREATE_FLAGS, 0o600, dir_fd=parent)

    def _write_and_close(self, file: int, entry: TarEntry, data: DataReader) -> None:
        try:
            if entry.segments is not None:
                os.ftruncate(file, entry.size)  # fail early if the file system cannot hold this size
            position, hole = 0, False
            for view in data():
                position += len(view)
                hole = is_all_zeroes(view)
                while view and not hole:
                    view = view[os.pwrite(file, view, position - len(view)) :]
            if hole:
                os.ftruncate(file, entry.size)
            self._set_metadata(file, entry)
            os.utime(file, (entry.mtime, entry.mtime))
        finally:
            os.close(file)

    def _set_metadata(self, file: int, entry: TarEntry) -> None:
        """Set owner, xattrs and mode. The owner comes first because chown clears set-id bits and capabilities."""
        self._set_owner(file, entry)
        for name, value in entry.xattrs.items():
            _set_xattr(file, name, value)
        os.fchmod(file, entry.mode)

    def _set_owner(self, file: int | str, entry: TarEntry) -> None:
        uid, gid = self._options.owner or (entry.uid, entry.gid)
        try:
            os.chown(file, uid, gid)
        except OSError as error:
            if error.errno != errno.EINVAL or not is_in_user_namespace():
                raise
            raise InvalidArgument(
                f"{entry.name!r} belongs to {uid}:{gid}, which the daemon's user namespace does not map: map more IDs"
            ) from None

    def _create_hard_link(self, parent: int, base: str, entry: TarEntry) -> None:
        parts = split_tar_member_name(entry.link)
        if not parts:
            raise InvalidArgument(f"invalid archive: hard link {entry.name!r} has an empty target")
        target = parts.pop()
        try:
            directory = open_in_root(self._root, "/".join(parts) or ".", _DIRECTORY_FLAGS)
            try:
                os.link(target, base, src_dir_fd=directory, dst_dir_fd=parent, follow_symlinks=False)
            finally:
                os.close(directory)
        except (FileNotFoundError, NotADirectoryError):
            raise InvalidArgument(
                f"invalid archive: hard link {entry.name!r} points to {entry.link!r}, which does not exist"
            ) from None

    def _create_special_file(self, parent: int, base: str, entry: TarEntry) -> None:
        if entry.type == SYMLINK:
            os.symlink(entry.link, base, dir_fd=parent)
        else:
            reject_whiteout_device(entry)
            if entry.type != FIFO and is_in_user_namespace():  # it cannot create devices; Docker skips them too
                return
            os.mknod(base, _SPECIAL_FILE_TYPES[entry.type] | 0o600, os.makedev(entry.major, entry.minor), dir_fd=parent)
        node = os.open(base, os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC, dir_fd=parent)
        try:
            self._set_special_file_metadata(node, entry)
        finally:
            os.close(node)

    def _set_special_file_metadata(self, node: int, entry: TarEntry) -> None:
        """Set metadata through a descriptor, because a running container could replace the file, even with a hard link."""
        status = os.fstat(node)
        if stat.S_IFMT(status.st_mode) != _SPECIAL_FILE_TYPES.get(entry.type, stat.S_IFLNK) or status.st_nlink != 1:
            raise InvalidArgument(f"{entry.name!r} was replaced while it was being written: try again")
        path = f"/proc/self/fd/{node}"
        self._set_owner(path, entry)
        if entry.type != SYMLINK:
            os.chmod(path, entry.mode)
        os.utime(path, (entry.mtime, entry.mtime))


def reject_whiteout_device(entry: TarEntry) -> None:
    """Reject a 0/0 character device, which overlayfs reserves for whiteouts."""
    if entry.type == CHAR_DEVICE and (entry.major, entry.minor) == (0, 0):
        raise InvalidArgument(
            f"invalid archive: {entry.name!r} is a 0/0 character device, which overlayfs reserves for whiteouts"
        )


def whiteout_target(base: str) -> str:
    """Return the name that the whiteout `base` hides."""
    hidden = base[len(WHITEOUT_PREFIX) :]
    if hidden in ("", ".", ".."):
        raise InvalidArgument(f"invalid archive: malformed whiteout {base!r}")
    return hidden


def split_tar_member_name(name: str) -> list[str]:
    parts = [part for part in name.split("/") if part not in ("", ".")]
    if ".." in parts:
        raise InvalidArgument(f"invalid archive: path {name!r} contains '..', which could escape the extraction root")
    if len(parts) > _MAX_DEPTH:
        raise InvalidArgument(
            f"invalid archive: directories are nested more than {_MAX_DEPTH} levels deep: {name[:60]!r}…"
        )
    if len(name) > 63 and any(len(part) > 63 and len(os.fsencode(part)) > 255 for part in parts):
        raise InvalidArgument(f"invalid archive: file name exceeds 255 bytes: {name[:60]!r}…")
    return parts


def _is_whiteout(parent: int, base: str) -> bool:
    try:
        status = os.stat(base, dir_fd=parent, follow_symlinks=False)
    except FileNotFoundError:
        return False
    return stat.S_ISCHR(status.st_mode) and status.st_rdev == 0


def _set_xattr(file: int, name: str, value: bytes) -> None:
    """Set an xattr, skipping overlayfs's own attributes and those that the file system does not support."""
    if name.startswith(("trusted.overlay.", "user.overlay.")):
        return
    try:
        os.setxattr(file, name, value)
    except OSError as error:
        if error.errno not in (errno.EOPNOTSUPP, errno.EPERM):
            raise
