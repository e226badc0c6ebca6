"""Resolves a destination in a root file system: whether it exists, which parents are missing, and its owner."""

from __future__ import annotations

import os
import stat
import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

from common.errors import InvalidArgument
from worker.builder.files.job_types import CreateWorkdirJob
from worker.images.containerpath import resolve_symlinks
from worker.images.tar.extractor import TarExtractOptions, TarExtractor
from worker.images.tar.tarformat import DIRECTORY, TarEntry
from worker.images.tar.tarread import DataReader
from worker.runtime.syscalls import open_in_root
from worker.runtime.users import ContainerUser, resolve_user

_DIR_FLAGS = os.O_RDONLY | os.O_DIRECTORY


class CopyTarget:
    """The destination of a COPY under the descriptor `root`, with links resolved."""

    def __init__(self, root: int, path: str, *, is_dir: bool) -> None:
        self._root = root
        self.path = resolve_symlinks(root, path).strip("/")
        self._existing_stat = self._stat(self.path)
        if self._existing_stat is not None and not stat.S_ISDIR(self._existing_stat.st_mode) and is_dir:
            raise InvalidArgument(f"{path!r} exists and is not a directory")
        self.is_directory = is_dir or (self._existing_stat is not None and stat.S_ISDIR(self._existing_stat.st_mode))

    def _stat(self, path: str) -> os.stat_result | None:
        try:
            fd = open_in_root(self._root, path or ".", os.O_PATH)
        except FileNotFoundError:
            return None
        except NotADirectoryError:
            raise InvalidArgument(f"cannot create {'/' + path!r}: a path component is not a directory") from None
        try:
            return os.fstat(fd)
        finally:
            os.close(fd)

    def missing_directories(self, path: str, owner: tuple[int, int]) -> Iterator[tuple[TarEntry, DataReader]]:
        """Yield entries for the missing directories down to `path`."""
        parts = [part for part in path.split("/") if part]
        for depth in range(1, len(parts) + 1):
            prefix = "/".join(parts[:depth])
            if self._stat(prefix) is None:
                yield TarEntry(prefix, DIRECTORY, 0o755, *owner, time.time()), lambda: iter(())


def resolve_owner(root: Path, text: str) -> tuple[int, int] | None:
    """Resolve "user[:group]" with the root file system's passwd and group files. Return None for empty text.

    A bare number is also used as the group. An unknown name resolves to root, as in BuildKit.
    """
    if not text:
        return None
    user, colon, group = text.partition(":")
    identity = _lookup_or_root(root, user)
    if group:
        return identity.uid, _lookup_or_root(root, f"0:{group}").gid
    return identity.uid, identity.uid if user.isdigit() and not colon else identity.gid


def _lookup_or_root(root: Path, text: str) -> ContainerUser:
    try:
        return resolve_user(root, text)
    except InvalidArgument:
        if text.rpartition(":")[2].isdigit():
            raise  # an invalid numeric id
        return resolve_user(root, "0:0")


def create_workdir(job: CreateWorkdirJob) -> bool:
    """Create job["target"] and its parents for WORKDIR, owned by job["owner"]. Return False if it already exists."""
    with ExitStack() as stack:
        root = os.open(job["root"], _DIR_FLAGS | os.O_CLOEXEC)
        stack.callback(os.close, root)
        target = CopyTarget(root, job["target"], is_dir=True)
        owner = resolve_owner(Path(job["root"]), job["owner"]) or (0, 0)
        with TarExtractor(root, TarExtractOptions(whiteouts=False, keep_kind=True)) as extractor:
            extractor.extract_entries(target.missing_directories(target.path, owner))
            extractor.set_directory_mtimes()
            return extractor.entries > 0
