"""Implements stat, get and put for `docker cp`, resolving paths as the container would.

Runs in child processes. `root` is always a file descriptor for the container's root directory.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Iterable, Iterator
from contextlib import suppress
from datetime import UTC, datetime
from typing import Any

from common.errors import InvalidArgument, NotFound
from worker.images.tar.extractor import TarExtractOptions, TarExtractor
from worker.images.tar.packer import TarChunk, TarPacker, assemble_tar_stream
from worker.images.tar.tarread import TarByteReader
from worker.runtime.syscalls import open_in_root

_MAX_LINKS = 255
_GO_TYPE_BITS = (
    (stat.S_ISDIR, 1 << 31),
    (stat.S_ISLNK, 1 << 27),
    (stat.S_ISBLK, 1 << 26),
    (stat.S_ISCHR, 1 << 26 | 1 << 21),
    (stat.S_ISFIFO, 1 << 25),
    (stat.S_ISSOCK, 1 << 24),
)
_GO_SPECIAL_BITS = ((stat.S_ISUID, 1 << 23), (stat.S_ISGID, 1 << 22), (stat.S_ISVTX, 1 << 20))


def stat_path(root: int, path: str) -> dict[str, Any]:
    """Return Docker's ContainerPathStat. A final symlink is not followed; its resolved target is reported."""
    parent, base = _open_parent(root, path)
    try:
        status = os.stat(base, dir_fd=parent, follow_symlinks=False)
    except FileNotFoundError:
        raise _not_found_error(path) from None
    finally:
        os.close(parent)
    time = datetime.fromtimestamp(status.st_mtime, UTC).isoformat().replace("+00:00", "Z")
    return {
        "name": _archive_basename(path),
        "size": status.st_size,
        "mode": to_go_file_mode(status.st_mode),
        "mtime": time,
        "linkTarget": resolve_symlinks(root, path) if stat.S_ISLNK(status.st_mode) else "",
    }


def get_archive(root: int, path: str, *, sparse: bool = False) -> Iterator[bytes]:
    """Stream `path` as a tar archive rooted at the path's last component. `sparse` omits holes in files."""
    parent, base = _open_parent(root, path)
    try:
        yield from assemble_tar_stream(_pack_entries(root, parent, base, path, sparse=sparse))
    finally:
        os.close(parent)


def put_archive(root: int, path: str, source: TarByteReader, options: TarExtractOptions) -> None:
    """Extract an uncompressed tar into the directory `path`. Raises NotFound, or InvalidArgument if it is not a directory."""
    try:
        directory = open_in_root(root, path, os.O_RDONLY | os.O_DIRECTORY)
    except FileNotFoundError:
        raise _not_found_error(path) from None
    except NotADirectoryError:
        raise InvalidArgument("extraction point is not a directory") from None
    try:
        with TarExtractor(directory, options) as extractor:
            extractor.extract(source)
    finally:
        os.close(directory)


def remove_paths(root: int, paths: Iterable[str]) -> None:
    """Remove files, links and directory trees, ignoring paths that do not exist."""
    from shutil import rmtree

    for path in paths:
        try:
            parent, base = _open_parent(root, path)
        except (NotFound, InvalidArgument):  # the parent is missing or is a file
            continue
        try:
            if base == ".":
                raise InvalidArgument(f"cannot remove {path!r}: the path must end in a file or directory name")
            with suppress(FileNotFoundError):
                is_dir = stat.S_ISDIR(os.stat(base, dir_fd=parent, follow_symlinks=False).st_mode)
                (rmtree if is_dir else os.unlink)(base, dir_fd=parent)
        finally:
            os.close(parent)


def resolve_symlinks(root: int, path: str) -> str:
    """Resolve symlinks in `path` to an absolute path in the container. Missing components are kept unchanged."""
    pending = [part for part in reversed(path.split("/")) if part not in ("", ".")]
    resolved: list[str] = []
    links = 0
    while pending:
        part = pending.pop()
        if part == "..":
            resolved = resolved[:-1]
            continue
        target = _read_link(root, "/".join([*resolved, part]))
        if target is None:
            resolved.append(part)
            continue
        links += 1
        if links > _MAX_LINKS:
            raise InvalidArgument(f"too many symbolic links in {path!r}")
        if target.startswith("/"):
            resolved = []
        pending.extend(piece for piece in reversed(target.split("/")) if piece not in ("", "."))
    return "/" + "/".join(resolved)


def to_go_file_mode(mode: int) -> int:
    """Convert a mode to Go's FileMode, which Docker clients expect."""
    value = stat.S_IMODE(mode) & 0o777
    for test, bits in _GO_TYPE_BITS:
        value |= bits if test(mode) else 0
    for bit, bits in _GO_SPECIAL_BITS:
        value |= bits if mode & bit else 0
    return value


def _pack_entries(root: int, parent: int, base: str, path: str, *, sparse: bool) -> Iterator[TarChunk]:
    """Pack `path`. For "/" and "x/.", pack the tree at `parent`; otherwise pack the entry `base` under its own name."""
    if base != ".":
        yield from TarPacker(sparse=sparse).pack_path(parent, base, _archive_basename(path))
        return
    name = _archive_basename(path)
    closed = [f"{name.rstrip('/')}/{mount}" for mount in _kernel_mounts(parent)] if _is_same_file(root, parent) else ()
    yield from TarPacker(skip_contents_of=closed, sparse=sparse).pack_tree(parent, name)


def _kernel_mounts(root: int) -> Iterator[str]:
    """Yield the kernel file systems mounted in a running container. Their files cannot be copied, and some are endless."""
    for name in ("dev", "proc", "sys"):
        with suppress(FileNotFoundError):
            if os.stat(name, dir_fd=root, follow_symlinks=False).st_dev != os.fstat(root).st_dev:
                yield name


def _is_same_file(first: int, second: int) -> bool:
    return os.path.samestat(os.fstat(first), os.fstat(second))


def _open_parent(root: int, path: str) -> tuple[int, str]:
    """Return a descriptor for the parent directory and the last component, which is "." if the path ends in "/" or "/."."""
    head, _, base = ("/" + path).rpartition("/")
    if base in ("", ".", ".."):
        head, base = "/" + path, "."
    try:
        return open_in_root(root, head or "/", os.O_RDONLY | os.O_DIRECTORY), base
    except FileNotFoundError:
        raise _not_found_error(path) from None
    except NotADirectoryError:
        raise InvalidArgument(f"{path}: not a directory") from None


def _archive_basename(path: str) -> str:
    """Return the top-level name that Docker clients expect: "." for "x/." and "/" for the root."""
    if path.rstrip("/").rpartition("/")[2] == ".":
        return "."
    return os.path.basename(os.path.normpath("/" + path)) or "/"


def _read_link(root: int, path: str) -> str | None:
    head, _, base = path.rpartition("/")
    try:
        parent = open_in_root(root, head or ".", os.O_PATH | os.O_DIRECTORY)
    except OSError:
        return None
    try:
        return os.readlink(base, dir_fd=parent)
    except OSError:
        return None
    finally:
        os.close(parent)


def _not_found_error(path: str) -> NotFound:
    return NotFound(f"Could not find the file {path}")
