"""Defines how a manager node queries the volumes of a node, through the tunnel."""

from __future__ import annotations

from datetime import datetime

import msgspec

# The response is a JSON list of NodeVolume. `name` selects one volume, and `sizes=1` updates the sizes.
NODE_VOLUMES_PATH = "/shoal/v1/usage/volumes"


class MountingContainer(msgspec.Struct, frozen=True, kw_only=True):
    """Describes a container, running or not, that mounts a volume. Only a task's container has a service."""

    id: str
    name: str
    service_id: str = ""
    service_name: str = ""


class VolumeSize(msgspec.Struct, frozen=True, kw_only=True):
    bytes: int
    measured_at: datetime


class NodeVolume(msgspec.Struct, frozen=True, kw_only=True):
    """Describes a volume of the responding node. `allows_remote_backup` means that a manager node is allowed to back it up."""

    name: str
    is_anonymous: bool = False
    containers: list[MountingContainer] = []
    size: VolumeSize | None = None
    backed_up_at: datetime | None = None
    set_aside_at: datetime | None = None
    allows_remote_backup: bool = False
    is_of_removed_preview: bool = False  # the node deletes it as soon as no container mounts it
