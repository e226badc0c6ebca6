"""Resolves the paths and patterns of COPY, ADD and bind mounts to tree entries. Runs in helper processes.

Names are resolved as if the directory were "/", so neither ".." nor a symbolic link can escape it. The same entries are used for
copying and for the cache key.
"""

from __future__ import annotations

import errno
import os
import re
import stat
from collections.abc import Callable, Iterator, Sequence
from functools import cache
from typing import NamedTuple

from common.errors import InvalidArgument, NotFound
from common.fs.dockerignore import IgnoreMatcher, compile_ignore_patterns
from worker.images.tar.packer import read_file_content, tar_entry_from_stat
from worker.images.tar.tarformat import HARD_LINK, TarEntry
from worker.images.tar.tarread import DataReader
from worker.runtime.syscalls import open_in_root, open_regular_file_in_root

_DIR_FLAGS = os.O_RDONLY | os.O_DIRECTORY


class CopySourcePath(NamedTuple):
    """A path to copy, with links unresolved. If the path is a link, `is_dir` describes the link's target."""

    path: str
    is_dir: bool


def find_copy_sources(
    root: int, pattern: str, *, globstar: bool = False, literal: bool = False
) -> list[CopySourcePath]:
    """Return the paths that match. A glob may match nothing, but a missing literal path raises NotFound.
    With `globstar`, "**" matches any number of directories.
    """
    path = "/".join(_normalize_parts(pattern))
    if literal or not re.search(r"[*?\[\\]", path):
        return [_stat_source(root, path, pattern)]
    matches = dict.fromkeys(_glob(root, "", path.split("/"), globstar=globstar))
    return [_stat_source(root, match, pattern) for match in matches]


def _normalize_parts(path: str) -> list[str]:
    """Split a path into normalized components. ".." stops at the root."""
    parts: list[str] = []
    for part in path.split("/"):
        if part == "..":
            parts = parts[:-1]
        elif part not in ("", "."):
            parts.append(part)
    return parts


def _stat_source(root: int, path: str, pattern: str) -> CopySourcePath:
    try:
        fd = open_in_root(root, path or ".", os.O_PATH)
    except (FileNotFoundError, NotADirectoryError):
        raise NotFound(f"{pattern!r}: not found in the build context or source stage") from None
    try:
        return CopySourcePath(path, stat.S_ISDIR(os.fstat(fd).st_mode))
    finally:
        os.close(fd)


def _glob(root: int, parent: str, parts: Sequence[str], *, globstar: bool) -> Iterator[str]:
    try:
        dir_fd = open_in_root(root, parent or ".", _DIR_FLAGS)
    except (FileNotFoundError, NotADirectoryError):
        return
    any_depth = globstar and parts[0] == "**" and len(parts) > 1
    try:
        with os.scandir(dir_fd) as entries:
            names = sorted(entry.name for entry in entries if not (any_depth and entry.is_symlink()))
    finally:
        os.close(dir_fd)
    if any_depth:
        yield from _glob(root, parent, parts[1:], globstar=globstar)
    for name in filter(_compile_matcher(parts[0]), names):
        path = f"{parent}/{name}" if parent else name
        if len(parts) == 1:
            yield path
        else:
            yield from _glob(root, path, parts if any_depth else parts[1:], globstar=globstar)


@cache
def _compile_matcher(pattern: str) -> Callable[[str], Sequence[int]]:
    return compile_ignore_patterns([pattern])


def open_source_file(root: int, source: CopySourcePath) -> int:
    """Open a source that is not a directory. Raises InvalidArgument for a special file."""
    try:
        return open_regular_file_in_root(root, source.path)
    except OSError as error:
        if error.errno != errno.EINVAL:
            raise
        raise InvalidArgument(f"cannot copy {source.path!r}: not a regular file or directory") from None


class CopySourceTree:
    """Walks `source` and yields tar entries prefixed with `name`. `excluded` matches paths relative to the source."""

    def __init__(self, root: int, source: CopySourcePath, name: str, excluded: IgnoreMatcher | None = None) -> None:
        self._root = root
        self._source = source
        self._name = name.strip("/")
        self._excluded = excluded
        self._hard_links: dict[tuple[int, int], str] = {}

    def entries(self, *, top: bool = True) -> Iterator[tuple[TarEntry, DataReader]]:
        """Yield entries sorted by name, parents first. Without `top`, the source directory's own entry is omitted."""
        if not self._source.is_dir:
            yield from self._walk_file()
            return
        dir_fd = open_in_root(self._root, self._source.path or ".", _DIR_FLAGS)
        try:
            if top:
                yield tar_entry_from_stat(os.fstat(dir_fd), self._name, dir_fd, ""), _no_data
            yield from self._walk_children(dir_fd, "")
        finally:
            os.close(dir_fd)

    def _walk_file(self) -> Iterator[tuple[TarEntry, DataReader]]:
        if self._excluded and self._excluded.excludes(self._source.path.rpartition("/")[2]):
            return
        fd = open_source_file(self._root, self._source)
        try:
            status = os.fstat(fd)
            yield tar_entry_from_stat(status, self._name, fd, ""), _reader(fd, status.st_size)
        finally:
            os.close(fd)

    def _walk_children(self, dir_fd: int, path: str) -> Iterator[tuple[TarEntry, DataReader]]:
        for base in sorted(os.listdir(dir_fd)):
            relative = f"{path}/{base}" if path else base
            if self._excluded and self._is_omitted(dir_fd, base, relative, self._excluded):
                continue
            status = os.stat(base, dir_fd=dir_fd, follow_symlinks=False)
            name = f"{self._name}/{relative}" if self._name else relative
            if stat.S_ISDIR(status.st_mode):
                yield from self._walk_directory(dir_fd, base, name, relative)
            elif not stat.S_ISSOCK(status.st_mode):
                yield from self._walk_leaf(dir_fd, base, name, status)

    def _is_omitted(self, parent: int, base: str, relative: str, excluded: IgnoreMatcher) -> bool:
        """Return whether a path is excluded, and no "!" pattern includes anything below it."""
        if not excluded.excludes(relative):
            return False
        if not excluded.may_include_below(relative) or not stat.S_ISDIR(os.lstat(base, dir_fd=parent).st_mode):
            return True
        dir_fd = os.open(base, _DIR_FLAGS | os.O_NOFOLLOW | os.O_CLOEXEC, dir_fd=parent)
        try:
            return all(self._is_omitted(dir_fd, name, f"{relative}/{name}", excluded) for name in os.listdir(dir_fd))
        finally:
            os.close(dir_fd)

    def _walk_directory(
        self, parent: int, base: str, name: str, relative: str
    ) -> Iterator[tuple[TarEntry, DataReader]]:
        dir_fd = os.open(base, _DIR_FLAGS | os.O_NOFOLLOW | os.O_CLOEXEC, dir_fd=parent)
        try:
            yield tar_entry_from_stat(os.fstat(dir_fd), name, dir_fd, ""), _no_data
            yield from self._walk_children(dir_fd, relative)
        finally:
            os.close(dir_fd)

    def _walk_leaf(
        self, parent: int, base: str, name: str, status: os.stat_result
    ) -> Iterator[tuple[TarEntry, DataReader]]:
        key = (status.st_dev, status.st_ino)
        if status.st_nlink > 1 and key in self._hard_links:
            yield TarEntry(name, HARD_LINK, stat.S_IMODE(status.st_mode), link=self._hard_links[key]), _no_data
            return
        if status.st_nlink > 1:
            self._hard_links[key] = name
        if not stat.S_ISREG(status.st_mode):
            link = os.readlink(base, dir_fd=parent) if stat.S_ISLNK(status.st_mode) else ""
            yield tar_entry_from_stat(status, name, -1, link), _no_data
            return
        fd = os.open(base, os.O_RDONLY | os.O_NOFOLLOW | os.O_CLOEXEC | os.O_NONBLOCK, dir_fd=parent)
        try:
            status = os.fstat(fd)
            yield tar_entry_from_stat(status, name, fd, ""), _reader(fd, status.st_size)
        finally:
            os.close(fd)


def _no_data() -> Iterator[memoryview]:
    return iter(())


def _reader(fd: int, size: int) -> DataReader:
    return lambda: map(memoryview, read_file_content(fd, size))
