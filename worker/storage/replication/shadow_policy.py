"""Decides whether a volume has shadows (shadows.py). They retain overwritten blocks, so they yield when space is low."""

from __future__ import annotations

import asyncio
import hashlib
from pathlib import Path

from common.ids import random_hex_id
from worker.images.layout import remove_tree_for_reuse
from worker.storage.fencing.lease import boot_id
from worker.storage.replication.reflink import supports_reflink
from worker.storage.replication.steps import reserved_disk_bytes
from worker.volumes.pool.space import measure_filesystem

_SHADOW_FILESYSTEMS = ("xfs", "btrfs")  # these have both reflinks and reliable extent maps
# Free space, in multiples of the reserve. The gap prevents flapping, because new shadows are read in full.
_SPACE_TO_CREATE = 3
_SPACE_TO_KEEP = 2
_SPACE_POLL_INTERVAL = 1.0  # seconds


def shadows_dir(data_dir: Path) -> Path:
    return data_dir.parent / "shadows"


def shadow_generation_dir(data_dir: Path, fingerprint_key: bytes) -> Path:
    """Return the directory of the shadows that are valid for this index and this boot."""
    return shadows_dir(data_dir) / hashlib.sha256(fingerprint_key + boot_id().encode()).hexdigest()[:16]


def can_use_shadows(data_dir: Path, filesystem: str, scratch: Path) -> bool:
    if filesystem not in _SHADOW_FILESYSTEMS or data_dir.stat().st_dev != scratch.stat().st_dev:
        return False
    return has_space_for_shadows(data_dir) and supports_reflink(scratch)


def has_space_for_shadows(data_dir: Path) -> bool:
    return _has_space(data_dir, _SPACE_TO_KEEP if shadows_dir(data_dir).exists() else _SPACE_TO_CREATE)


async def wait_for_low_space(directory: Path) -> None:
    """Return once shadows must yield. That is urgent: on a full disk, even overwriting a shadowed block fails."""
    while True:
        await asyncio.sleep(_SPACE_POLL_INTERVAL)
        if not _has_space(directory, _SPACE_TO_KEEP):
            return


def _has_space(directory: Path, factor: int) -> bool:
    disk = measure_filesystem(directory)
    return disk.f_bavail * disk.f_frsize >= factor * reserved_disk_bytes(disk)


async def remove_shadows(data_dir: Path) -> None:
    """Remove a volume's shadows. No sync may be using them."""
    directory = shadows_dir(data_dir)
    if directory.exists():
        for generation in [*directory.iterdir()]:  # a partly removed generation must never be used
            await asyncio.to_thread(generation.rename, directory / random_hex_id()[:8])
        await remove_tree_for_reuse(directory)
