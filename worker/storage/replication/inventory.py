"""Describes this node's volumes and replicas by lineage and epoch, for the managers and for promotion."""

from __future__ import annotations

from msgspec.structs import replace

from common.model.volume_copy import DELETED, REPLICA, VolumeCopy
from worker.storage.replication.replica_store import ReplicaMetadata, VolumeReplicaStore
from worker.volumes.base import ANONYMOUS_LABEL
from worker.volumes.local import LocalVolumeStore
from worker.volumes.project_watch import ProjectVolumeWatcher

MAX_REPORT_SIZE = 96 << 10  # bytes; managers refuse a node whose description is too large
_COPY_SIZE = 50  # bytes, approximately


def describe_replica(replica: ReplicaMetadata) -> VolumeCopy:
    return VolumeCopy(kind=REPLICA, lineage=replica.lineage, epoch=replica.epoch)


class VolumeInventory:
    def __init__(self, volumes: LocalVolumeStore, replicas: VolumeReplicaStore) -> None:
        self._volumes = volumes
        self._replicas = replicas
        self.project_volumes = ProjectVolumeWatcher(volumes)

    def find_copies(self, name: str) -> list[VolumeCopy]:
        """Return this node's copies of a volume. Set-aside data and incomplete replicas are excluded."""
        copies = []
        if volume := self._describe_volume(name):
            copies.append(volume)
        if replica := self._replicas.get(name):
            copies.append(self._describe_replica(name, replica))
        if lineage := self._volumes.deleted_lineages().get(name):
            copies.append(VolumeCopy(kind=DELETED, lineage=lineage))
        return copies

    def _describe_replica(self, name: str, replica: ReplicaMetadata) -> VolumeCopy:
        copy = describe_replica(replica)
        if self._replicas.was_contacted(name):
            return copy
        return replace(copy, taken_at=replica.taken_at, logical_time=replica.logical_time)

    def _describe_volume(self, name: str) -> VolumeCopy | None:
        if name not in self._volumes.names():
            return None
        record = self._volumes.epoch_records().get(name)
        matches_image = self.project_volumes.matches_image(name)
        includes_inner = self._volumes.has_inner_volumes_label(name)
        if record is None or record.original_name:
            return VolumeCopy(
                empty=self._volumes.is_empty(name), matches_image=matches_image, includes_inner_volumes=includes_inner
            )
        return VolumeCopy(
            lineage=record.lineage,
            epoch=record.epoch,
            restored=record.restored_at is not None,
            empty=not record.epoch and self._volumes.is_empty(name),
            handed_to=record.handover.to if record.handover else "",
            matches_image=matches_image,
            includes_inner_volumes=includes_inner,
        )

    def report(self) -> dict[str, list[VolumeCopy]] | None:
        """Return the copies by volume name, or None if there are too many. Volumes with nothing but a name are omitted."""
        named = (info.name for info in self._volumes.list() if ANONYMOUS_LABEL not in (info.labels or {}))
        names = sorted({*named, *self._volumes.epochs(), *self._replicas.get_all(), *self._volumes.deleted_lineages()})
        if sum(len(name) + _COPY_SIZE for name in names) > MAX_REPORT_SIZE:
            return None
        return {name: copies for name in names if (copies := self.find_copies(name)) not in ([], [VolumeCopy()])}
