"""Defines the interface between the engine and the volume driver."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, Protocol

import msgspec

from common.errors import NotFound

ANONYMOUS_LABEL = "com.docker.volume.anonymous"  # label by which Docker clients recognize anonymous volumes
FIRST_CREATED = "shoal.first-created"  # label of a moved, promoted or restored volume: when its original was created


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


class VolumeStore(Protocol):
    async def create(
        self,
        name: str,
        *,
        driver: str = "local",
        options: Mapping[str, str] | None = None,
        labels: Mapping[str, str] | None = None,
    ) -> VolumeInfo:
        """Create a volume, or an anonymous one if `name` is empty. Idempotent, but raises Conflict if the options differ."""

    def get(self, name: str) -> VolumeInfo: ...

    def label_restored_volume(self, name: str, labels: Mapping[str, str]) -> None:
        """Give a volume that was restored from a backup the labels of a mount, unless it has labels of its own."""

    def list(self) -> Sequence[VolumeInfo]:
        """Return the volumes sorted by name. The same object is returned until a volume is added or removed."""

    async def acquire(self, name: str, container_id: str) -> Path:
        """Register the container as a user, mount the volume if its options require it, and return the directory to bind."""

    async def mark_container_stopped(self, name: str, container_id: str) -> None:
        """Record that the container has stopped but may run again. Unmount the volume if no other user needs it. Idempotent."""

    async def release(self, name: str, container_id: str) -> None:
        """Unregister the container as a user, and unmount the volume if no other user needs it."""

    def containers_using(self, name: str) -> Sequence[str]: ...

    async def remove(self, name: str, *, force: bool = False) -> None:
        """Delete a volume. Raises Conflict if a container uses it."""

    async def populate_from_image(self, name: str, source: Path, subpath: str = "") -> None:
        """Copy an image's directory into the volume, if the volume is empty. The `volume-nocopy` option disables this."""

    async def recover(self, users: Mapping[str, Sequence[str]], running: Collection[str]) -> None:
        """Restore each volume's users after a daemon restart, and unmount the volumes that no `running` container uses."""
