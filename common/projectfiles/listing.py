"""Lists the files under a project path. A listing depends only on names, modes and content, so all checkouts agree on it."""

from __future__ import annotations

import hashlib
import os
import stat
import sys
from collections.abc import Callable, Collection, Iterator, KeysView, Mapping
from typing import NamedTuple

from common.fs.local_files import archive_permissions, open_scanned_file, stat_children, to_posix_path
from common.fs.scan_cache import ScanCache
from common.project_paths import CONTENT_NAME

DIRECTORY = "directory"
TEXT = "text"
BINARY = "binary"
SYMLINK = "symlink"
_DATABASE = "database"  # never in a listing
CHUNK_SIZE = 1 << 18
SKIPPED_DIRECTORIES = (".git", "__pycache__")
_SKIPPED_NAMES = (*SKIPPED_DIRECTORIES, ".DS_Store")  # the Finder rewrites it when a directory is viewed
_READ_FLAGS = os.O_RDONLY | getattr(os, "O_BINARY", 0)
_DIGEST_LENGTH = 32  # hexadecimal digits
_DIGEST_BATCH_SIZE = 256  # entries; larger batches spend their time on page faults
_PLACEHOLDER_NAMES = (".gitkeep", ".keep", ".gitignore", ".DS_Store")
# A directory with one of these entries belongs to a database server.
_DATABASE_MARKERS = frozenset(
    {
        *("PG_VERSION", "ibdata1", "aria_log_control", "mysql.ibd", "WiredTiger", "mastlog.ldf", "influxd.bolt"),
        *("node.lock", "chunks_head", ".minio.sys", "meta.properties"),
        *(".erlang.cookie", "mnesia", "preprocessed_configs", "_dbs.couch", "data.ms", "raft_state.json"),
    }
)
# Redis writes these to its working directory, which on a developer's machine is often the source tree.
_REDIS_NAMES = ("dump.rdb", "appendonlydir", "appendonly.aof")
_REDIS_DIRECTORY_SUFFIXES = (*_REDIS_NAMES, *_PLACEHOLDER_NAMES, ".rdb", ".aof", ".conf", ".acl", ".log", ".pid")
_SQLITE_HEADER = b"SQLite format 3\0"
SQLITE_JOURNAL_SUFFIXES = ("-wal", "-shm", "-journal")


class FileEntry(NamedTuple):
    """Describes one file. `content` is the digest of a regular file, or the target of a symlink."""

    kind: str
    mode: int
    size: int = 0
    content: str = ""


_FileFields = tuple[str, int, int, str]  # a FileEntry as the cache stores it
# By name in the volume or image: CONTENT_NAME for the path itself, and CONTENT_NAME/… for everything in it.
Listing = Mapping[str, FileEntry]
EMPTY_DIRECTORY = FileEntry(DIRECTORY, 0o755)
EMPTY_FILE = FileEntry(TEXT, 0o644, 0, hashlib.sha256().hexdigest()[:_DIGEST_LENGTH])


class ScanLimits(NamedTuple):
    files: int
    size: int


class LimitExceeded(Exception):
    """The path has more files or bytes than the scan allows."""


class ScannedPath(NamedTuple):
    """Holds the result of a scan. `databases` names the databases and unreadable directories that are not in `listing`."""

    listing: dict[str, FileEntry]
    databases: list[str]


def scan_path(
    source: str,
    *,
    excluded: Collection[str] = (),
    skip_databases: bool = False,
    limits: ScanLimits | None = None,
    cache_directory: str = "",
) -> ScannedPath:
    """List the file or directory `source`, which may be a symlink. Blocking. Raises OSError and LimitExceeded.

    `excluded` holds relative paths that other mounts cover. They are omitted, as are sockets, FIFOs and devices. With a
    `cache_directory`, only files that have changed since the last scan are read.
    """
    names: dict[str, set[str]] = {}  # by directory
    for relative in excluded:
        parent, _, name = f"{CONTENT_NAME}/{relative}".rpartition("/")
        names.setdefault(parent, set(_SKIPPED_NAMES)).add(name)
    return _Scanner(os.path.realpath(source), names, skip_databases, limits, cache_directory).scan()


class _Scanner:
    def __init__(
        self,
        source: str,
        excluded: Mapping[str, Collection[str]],
        skip_databases: bool,
        limits: ScanLimits | None,
        cache_directory: str,
    ) -> None:
        self._source = source
        self._contents = ScanCache(cache_directory, f"project path {source} {skip_databases}", self._read_file)
        self._excluded = excluded
        self._skip_databases = skip_databases
        self._max_files, self._max_size = limits or (sys.maxsize, sys.maxsize)
        self._result = ScannedPath(listing={}, databases=[])
        self._total_size = 0
        self._read_size = 0
        self._pending_directories: list[tuple[str, str, os.stat_result]] = []

    def scan(self) -> ScannedPath:
        status = os.stat(self._source)
        if stat.S_ISREG(status.st_mode):
            self._add_files([CONTENT_NAME], [self._contents.get(self._source, status)])
        elif stat.S_ISDIR(status.st_mode):
            self._add_directory(CONTENT_NAME, self._source, status)
        while self._pending_directories:
            self._add_directory(*self._pending_directories.pop())
        self._contents.save()

        for database in self._result.databases:
            for suffix in SQLITE_JOURNAL_SUFFIXES:
                self._result.listing.pop(database + suffix, None)
        return self._result

    def _add_children(self, name: str, path: str, children: Mapping[str, os.stat_result]) -> None:
        files = []
        statuses = []
        for child, status in children.items():
            if stat.S_ISREG(status.st_mode):
                files.append(child)
                statuses.append(status)
            elif stat.S_ISDIR(status.st_mode):
                self._pending_directories.append((f"{name}/{child}", os.path.join(path, child), status))
            elif stat.S_ISLNK(status.st_mode):
                target = to_posix_path(os.readlink(os.path.join(path, child)))
                self._result.listing[f"{name}/{child}"] = FileEntry(SYMLINK, 0o777, content=target)

        if len(self._result.listing) + len(files) > self._max_files:
            raise LimitExceeded
        self._add_files([f"{name}/{file}" for file in files], self._contents.get_all(path, files, statuses))

    def _add_directory(self, name: str, path: str, status: os.stat_result) -> None:
        try:
            children = stat_children(path)
        except PermissionError:
            if not self._skip_databases:
                raise
            self._result.databases.append(name)  # database images make their directory private to their own user
            return
        if self._skip_databases and _is_database_directory(children.keys()):
            self._result.databases.append(name)
            return

        self._result.listing[name] = FileEntry(DIRECTORY, _permissions(status.st_mode))
        for excluded in self._excluded.get(name, _SKIPPED_NAMES):
            children.pop(excluded, None)
        if self._skip_databases:
            for dump in children.keys() & _REDIS_NAMES:
                self._result.databases.append(f"{name}/{dump}")
                del children[dump]
        self._add_children(name, path, children)

    def _add_files(self, names: list[str], entries: list[_FileFields]) -> None:
        listing = self._result.listing
        for name, fields in zip(names, entries, strict=True):
            kind, _, size, _ = fields
            if kind == _DATABASE:
                self._result.databases.append(name)
            else:
                self._total_size += size
                listing[name] = tuple.__new__(FileEntry, fields)  # skips a Python call for each file
        if self._total_size > self._max_size:
            raise LimitExceeded

    def _read_file(self, path: str, status: os.stat_result) -> _FileFields:
        size = status.st_size
        descriptor = open_scanned_file(path, _READ_FLAGS)  # a file object would double the time for a small file
        try:
            head = os.read(descriptor, min(size, CHUNK_SIZE))
            if self._skip_databases and head.startswith(_SQLITE_HEADER):
                return _DATABASE, 0, 0, ""

            self._read_size += size
            if self._read_size > self._max_size:
                raise LimitExceeded
            digest = hashlib.sha256(head)
            while size > len(head) and (chunk := os.read(descriptor, CHUNK_SIZE)):
                digest.update(chunk)
        finally:
            os.close(descriptor)
        return classify_content(head), _permissions(status.st_mode), size, format_digest(digest)


def classify_content(first_chunk: bytes) -> str:
    return BINARY if b"\0" in first_chunk else TEXT


def _is_database_directory(names: KeysView[str]) -> bool:
    if not names.isdisjoint(_DATABASE_MARKERS):
        return True
    return not names.isdisjoint(_REDIS_NAMES) and all(name.endswith(_REDIS_DIRECTORY_SUFFIXES) for name in names)


def _permissions(mode: int) -> int:
    return archive_permissions(mode) & 0o1777  # without setuid and setgid, because the owner changes


def format_digest(digest: hashlib._Hash) -> str:
    return digest.hexdigest()[:_DIGEST_LENGTH]


def listing_digest(listing: Listing) -> str:
    digest = hashlib.sha256()
    names = sorted(listing)
    for start in range(0, len(names), _DIGEST_BATCH_SIZE):
        lines = []
        for name in names[start : start + _DIGEST_BATCH_SIZE]:
            entry = listing[name]
            lines.append(f"{name}\0{entry.kind} {entry.mode} {entry.content}\0")
        digest.update("".join(lines).encode(errors="surrogateescape"))
    return format_digest(digest)


def has_files(listing: Listing) -> bool:
    """Return whether the listing has more than directories and the placeholders that keep them in version control."""
    return any(entry.kind != DIRECTORY and not is_placeholder(name) for name, entry in listing.items())


def is_placeholder(name: str) -> bool:
    return name.rpartition("/")[2] in _PLACEHOLDER_NAMES


def has_any_file(location: str) -> bool:
    """Return whether the path is or contains a file other than a placeholder, without listing all of it."""
    names = (name for _, _, files in os.walk(location) for name in files)
    return os.path.isfile(location) or any(name not in _PLACEHOLDER_NAMES for name in names)


def with_mount_points(listing: Listing, mount_points: Mapping[str, FileEntry]) -> dict[str, FileEntry]:
    """Add the mount points, by relative path, with their parents. A runtime cannot create one in a read-only mount."""
    completed = dict(listing)
    for relative, entry in mount_points.items():
        completed.setdefault(f"{CONTENT_NAME}/{relative}", entry)
        name = CONTENT_NAME
        for component in relative.split("/"):
            name = f"{name}/{component}"
            completed.setdefault(name, EMPTY_DIRECTORY)
    return completed


def relative_name(name: str) -> str:
    """Return a listing's name relative to the project path, or "" for the path itself."""
    return name.partition("/")[2]


def parent_name(name: str) -> str:
    return name.rpartition("/")[0]


def ancestors(name: str) -> Iterator[str]:
    """Yield the directories that contain `name`, innermost first."""
    while name := parent_name(name):
        yield name


def is_inside_any(name: str, roots: Collection[str]) -> bool:
    return name in roots or any(directory in roots for directory in ancestors(name))


def encode_listing(listing: Listing) -> dict[str, FileEntry]:
    """Make a listing safe for JSON. File names need not be valid UTF-8, so each byte becomes one character."""
    return _convert_names(listing, encode_name)


def decode_listing(encoded: Listing) -> dict[str, FileEntry]:
    """Reverse `encode_listing`. Raises ValueError."""
    return _convert_names(encoded, decode_name)


def _convert_names(listing: Listing, convert: Callable[[str], str]) -> dict[str, FileEntry]:
    if all(name.isascii() and entry.content.isascii() for name, entry in listing.items()):
        return dict(listing)  # the encoding does not change ASCII
    return {convert(name): entry._replace(content=convert(entry.content)) for name, entry in listing.items()}


def encode_name(text: str) -> str:
    return text.encode(errors="surrogateescape").decode("latin-1")


def decode_name(text: str) -> str:
    return text.encode("latin-1").decode(errors="surrogateescape")


def as_valid_unicode(name: str) -> str:
    return name.encode(errors="surrogateescape").decode(errors="replace")
