"""Defines the record that keeps a `shoal up` task on the node with its host paths, anonymous volumes or node-local ports."""

from __future__ import annotations

from datetime import datetime

import msgspec

from common.model.base import EPOCH, Object, Spec

# The states of a host path, device or image on a node. "" stands for one that the node has not reported.
PATH_MISSING = "missing"
PATH_EMPTY = "empty"
PATH_NON_EMPTY = "non-empty"


class AnonymousVolume(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """Holds a node's report about an anonymous volume that outlives its container."""

    service_id: str = ""
    service_name: str = ""
    slot: int = 0
    spec_version: int = 0  # of the task that created it
    path: str = ""  # in the container
    has_data: bool = False


class VolumeLocation(Spec, frozen=True, kw_only=True):
    """Records where a slot last had data in an anonymous volume, and the latest images that declared it as a VOLUME."""

    node_id: str
    images: list[str] = []


class SlotPinSpec(Spec, frozen=True, kw_only=True):
    name: str = ""


class SlotPin(Object, frozen=True, kw_only=True):
    """Records the node on which a service's slot last started. It outlives the tasks, the service and the node.

    - `service_name`, `slot`: identify the slot across `shoal down`. Both are unset if the record only locates a host path that no
      slot mounts on that node anymore.
    - `service_id`: the service that owns `volume_paths`.
    - `node_name`: names the node after its removal.
    - `host_paths`: the host directories that the slot writes to.
    - `possible_holders`: for each mounted host path that was empty at first, the IDs of other nodes that had content or had not
      reported. The list is empty until its own node has reported the path.
    - `imported_paths`: the host paths that it only reads, and that were on the node when its stack was imported.
    - `read_only_paths`: the state on the node of each host path that it only reads.
    - `volume_paths`: the container paths of its anonymous volumes that are not empty.
    - `volume_locations`: by container path. They outlast the mount, so that the slot returns to its data when the mount does.
    - `writer_image`: the image that last wrote to the host paths, with its digest.
    - `has_ports`: it publishes a fixed port only on its own node.
    - `repinned_at`: when a user last chose the node. Tasks that were created before then do not change it back.
    """

    spec: SlotPinSpec
    service_name: str = ""
    slot: int = 0
    stack: str = ""
    service_id: str = ""
    node_id: str = ""
    node_name: str = ""
    host_paths: list[str] = []
    possible_holders: dict[str, list[str]] = {}
    imported_paths: list[str] = []
    read_only_paths: dict[str, str] = {}
    volume_paths: list[str] = []
    volume_locations: dict[str, VolumeLocation] = {}
    writer_image: str = ""
    has_ports: bool = False
    repinned_at: datetime = EPOCH

    @property
    def local_paths(self) -> list[str]:
        """The host paths for which another node would mount an empty directory."""
        return [*self.host_paths, *self.imported_paths]

    @property
    def has_read_only_data(self) -> bool:
        """Whether the slot reads a host path that may exist on its node."""
        return any(state != PATH_MISSING for state in self.read_only_paths.values())


def slot_pin_name(service_name: str, slot: int) -> str:
    return f"{service_name}.{slot}"
