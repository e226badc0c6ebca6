"""Copies files and extracts archives into a root file system for COPY and ADD. Runs in helper processes."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from pathlib import Path

from common.errors import InvalidArgument
from common.fs.dockerignore import IgnoreMatcher
from worker.builder.files.job_types import CopySourcesJob
from worker.builder.files.modes import ModeChange, parse_chmod_mode
from worker.builder.files.selection import ResolvedCopySource, resolve_copy_sources
from worker.builder.files.sources import CopySourceTree, open_source_file
from worker.builder.files.targets import CopyTarget, resolve_owner
from worker.images.tar.compression import CHUNK_SIZE, decompress, detect_compression
from worker.images.tar.extractor import TarExtractOptions, TarExtractor, split_tar_member_name
from worker.images.tar.tarformat import BLOCK_SIZE, DIRECTORY, HARD_LINK, SYMLINK, TarEntry
from worker.images.tar.tarread import TarByteReader as Stream
from worker.images.tar.tarread import read_tar_entries
from worker.runtime.syscalls import open_in_root

_DIR_FLAGS = os.O_RDONLY | os.O_DIRECTORY


def copy_sources(job: CopySourcesJob) -> None:
    """Copy job["sources"] to job["target"] under job["root"]. Options are "owner", "mode", "exclude", "parents" and "unpack".

    If job["owner"] is empty, copied files belong to root, unless job["owners"] is set to preserve their original owners.
    """
    with ExitStack() as stack:
        sources = resolve_copy_sources(job, stack)
        root = os.open(job["root"], _DIR_FLAGS | os.O_CLOEXEC)
        stack.callback(os.close, root)
        path = job["target"]
        is_dir = path.endswith("/") or not all(item.copies_source_itself for item in sources)
        copier = _Copier(job, root, CopyTarget(root, path, is_dir=is_dir))
        for item in sources:
            copier.copy_source(item)


class _Copier:
    def __init__(self, job: CopySourcesJob, root: int, target: CopyTarget) -> None:
        self._job = job
        self._root = root
        self._target = target
        self._owner = resolve_owner(Path(job["root"]), job["owner"])
        self._mode: ModeChange | None = parse_chmod_mode(job["mode"]) if job["mode"] else None
        self._excluded = IgnoreMatcher(job["exclude"]) if job.get("exclude") else None

    def copy_source(self, item: ResolvedCopySource) -> None:
        unpack = self._job.get("unpack")
        if unpack is None:
            unpack = not item.is_download
        if unpack and not item.source.is_dir and self._unpack(item):
            self._target.is_directory = True
            return
        name = self._destination(item)
        with self._extractor(self._root, keep_kind=True) as extractor:
            extractor.extract_entries(self._target.missing_directories(name.rpartition("/")[0], self._owner or (0, 0)))
            if not item.copies_source_itself:
                missing = self._target.missing_directories(name, self._owner or (0, 0))
                extractor.extract_entries((self._adjust_copied_entry(entry), data) for entry, data in missing)
            entries = CopySourceTree(item.root, item.source, name, self._excluded).entries(
                top=item.copies_source_itself
            )
            extractor.extract_entries((self._adjust_copied_entry(entry), data) for entry, data in entries)
            extractor.set_directory_mtimes()

    def _destination(self, item: ResolvedCopySource) -> str:
        if item.copies_source_itself and (self._target.is_directory or item.preserved_path):
            return f"{self._target.path}/{item.preserved_path or item.basename}".strip("/")
        return self._target.path

    def _adjust_copied_entry(self, entry: TarEntry) -> TarEntry:
        if self._owner or not self._job["owners"]:
            uid, gid = self._owner or (0, 0)
            entry = entry._replace(uid=uid, gid=gid)
        if self._mode and entry.type not in (SYMLINK, HARD_LINK):
            entry = entry._replace(mode=self._mode(entry.mode, entry.type == DIRECTORY))
        return entry

    def _extractor(self, root: int, *, keep_kind: bool) -> TarExtractor:
        return TarExtractor(root, TarExtractOptions(whiteouts=False, keep_kind=keep_kind))

    def _unpack(self, item: ResolvedCopySource) -> bool:
        """Extract an archive into the target. Return False if the file is not an archive."""
        fd = open_source_file(item.root, item.source)
        try:
            if not is_archive(fd):
                return False
            with self._extractor(self._root, keep_kind=True) as extractor:
                extractor.extract_entries(self._target.missing_directories(self._target.path, self._owner or (0, 0)))
                extractor.set_directory_mtimes()
            dir_fd = open_in_root(self._root, self._target.path or ".", _DIR_FLAGS)
            try:
                with self._extractor(dir_fd, keep_kind=False) as extractor:
                    extractor.extract_entries(
                        (self._adjust_extracted_entry(entry), data)
                        for entry, data in read_tar_entries(Stream(_read_decompressed(fd)))
                        if split_tar_member_name(entry.name)  # "./" must not change the destination
                    )
                    extractor.set_directory_mtimes()
            finally:
                os.close(dir_fd)
        finally:
            os.close(fd)
        return True

    def _adjust_extracted_entry(self, entry: TarEntry) -> TarEntry:
        if self._owner:
            entry = entry._replace(uid=self._owner[0], gid=self._owner[1])
        return entry


def _read_decompressed(fd: int) -> Iterator[bytes]:
    os.lseek(fd, 0, os.SEEK_SET)
    head = os.read(fd, CHUNK_SIZE)
    return decompress(head, iter(lambda: os.read(fd, CHUNK_SIZE), b""))


def is_archive(fd: int) -> bool:
    """Return whether the file is a plain or compressed tar with a valid first header."""
    head = os.read(fd, 16)
    if not head or (not detect_compression(head) and os.fstat(fd).st_size < BLOCK_SIZE):
        return False
    with suppress(InvalidArgument, StopIteration):
        next(read_tar_entries(Stream(_read_decompressed(fd))))
        return True
    return False
