"""Defines the values that the image store returns: images, and the changes in a container's root file system."""

from __future__ import annotations

from datetime import datetime

import msgspec

from common.model.container import ContainerConfig
from worker.images.config import ImageHistoryEntry


class Image(msgspec.Struct, frozen=True, kw_only=True):
    """Describes a stored image. `id` and `layers` (diff ids, lowest first) are "sha256:…" digests; `size` is bytes on disk."""

    id: str
    tags: tuple[str, ...] = ()  # fully qualified, as in docker.io/library/busybox:latest
    digests: tuple[str, ...] = ()
    layers: tuple[str, ...] = ()
    config: ContainerConfig = ContainerConfig()
    architecture: str = ""
    os: str = "linux"
    created: datetime | None = None
    size: int = 0
    parent: str = ""
    history: tuple[ImageHistoryEntry, ...] = ()

    def is_derived_from(self, other: Image) -> bool:
        """Return whether this image is `other`, or extends its layers and history."""
        layers, steps = len(other.layers), len(other.history)
        return self.id == other.id or (
            layers > 0
            and self.layers[:layers] == other.layers
            and self.history[:steps] == other.history
            and len(self.layers) + len(self.history) > layers + steps
        )


class FileChange(msgspec.Struct, frozen=True):
    """Describes one changed path. `kind` is Docker's ChangeType: 0 modified, 1 added, 2 deleted."""

    path: str
    kind: int
