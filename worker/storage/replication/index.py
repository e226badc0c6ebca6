"""Stores what the scanner last saw in a volume, and how each replica's snapshot differs from that.

The index is a SQLite database that a pass updates in place, so its cost follows the change. Rows of the snapshot CURRENT describe
the volume. Before one of them changes, it is saved for each snapshot that a replica may hold. A replica that missed any number of
syncs can therefore catch up without a scan. The index is a cache: without it, both sides are read in full once.
"""

from __future__ import annotations

import heapq
import os
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from itertools import groupby
from operator import itemgetter
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

import msgspec
from msgspec.structs import replace

from common.errors import NoSpace, ShoalError
from worker.storage.replication.manifest import BLOCK_SIZE, FINGERPRINT_KEY_SIZE, FINGERPRINT_SIZE, FileManifestEntry

if TYPE_CHECKING:
    import sqlite3

MANIFESTS_DIR = "lists"
_INDEX_FILE = ".index"  # earlier releases take any name without a dot for a manifest
CURRENT = ""
CHUNK_SIZE = 32 * BLOCK_SIZE  # bytes of a file whose fingerprints share a row
_ROW_SIZE = CHUNK_SIZE // BLOCK_SIZE * FINGERPRINT_SIZE
_PAGE_ROWS = 500
_INODE_MASK = (1 << 63) - 1  # SQLite's integers are signed
_SCHEMA = """
PRAGMA locking_mode = EXCLUSIVE;
PRAGMA journal_mode = WAL;
PRAGMA synchronous = NORMAL;
PRAGMA secure_delete = OFF;
BEGIN;
CREATE TABLE IF NOT EXISTS volume (fingerprint_key BLOB, size INTEGER);
CREATE TABLE IF NOT EXISTS holders (snapshot TEXT, node TEXT, PRIMARY KEY (snapshot, node)) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS files (
    snapshot TEXT, key BLOB, entry BLOB, inode INTEGER, unsettled INTEGER, PRIMARY KEY (snapshot, key)
) WITHOUT ROWID;
CREATE INDEX IF NOT EXISTS by_inode ON files (inode) WHERE inode IS NOT NULL;
CREATE INDEX IF NOT EXISTS by_unsettled ON files (unsettled) WHERE unsettled = 1;
CREATE TABLE IF NOT EXISTS chunks (
    snapshot TEXT, key BLOB, number INTEGER, fingerprints BLOB, PRIMARY KEY (snapshot, key, number)
) WITHOUT ROWID;
"""
# These save, as :snapshot, the rows in which the attached index `other` differs from this one.
_IMPORT_STATEMENTS = (
    """INSERT INTO chunks SELECT :snapshot, key, number, theirs.fingerprints
    FROM other.chunks theirs LEFT JOIN main.chunks ours USING (snapshot, key, number)
    WHERE snapshot = '' AND theirs.fingerprints IS NOT ours.fingerprints""",
    """INSERT INTO chunks SELECT :snapshot, key, number, x''
    FROM main.chunks LEFT JOIN other.chunks theirs USING (snapshot, key, number)
    WHERE snapshot = '' AND theirs.fingerprints IS NULL""",
    """INSERT INTO files (snapshot, key, entry) SELECT :snapshot, key, theirs.entry
    FROM other.files theirs LEFT JOIN main.files ours USING (snapshot, key)
    WHERE snapshot = ''
    AND (theirs.entry IS NOT ours.entry OR key IN (SELECT key FROM main.chunks WHERE snapshot = :snapshot))""",
    """INSERT INTO files (snapshot, key) SELECT :snapshot, key
    FROM main.files LEFT JOIN other.files theirs USING (snapshot, key)
    WHERE snapshot = '' AND theirs.entry IS NULL""",
)
_decode_entry = msgspec.msgpack.Decoder(FileManifestEntry).decode
_FileRow = tuple[bytes, str, bytes | None, int | None]  # key, snapshot, entry, unsettled


class IndexedPath(NamedTuple):
    """Describes a path as the last pass saw it, and in each snapshot being updated. None means that it does not exist."""

    path: bytes
    entry: FileManifestEntry | None
    remotes: Sequence[FileManifestEntry | None]
    is_settled: bool = False  # any write since the last pass has changed the ctime
    is_lagging: bool = False  # a snapshot may differ from `entry`


def walk_order_key(path: bytes) -> bytes:
    """Return a key that sorts by name, with each directory immediately before its contents."""
    return path.replace(b"/", b"\0")


def _path_of(key: bytes) -> bytes:
    return key.replace(b"\0", b"/")


@contextmanager
def open_volume_index(path: Path, new_key: bytes = b"") -> Iterator[VolumeIndex]:
    """Open or create an index. Uncommitted changes are discarded on exit. Raises NoSpace, or ShoalError if it is corrupt."""
    import sqlite3  # imported lazily, because most nodes replicate no volume

    try:
        with closing(sqlite3.connect(path)) as database:
            yield VolumeIndex(database, new_key or os.urandom(FINGERPRINT_KEY_SIZE))
    except sqlite3.Error as error:
        if error.sqlite_errorcode == sqlite3.SQLITE_FULL:
            raise NoSpace("not enough disk space for volume replication: free some space") from None
        raise ShoalError(f"failed to use the replication index {path}, which will be rebuilt: {error}") from None


def index_path(work_dir: Path) -> Path:
    return work_dir / MANIFESTS_DIR / _INDEX_FILE


def read_index_summary(path: Path) -> tuple[bytes, set[str]]:
    """Return the fingerprint key and the snapshots that the index knows. A missing index is created."""
    path.parent.mkdir(mode=0o700, exist_ok=True)
    with open_volume_index(path) as index:
        return index.fingerprint_key, index.list_snapshots()


class VolumeIndex:
    """Reads and updates an open index. `size` is the total size of the volume's files, in bytes."""

    def __init__(self, database: sqlite3.Connection, new_key: bytes) -> None:
        self._database = database
        self._execute = database.execute
        database.executescript(_SCHEMA)
        row = self._execute("SELECT * FROM volume").fetchone()
        if row is None:
            row = (new_key, 0)
            self._execute("INSERT INTO volume VALUES (?, ?)", row)
        database.commit()
        self.fingerprint_key: bytes = row[0]
        self.size: int = row[1]
        self._tracked_snapshots = self.list_snapshots()

    # -- snapshots

    def list_snapshots(self) -> set[str]:
        return {snapshot for (snapshot,) in self._execute("SELECT snapshot FROM holders")}

    def retain_snapshots(self, reported: Mapping[str, str], absent_nodes: Collection[str]) -> None:
        """Forget all snapshots except those that nodes `reported`, by node ID, and those that `absent_nodes` may hold."""
        before = self.list_snapshots()
        holders = [row for row in self._execute("SELECT node, snapshot FROM holders") if row[0] in absent_nodes]
        self._execute("DELETE FROM holders")
        self._database.executemany("INSERT INTO holders (node, snapshot) VALUES (?, ?)", [*holders, *reported.items()])
        self._tracked_snapshots = self.list_snapshots()
        for snapshot in before - self._tracked_snapshots:
            self._execute("DELETE FROM files WHERE snapshot = ?", (snapshot,))
            self._execute("DELETE FROM chunks WHERE snapshot = ?", (snapshot,))

    def confirm_snapshot(self, node: str, snapshot: str) -> None:
        """Save that `node` holds no other snapshot than `snapshot`."""
        others = {holder for (holder,) in self._execute("SELECT node FROM holders")} - {node}
        self.retain_snapshots({node: snapshot} if snapshot in self.list_snapshots() else {}, others)
        self._database.commit()

    def import_snapshot(self, snapshot: str, manifest: Iterable[FileManifestEntry]) -> None:
        """Describe a new, retained snapshot by a replica's manifest."""
        self._execute("INSERT INTO files (snapshot, key) SELECT ?, key FROM files WHERE snapshot = ''", (snapshot,))
        self._execute("INSERT INTO chunks SELECT ?, key, number, x'' FROM chunks WHERE snapshot = ''", (snapshot,))
        for entry in manifest:
            key = walk_order_key(entry.path)
            encoded = msgspec.msgpack.encode(replace(entry, fingerprints=b""))
            self._execute("REPLACE INTO files VALUES (?, ?, ?, NULL, NULL)", (snapshot, key, encoded))
            for number, start in enumerate(range(0, len(entry.fingerprints), _ROW_SIZE)):
                if row := entry.fingerprints[start : start + _ROW_SIZE].rstrip(b"\0"):
                    self._execute("REPLACE INTO chunks VALUES (?, ?, ?, ?)", (snapshot, key, number, row))

    def import_index(self, snapshot: str, path: Path) -> None:
        """Describe a new, retained snapshot by the CURRENT rows of another index, and save all changes so far."""
        self._execute("ATTACH ? AS other", (str(path),))
        for statement in _IMPORT_STATEMENTS:
            self._execute(statement, {"snapshot": snapshot})
        self._database.commit()
        self._execute("DETACH other")

    def commit(self, snapshot: str, nodes: Iterable[str]) -> None:
        """Save a pass, and name its result `snapshot`. A later pass of the same sync takes over the name."""
        self._database.executemany("REPLACE INTO holders VALUES (?, ?)", [(snapshot, node) for node in nodes])
        self._execute("UPDATE volume SET size = ?", (self.size,))
        self._database.commit()

    # -- entries

    def get_entry(self, path: bytes) -> FileManifestEntry | None:
        row = self._execute(
            "SELECT entry FROM files WHERE snapshot = '' AND key = ?", (walk_order_key(path),)
        ).fetchone()
        return _decode_entry(row[0]) if row else None

    def iter_paths(self, snapshots: Sequence[str], only: Collection[bytes] | None) -> Iterator[IndexedPath]:
        """Yield the known paths in walk order. The caller may change any path before the one that was yielded last."""
        tables = [self._iter_rows(snapshot, only) for snapshot in {CURRENT, *snapshots}]
        for key, rows in groupby(heapq.merge(*tables), itemgetter(0)):
            entries = {}
            is_settled = False
            for _, snapshot, encoded, unsettled in rows:
                entries[snapshot] = _decode_entry(encoded) if encoded else None
                is_settled = is_settled or unsettled == 0
            entry = entries.pop(CURRENT, None)
            remotes = [entries.get(snapshot, entry) for snapshot in snapshots]
            yield IndexedPath(_path_of(key), entry, remotes, is_settled, bool(entries))

    def _iter_rows(self, snapshot: str, only: Collection[bytes] | None) -> Iterator[_FileRow]:
        select = "SELECT key, snapshot, entry, unsettled FROM files WHERE snapshot = ?"
        if only is not None:
            for key in sorted(map(walk_order_key, only)):
                yield from self._execute(f"{select} AND key = ?", (snapshot, key)).fetchall()
            return
        start = b""
        while rows := self._execute(
            f"{select} AND key >= ? ORDER BY key LIMIT ?", (snapshot, start, _PAGE_ROWS)
        ).fetchall():
            yield from rows
            start = rows[-1][0] + b"\0"

    def find_paths_of_inode(self, inode: int) -> list[bytes]:
        return [*self._select_paths("inode = ?", inode & _INODE_MASK)]

    def iter_paths_beneath(self, directory: bytes) -> Iterator[bytes]:
        key = walk_order_key(directory)
        return self._select_paths("snapshot = '' AND key > ? AND key < ?", key, key + b"\1")

    def iter_pending_paths(self, snapshots: Iterable[str]) -> Iterator[bytes]:
        """Yield the paths that a pass must visit even without a reported change: the unsettled and the lagging ones."""
        yield from self._select_paths("unsettled = 1")
        for snapshot in {*snapshots} - {CURRENT}:
            yield from self._select_paths("snapshot = ?", snapshot)

    def _select_paths(self, condition: str, *arguments: object) -> Iterator[bytes]:
        for (key,) in self._execute(f"SELECT key FROM files WHERE {condition}", arguments):
            yield _path_of(key)

    def put_entry(self, entry: FileManifestEntry, *, is_settled: bool) -> None:
        self._retire_entry(entry.path, entry)
        row = (walk_order_key(entry.path), msgspec.msgpack.encode(entry), entry.inode & _INODE_MASK, not is_settled)
        self._execute("REPLACE INTO files VALUES ('', ?, ?, ?, ?)", row)
        self.size += entry.size

    def remove_entry(self, path: bytes) -> None:
        self._retire_entry(path, None)
        self._execute("DELETE FROM files WHERE snapshot = '' AND key = ?", (walk_order_key(path),))

    def _retire_entry(self, path: bytes, successor: FileManifestEntry | None) -> None:
        old = self.get_entry(path)
        encoded = msgspec.msgpack.encode(old) if old else None
        for snapshot in self._tracked_snapshots:
            self._execute(
                "INSERT OR IGNORE INTO files VALUES (?, ?, ?, NULL, NULL)", (snapshot, walk_order_key(path), encoded)
            )
        if successor is None or not successor.is_file:
            self.truncate_fingerprints(path, 0)
        if old is None:
            return
        self.size -= old.size
        if old.is_file and (successor is None or successor.inode != old.inode):  # its hard links need another source
            self._execute("UPDATE files SET unsettled = 1 WHERE inode = ?", (old.inode & _INODE_MASK,))

    def unsettle_all(self) -> None:
        self._execute("UPDATE files SET unsettled = 1 WHERE snapshot = ''")

    # -- fingerprints

    def list_chunks(self, snapshot: str, path: bytes, first: int = 0) -> list[int]:
        """Return the numbers of the chunks that have data in CURRENT, or that may differ from it in another snapshot."""
        query = "SELECT number FROM chunks WHERE snapshot = ? AND key = ? AND number >= ?"
        return [number for (number,) in self._execute(query, (snapshot, walk_order_key(path), first))]

    def get_fingerprints(self, snapshot: str, path: bytes, chunk: int) -> bytes:
        """Return a chunk's fingerprints. Blocks past the end of the file count as holes."""
        query = "SELECT fingerprints FROM chunks WHERE snapshot = ? AND key = ? AND number = ?"
        row = self._execute(query, (snapshot, walk_order_key(path), chunk)).fetchone()
        if row is None and snapshot != CURRENT:
            return self.get_fingerprints(CURRENT, path, chunk)
        stored: bytes = row[0] if row else b""
        return stored.ljust(_ROW_SIZE, b"\0")

    def replace_fingerprints(self, path: bytes, chunk: int, old: bytes, new: bytes) -> None:
        """Change a chunk's fingerprints from `old` to `new`. The same pass must also put or remove the path's entry."""
        key = walk_order_key(path)
        old = old.rstrip(b"\0")
        new = new.rstrip(b"\0")
        if old == new:
            return
        for snapshot in self._tracked_snapshots:
            self._execute("INSERT OR IGNORE INTO chunks VALUES (?, ?, ?, ?)", (snapshot, key, chunk, old))
        if new:
            self._execute("REPLACE INTO chunks VALUES ('', ?, ?, ?)", (key, chunk, new))
        else:
            self._execute("DELETE FROM chunks WHERE snapshot = '' AND key = ? AND number = ?", (key, chunk))

    def truncate_fingerprints(self, path: bytes, size: int) -> None:
        """Remove the fingerprints of the blocks that start at or after `size`."""
        kept_length = -(-size // BLOCK_SIZE) * FINGERPRINT_SIZE
        for chunk in self.list_chunks(CURRENT, path, size // CHUNK_SIZE):
            old = self.get_fingerprints(CURRENT, path, chunk)
            self.replace_fingerprints(path, chunk, old, old[: max(kept_length - chunk * _ROW_SIZE, 0)])
