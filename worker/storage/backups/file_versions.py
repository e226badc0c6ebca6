"""Records which version of each file a backup saved, so that the next backup reads only the changed files.

Staged files are new, so restic can compare only their paths, sizes and mtimes with its parent snapshot. That would miss a change that
preserves all three. The record adds each original's inode and ctime, and if those reveal such a change, restic reads everything.

    <volume or replica>/backup-versions/<hash of the repository>.<snapshot ID>
"""

from __future__ import annotations

import hashlib
from pathlib import Path

import msgspec

from common.fs.durable import write_file_atomically

VERSIONS_DIR = "backup-versions"
UNKNOWN_VERSION = (0, 0)  # the original may have changed without a new ctime

FileVersions = dict[bytes, tuple[int, int]]  # inode and ctime, by `file_version_key`


def file_version_key(path: bytes, size: int, mtime_ns: int) -> bytes:
    return hashlib.sha256(b"%d %d %s" % (size, mtime_ns, path)).digest()[:16]


def write_file_versions(record: Path, versions: FileVersions) -> None:
    write_file_atomically(record, msgspec.msgpack.encode(versions))


def may_hide_changes(previous_record: Path, versions: FileVersions) -> bool:
    """Return whether a file may have other content than in the previous backup, despite the same size and mtime."""
    try:
        previous = msgspec.msgpack.decode(previous_record.read_bytes(), type=FileVersions)
    except (OSError, msgspec.MsgspecError):
        return True
    return any(
        version == UNKNOWN_VERSION or version != previous[key] for key, version in versions.items() if key in previous
    )


def snapshot_of_record(record: Path) -> str:
    return record.suffix.removeprefix(".")


class FileVersionStore:
    """Keeps the record of the last backup of `data_dir` to `repository`. It is a cache, and its methods block."""

    def __init__(self, data_dir: Path, repository: str) -> None:
        self._directory = data_dir.with_name(VERSIONS_DIR)
        self._prefix = hashlib.sha256(repository.encode()).hexdigest()[:16]

    def find_record(self) -> Path | None:
        return next(self._directory.glob(f"{self._prefix}.*"), None)

    def replace_record(self, record: Path, snapshot_id: str) -> None:
        self._directory.mkdir(mode=0o700, exist_ok=True)
        while previous := self.find_record():
            previous.unlink()
        record.rename(self._directory / f"{self._prefix}.{snapshot_id}")
