"""Stores the content of one stack's file trees (common/protocol/content_transfer.py). Blocking; runs in helper processes.

    objects/           the files' contents, each stored after its digest is verified (content_objects.py)
    trees/<name>       the entries of a tree's latest version, and in <name>.previous those of the version before
    incoming           the file that is being written

Content that no listed version needs is deleted. The caller has exclusive use of the directory, and content is verified when it is
read, so nothing is locked or synced. An interrupted transfer leaves its complete files for the next attempt.
"""

from __future__ import annotations

import base64
import hashlib
import stat
import time
from collections.abc import Iterable, Iterator, Mapping, Set
from contextlib import suppress
from pathlib import Path
from typing import Any

from common.development import FREE_SPACE_HINT
from common.errors import Conflict, InvalidArgument, NoSpace, TooLarge
from common.fs.file_tree import TREE_FILE_TYPES, FileChanged, TreeEntry, read_scanned_file
from common.protocol.content_transfer import (
    MAX_RECORD_SIZE,
    MAX_TREE_ENTRIES,
    PREFIX_SIZE,
    decode_tree_entry,
    encode_bitmap,
)
from common.protocol.context_transfer import (
    ENTRY_HEADER,
    MAX_LISTING,
    encode_transfer_record,
)
from common.text.sizes import format_binary_size
from worker.builder.files import mirror
from worker.builder.files.content_objects import ContentObjects
from worker.builder.files.job_types import CheckOutTreeJob, FindMissingContentJob, ReceiveTreeJob, UpdateMirrorJob
from worker.images.tar.compression import decompress, read_magic
from worker.images.tar.tarread import TarByteReader

TREE_RETENTION = 30 * 24 * 3600  # seconds after its last upload
_BLOCK_SIZE = 4096  # the least that a file takes on disk


class ContentStore:
    def __init__(self, directory: Path, max_packed_size: int = 0) -> None:
        self._objects_directory = directory / "objects"
        self._trees = directory / "trees"
        self._incoming = directory / "incoming"
        self._objects = ContentObjects(self._objects_directory, self._incoming, max_packed_size)

    def list_digests(self) -> Set[bytes]:
        return self._objects.list_digests()

    def read_tree(self, name: str) -> Iterator[TreeEntry]:
        return _read_entries(self._tree_path(name))

    def read_content(self, entry: TreeEntry) -> Iterator[bytes]:
        """Yield an entry's content. Raises Conflict if it is damaged, so that the client sends it again."""
        try:
            yield from self._objects.read(entry)
        except FileChanged:
            self._objects.remove_damaged(entry.digest)
            raise Conflict(f"the stored content of {entry.name!r} does not match its digest: send it again") from None

    def add_files(self, files: Iterable[tuple[str, bytes, int]]) -> None:
        """Copy files, given as (path, digest, size), into the store. They are deleted unless the next transfer lists them."""
        self._objects_directory.mkdir(mode=0o700, exist_ok=True)
        for path, digest, size in files:
            self._objects.add(digest, size, read_scanned_file(path, size))
        self._objects.flush()

    def receive(self, name: str, source: TarByteReader, max_bytes: int) -> None:
        """Store a decompressed transfer as the tree `name`. Raises InvalidArgument, TooLarge, NoSpace, Conflict and OSError."""
        self._objects_directory.mkdir(mode=0o700, exist_ok=True)
        self._trees.mkdir(mode=0o700, exist_ok=True)
        try:
            sizes = self._receive_entries(source)
            missing = sizes.keys() - self.list_digests()
            check_space(sum(max(sizes[digest], _BLOCK_SIZE) for digest in missing), max_bytes)
            self._commit_entries(name)
            self._remove_unused_content(name, sizes)
            self._receive_contents(source, sizes, missing)
        finally:
            self._incoming.unlink(missing_ok=True)

    def _receive_entries(self, source: TarByteReader) -> dict[bytes, int]:
        """Write the entries to the incoming file, and return the size of each content."""
        sizes = {}
        with open(self._incoming, "wb") as file:
            for count, record in enumerate(_read_records(source), 1):
                if count > MAX_TREE_ENTRIES or source.position > MAX_LISTING:
                    raise _too_many_files_error()
                entry = _parse_entry(record)
                if entry.size:
                    sizes[entry.digest] = entry.size
                file.write(encode_transfer_record(record))
        return sizes

    def _commit_entries(self, name: str) -> None:
        path = self._tree_path(name)
        with suppress(FileNotFoundError):
            path.rename(path.with_suffix(".previous"))
        self._incoming.rename(path)

    def _remove_unused_content(self, name: str, sizes: Mapping[bytes, int]) -> None:
        unused = set(self.list_digests() - sizes.keys())
        for path in set(self._trees.iterdir()) - {self._tree_path(name)}:
            if path.stat().st_mtime < time.time() - TREE_RETENTION:
                path.unlink()
            elif unused:
                with suppress(ValueError):  # a power loss tore the list
                    unused.difference_update(entry.digest for entry in _read_entries(path))
        self._objects.remove(unused)

    def _receive_contents(self, source: TarByteReader, sizes: Mapping[bytes, int], missing: set[bytes]) -> None:
        try:
            self._receive_objects(source, sizes)
        except OSError:
            self._objects.remove(missing)  # this transfer may have filled the disk
            raise
        if absent := sizes.keys() - self.list_digests():
            raise Conflict(f"the content of {len(absent)} files is missing: send the request again with it")

    def _receive_objects(self, source: TarByteReader, sizes: Mapping[bytes, int]) -> None:
        received = set()
        try:
            for digest in _read_records(source):
                if digest not in sizes or digest in received:
                    raise InvalidArgument("invalid transfer: it has content that is repeated, or that no entry uses")
                self._objects.add(digest, sizes[digest], source.read_views(sizes[digest]))
                received.add(digest)
        finally:
            self._objects.flush()

    def _tree_path(self, name: str) -> Path:
        return self._trees / hashlib.sha256(ascii(name).encode()).hexdigest()


def find_missing(job: FindMissingContentJob, chunks: Iterator[bytes]) -> str:
    """Return a base64 bitmap of the digest prefixes that the store lacks."""
    present = {digest[:PREFIX_SIZE] for digest in ContentStore(Path(job["store"])).list_digests()}
    source = TarByteReader(chunks)
    flags: list[bool] = []
    while prefix := source.read(PREFIX_SIZE):
        if len(prefix) < PREFIX_SIZE:
            raise InvalidArgument(f"invalid request body: expected digest prefixes of {PREFIX_SIZE} bytes each")
        if len(flags) == MAX_TREE_ENTRIES:
            raise _too_many_files_error()
        flags.append(prefix not in present)
    return base64.b64encode(encode_bitmap(flags)).decode()


def receive_tree(job: ReceiveTreeJob, chunks: Iterator[bytes]) -> None:
    source = TarByteReader(decompress(read_magic(chunks), chunks))
    store = ContentStore(Path(job["store"]), job["max_packed_size"])
    store.receive(job["tree"], source, job["max_bytes"])


def check_out_tree(job: CheckOutTreeJob) -> dict[str, Any]:
    """Update a mirror from a stored tree, and return the result of `mirror.update`, which also validates the names."""
    store = ContentStore(Path(job["store"]))
    entries = [*store.read_tree(job["tree"])]
    listing = b"".join(map(_encode_mirror_entry, entries))
    update = UpdateMirrorJob(do="mirror", folder=job["folder"], client="shoal", now=time.time_ns())

    def read_files(indexes: set[int]) -> Iterator[tuple[int, bytes]]:
        for index in sorted(indexes):
            for chunk in store.read_content(entries[index]):
                yield index, chunk
            yield index, b""

    return mirror.update_from_listing(update, listing, read_files)


def check_space(needed: int, available: int) -> None:
    if needed > available:
        raise NoSpace(
            f"no space left on the node for {format_binary_size(needed)} of files: {format_binary_size(available)} "
            f"is available above min-free-disk. Free space ({FREE_SPACE_HINT}), or send fewer files"
        )


def _encode_mirror_entry(entry: TreeEntry) -> bytes:
    header = ENTRY_HEADER.pack(entry.mode, entry.size, entry.mtime, 0, entry.digest)
    return encode_transfer_record(header + f"{entry.name}\0{entry.link}".encode(errors="surrogateescape"))


def _read_entries(path: Path) -> Iterator[TreeEntry]:
    with open(path, "rb") as file:
        while length := int.from_bytes(file.read(4), "big"):
            yield decode_tree_entry(file.read(min(length, MAX_RECORD_SIZE)))


def _read_records(source: TarByteReader) -> Iterator[bytes]:
    """Yield the records that precede the next empty one."""
    while length := int.from_bytes(mirror.read_exactly(source, 4), "big"):
        if length > MAX_RECORD_SIZE:
            raise InvalidArgument(f"invalid transfer: a record is longer than {MAX_RECORD_SIZE} bytes")
        yield mirror.read_exactly(source, length)


def _parse_entry(record: bytes) -> TreeEntry:
    try:
        entry = decode_tree_entry(record)
    except ValueError as error:
        raise InvalidArgument(f"invalid transfer: {error}") from None
    if stat.S_IFMT(entry.mode) not in TREE_FILE_TYPES:
        raise InvalidArgument(f"invalid transfer: {entry.name!r} has an unsupported file type")
    if entry.size and (entry.link or not stat.S_ISREG(entry.mode)):
        raise InvalidArgument(f"invalid transfer: {entry.name!r} has content, but is not a regular file")
    return entry


def _too_many_files_error() -> TooLarge:
    return TooLarge("the transfer has too many files: mount a smaller directory, or exclude some with .dockerignore")
