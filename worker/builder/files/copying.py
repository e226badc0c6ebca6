"""Copies files and extracts archives into a root file system for COPY and ADD. Runs in helper processes."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

from common.errors import InvalidArgument
from common.fs.dockerignore import IgnoreMatcher
from worker.builder.files.modes import ModeChange, parse_mode
from worker.builder.files.selection import ResolvedSource, resolve_sources
from worker.builder.files.sources import SourceTree
from worker.builder.files.targets import CopyTarget, resolve_owner
from worker.images.tar.compression import CHUNK_SIZE, decompress, detect_compression
from worker.images.tar.extractor import ExtractOptions, TarExtractor
from worker.images.tar.tarformat import BLOCK_SIZE, DIRECTORY, HARD_LINK, SYMLINK, TarEntry
from worker.images.tar.tarread import TarSource as Stream
from worker.images.tar.tarread import read_entries
from worker.runtime.syscalls import open_in_root

_DIR_FLAGS = os.O_RDONLY | os.O_DIRECTORY


def copy_sources(job: dict[str, Any]) -> None:
    """Copy job["sources"] to job["target"] under job["root"]. Options are "owner", "mode", "exclude", "parents" and "unpack".

    If "owner" is empty, files keep their owner when "owners" is set and otherwise belong to root.
    """
    with ExitStack() as stack:
        sources = resolve_sources(job, stack)
        root = os.open(job["root"], _DIR_FLAGS | os.O_CLOEXEC)
        stack.callback(os.close, root)
        path = job["target"]
        several = len(sources) > 1 or len(job["sources"]) > 1
        if several and not path.endswith("/"):
            raise InvalidArgument(
                "When using COPY with more than one source file, the destination must be a directory and end with a /"
            )
        folder = path.endswith("/") or not all(one.includes_top for one in sources)
        work = _Copier(job, root, CopyTarget(root, path, folder=folder))
        for one in sources:
            work.copy_source(one)


class _Copier:
    def __init__(self, job: dict[str, Any], root: int, target: CopyTarget) -> None:
        self._job = job
        self._root = root
        self._target = target
        self._owner = resolve_owner(Path(job["root"]), job["owner"])
        self._mode: ModeChange | None = parse_mode(job["mode"]) if job["mode"] else None
        self._excluded = IgnoreMatcher(job["exclude"]) if job.get("exclude") else None

    def copy_source(self, one: ResolvedSource) -> None:
        if self._job.get("unpack") is not False and not one.source.folder and self._unpack(one):
            return
        name = self._destination(one)
        with self._applier(self._root, keep_kind=True) as applier:
            applier.extract_entries(self._target.missing_directories(name.rpartition("/")[0], self._owner or (0, 0)))
            if not one.includes_top:
                made = self._target.missing_directories(name, self._owner or (0, 0))
                applier.extract_entries((self._adjust_copied_entry(entry), data) for entry, data in made)
            entries = SourceTree(one.root, one.source, name, self._excluded).entries(top=one.includes_top)
            applier.extract_entries((self._adjust_copied_entry(entry), data) for entry, data in entries)
            applier.finish()

    def _destination(self, one: ResolvedSource) -> str:
        """Return the source's destination path in the root file system."""
        if one.includes_top and (self._target.is_directory or one.kept):
            return f"{self._target.path}/{one.kept or one.named}".strip("/")
        return self._target.path

    def _adjust_copied_entry(self, entry: TarEntry) -> TarEntry:
        if self._owner or not self._job["owners"]:
            uid, gid = self._owner or (0, 0)
            entry = entry._replace(uid=uid, gid=gid)
        if self._mode and entry.type not in (SYMLINK, HARD_LINK):
            entry = entry._replace(mode=self._mode(entry.mode, entry.type == DIRECTORY))
        return entry

    def _applier(self, root: int, *, keep_kind: bool) -> TarExtractor:
        return TarExtractor(root, ExtractOptions(whiteouts=False, keep_kind=keep_kind))

    def _unpack(self, one: ResolvedSource) -> bool:
        """Extract an archive into the target. Return False if the file is not an archive."""
        file = open_in_root(one.root, one.source.path, os.O_RDONLY | os.O_NONBLOCK)
        try:
            if not is_archive(file):
                if self._job.get("unpack"):
                    raise InvalidArgument(f"{one.named!r} is no archive: --unpack cannot extract it")
                return False
            with self._applier(self._root, keep_kind=True) as applier:
                applier.extract_entries(self._target.missing_directories(self._target.path, self._owner or (0, 0)))
                applier.finish()
            folder = open_in_root(self._root, self._target.path or ".", _DIR_FLAGS)
            try:
                with self._applier(folder, keep_kind=False) as applier:
                    applier.extract_entries(
                        (self._adjust_extracted_entry(entry), data)
                        for entry, data in read_entries(Stream(_read_decompressed(file)))
                    )
                    applier.finish()
            finally:
                os.close(folder)
        finally:
            os.close(file)
        return True

    def _adjust_extracted_entry(self, entry: TarEntry) -> TarEntry:
        if self._owner:
            entry = entry._replace(uid=self._owner[0], gid=self._owner[1])
        if self._mode and entry.type not in (SYMLINK, HARD_LINK):
            entry = entry._replace(mode=self._mode(entry.mode, entry.type == DIRECTORY))
        return entry


def _read_decompressed(file: int) -> Iterator[bytes]:
    os.lseek(file, 0, os.SEEK_SET)
    start = os.read(file, CHUNK_SIZE)
    return decompress(start, iter(lambda: os.read(file, CHUNK_SIZE), b""))


def is_archive(file: int) -> bool:
    """Return whether the file is a plain or compressed tar with a valid first header."""
    start = os.read(file, 16)
    if not start or (not detect_compression(start) and os.fstat(file).st_size < BLOCK_SIZE):
        return False
    with suppress(InvalidArgument, StopIteration):
        next(read_entries(Stream(_read_decompressed(file))))
        return True
    return False
