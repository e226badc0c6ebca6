"""Defines the image store interface: images by digest and tag, and the writable root file systems created from them."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from datetime import datetime
from pathlib import Path
from typing import Any, Protocol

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


class ImageStore(Protocol):
    def resolve(self, reference: str) -> Image:
        """Return the image with this tag, digest, id or unique id prefix. Raises NotFound."""

    async def create_writable_layer(
        self, container_id: str, image: Image | None, *, bare: bool = False, label: str = ""
    ) -> Path:
        """Create the container's writable layer on top of `image` (None for no image) and return its future mount point.

        `bare` omits the mount points for /dev, /proc and so on, leaving only the image's files. `label` is the SELinux label for
        all files.
        """

    async def inherit_writable_layer(self, container_id: str, other: str) -> None:
        """Take over the writable layer of the stopped container `other` if the images match. Both must be unmounted."""

    async def mount_rootfs(self, container_id: str) -> Path:
        """Mount the container's root file system; idempotent. Returns the mount point."""

    async def unmount_rootfs(self, container_id: str) -> None:
        """Unmount the container's root file system. Idempotent."""

    async def remove_writable_layer(self, container_id: str) -> None:
        """Remove the container's writable layer, with its mount. Idempotent."""

    def overlay_dirs(self, container_id: str) -> dict[str, str]:
        """Return the container's host directories under the keys that Docker's overlay2 driver uses."""

    async def container_changes(self, container_id: str) -> Sequence[FileChange]: ...

    async def container_sizes(self, container_id: str) -> tuple[int, int]:
        """Return the sizes in bytes of the writable layer and of the whole root file system."""

    async def commit(
        self,
        container_id: str,
        config: ContainerConfig,
        *,
        tag: str = "",
        comment: str = "",
        author: str = "",
    ) -> Image:
        """Create an image by adding the container's writable layer on top of its image."""

    def export_rootfs(self, container_id: str) -> AsyncIterator[bytes]:
        """Stream the whole root file system as a tar archive."""

    def containers_by_image(self) -> dict[str, Any]: ...
