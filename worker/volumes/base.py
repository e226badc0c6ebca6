"""Defines the description of a volume, and the labels that Docker and Shoal put on volumes."""

from __future__ import annotations

from contextlib import suppress
from datetime import UTC, datetime
from typing import Any

import msgspec

from common.errors import NotFound

ANONYMOUS_LABEL = "com.docker.volume.anonymous"  # label by which Docker clients recognize anonymous volumes
RESTORE_ID_LABEL = "shoal.restore-id"  # the in-place restore that produced the volume
FIRST_CREATED = "shoal.first-created"  # label of a moved, promoted or restored volume: when its original was created
DECLINED_REMOVAL_LABEL = "shoal.declined-removal"  # the time of the latest removal request that found it in use
INNER_VOLUMES_LABEL = "shoal.includes-inner-volumes"  # see common/specs/inner_volumes.py
# next to each volume's data, and valid only for its present inodes
REPLICATION_CACHE_DIRS = ("lists", "shadows", "spool", "catch-up")


class VolumeInfo(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """Describes a volume in the format of GET /volumes."""

    name: str
    driver: str = "local"
    mountpoint: str = ""
    created_at: str = ""
    labels: dict[str, str] | None = None
    scope: str = "local"
    options: dict[str, str] | None = None
    status: dict[str, Any] | msgspec.UnsetType | None = msgspec.UNSET  # release 0.1.0 stored null
    usage_data: dict[str, int] | None = None


def original_creation_time(volume: VolumeInfo) -> datetime:
    """Return when the volume was created empty, on this node or on the node that its data came from."""
    with suppress(KeyError, ValueError, OverflowError):
        return datetime.fromisoformat((volume.labels or {})[FIRST_CREATED]).astimezone(UTC)
    return datetime.fromisoformat(volume.created_at)


def labels_for_replica(volume: VolumeInfo) -> dict[str, str]:
    """Return the labels that a replica of the volume gets when it is promoted."""
    return {FIRST_CREATED: volume.created_at, **(volume.labels or {})}


def check_volume_driver(name: str) -> None:
    """Raise NotFound, with Docker's message, unless the driver is `local`."""
    if name.lower() not in ("", "local"):
        raise NotFound(
            f'error looking up volume plugin {name}: plugin "{name}" not found; use the driver local', ("plugin", name)
        )
