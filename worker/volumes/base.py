"""The volumes' boundary: named places for data that outlive containers."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, Protocol

import msgspec

from common.errors import NotFound

ANONYMOUS_LABEL = "com.docker.volume.anonymous"  # the label by which Docker's clients know an anonymous volume
FIRST_CREATED = "shoal.first-created"  # label of a moved, promoted or restored volume: when its original was created


class VolumeInfo(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """As GET /volumes shows it."""

    name: str
    driver: str = "local"
    mountpoint: str = ""
    created_at: str = ""
    labels: dict[str, str] | None = None
    scope: str = "local"
    options: dict[str, str] | None = None
    status: dict[str, Any] | msgspec.UnsetType | None = msgspec.UNSET  # release 0.1.0 stored null
    usage_data: dict[str, int] | None = None


def first_creation_time(volume: VolumeInfo) -> datetime:
    """Return when the volume was created empty, on this node or on the node that its data came from."""
    with suppress(KeyError, ValueError, OverflowError):
        return datetime.fromisoformat((volume.labels or {})[FIRST_CREATED]).astimezone(UTC)
    return datetime.fromisoformat(volume.created_at)


def labels_for_replica(volume: VolumeInfo) -> dict[str, str]:
    """Return the labels that a replica of the volume gets when it is promoted."""
    return {FIRST_CREATED: volume.created_at, **(volume.labels or {})}


def check_driver(name: str) -> None:
    """Raises NotFound in Docker's words."""
    if name.lower() not in ("", "local"):
        raise NotFound(
            f'error looking up volume plugin {name}: plugin "{name}" not found; use the driver local', ("plugin", name)
        )


class Volumes(Protocol):
    async def create(
        self,
        name: str,
        *,
        driver: str = "local",
        options: Mapping[str, str] | None = None,
        labels: Mapping[str, str] | None = None,
    ) -> VolumeInfo:
        """Idempotent for the same driver and options, Conflict for others. An empty name: anonymous."""

    def get(self, name: str) -> VolumeInfo: ...

    def list(self) -> Sequence[VolumeInfo]:
        """By name. The same object as before where nothing has changed since."""

    async def acquire(self, name: str, container_id: str) -> Path:
        """Mount it where its options ask for that, remember its user; return the folder to bind."""

    async def deactivate(self, name: str, container_id: str) -> None:
        """Its user runs no more, and may run again. Unmounts it where nobody else needs it mounted. Idempotent."""

    async def release(self, name: str, container_id: str) -> None:
        """The same, and it has that user no more."""

    def users(self, name: str) -> Sequence[str]: ...

    async def remove(self, name: str, *, force: bool = False) -> None:
        """Conflict where a container uses it."""

    async def populate(self, name: str, source: Path, subpath: str = "") -> None:
        """Copy an image's folder into a volume that is still empty (what `volume-nocopy` switches off)."""

    async def recover(self, users: Mapping[str, Sequence[str]], running: Collection[str]) -> None:
        """After a daemon's restart: users by volume name, and which of them run; mounts nobody runs with are undone."""
