"""Versions the on-disk format of the root directory. A daemon reads its own and older formats, and never modifies a newer one.

Use a new format version for any change that would make an older release misread or lose data. The data of every release in
tests/data/ must stay readable.
"""

from __future__ import annotations

from pathlib import Path

import msgspec
import structlog

from common.errors import Conflict
from common.fs.durable import write_file_atomically
from common.version import VERSION
from worker.volumes.pool.layout import VolumePoolLayout

FORMAT_VERSION = 1
POOL_FORMAT_VERSION = 2  # of a directory with a volume pool, in which an older release would find no volumes
log = structlog.get_logger()


class DataFormatStamp(msgspec.Struct, frozen=True):
    """Records the format version and, in `shoal`, the release that last wrote to the directory."""

    format: int = FORMAT_VERSION
    shoal: str = "0.1.0"  # default: the last release without a stamp


def read_stamp(root: Path) -> DataFormatStamp:
    """Read the directory's stamp. Raises OSError, MsgspecError."""
    return msgspec.json.decode((root / "format.json").read_bytes(), type=DataFormatStamp)


def is_unused(root: Path) -> bool:
    """Return whether no daemon has run in the directory. The setup stamps it too, if it creates a volume pool."""
    return not any((root / name).exists() for name in ("swarm", "networks"))


def check_data_format(root: Path) -> None:
    """Check the directory's format stamp and update it. Raises Conflict if the format is newer than this release supports."""
    path = root / "format.json"
    try:
        stamp: DataFormatStamp | None = read_stamp(root)
    # The stamp is missing or was corrupted by a power failure, so assume a readable format.
    except (FileNotFoundError, msgspec.MsgspecError):
        stamp = DataFormatStamp() if (root / "swarm").exists() else None
    if stamp is not None and stamp.format > POOL_FORMAT_VERSION:
        raise Conflict(
            f"root directory {root} was written by Shoal {stamp.shoal} in a format that this version ({VERSION}) does not support. "
            f"Nothing was changed: install Shoal {stamp.shoal} or later, or choose another directory with --root"
        )
    version = POOL_FORMAT_VERSION if VolumePoolLayout(root).has_pool() else FORMAT_VERSION
    if stamp == (current := DataFormatStamp(version, VERSION)):
        return
    if stamp is not None:
        log.info("using data written by another version", written_by=stamp.shoal, version=VERSION)
    try:
        write_file_atomically(path, msgspec.json.encode(current))
    except OSError as error:  # a full disk must not keep the daemon from managing its containers
        log.warning("failed to record the data format version", error=str(error))


def lock_out_releases_without_pool(root: Path) -> None:
    """Stamp the directory before a volume pool is committed. Raises OSError."""
    write_file_atomically(root / "format.json", msgspec.json.encode(DataFormatStamp(POOL_FORMAT_VERSION, VERSION)))
