"""Changes the role of a volume's data on this node: promotes it, demotes it, sets it aside or deletes it.

Data is deleted or overwritten only if it was handed over, or is a replica that the primary's history includes.
Anything else is set aside.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Awaitable, Callable
from pathlib import Path

import structlog

from common.aio.shielded_thread import await_shielded
from common.errors import Conflict, Unavailable
from common.ids import random_hex_id
from common.model import VolumePlacement
from common.model.volume_copy import DELETED, REPLICA, VOLUME, VolumeCopy, awaits_adoption, select_primary_copy
from common.model.volume_placement import DivergedReplica
from worker.host.locks import KeyedLocks
from worker.storage.replication.change_check import compute_tree_signature
from worker.storage.replication.inventory import VolumeInventory, describe_replica
from worker.storage.replication.quiesce import VolumeQuiescer
from worker.storage.replication.replica_store import ReplicaMetadata, VolumeReplicaStore
from worker.storage.replication.sync import VolumeSyncResult
from worker.volumes.base import labels_for_replica
from worker.volumes.epoch_record import VolumeEpochRecord, new_lineage_id
from worker.volumes.history import VolumeHistory
from worker.volumes.local import LocalVolumeStore
from worker.volumes.pool.space import free_bytes

_MIN_BYTES_FOR_DEMOTION = 1 << 20  # for a replica's directories and metadata

log = structlog.get_logger()


class VolumeRoles:
    """Applies placements to the local data.

    `locks` serialize work on each volume. `release_volume` waits until no stopping task uses a volume.
    """

    def __init__(
        self,
        volumes: LocalVolumeStore,
        replicas: VolumeReplicaStore,
        locks: KeyedLocks,
        quiescer: VolumeQuiescer,
        release_volume: Callable[[str], Awaitable[None]],
        wait_until_promotable: Callable[[str], Awaitable[None]],
        on_change: Callable[[], None],
    ) -> None:
        self.inventory = VolumeInventory(volumes, replicas)
        self._volumes = volumes
        self._replicas = replicas
        self._locks = locks
        self._quiescer = quiescer
        self._release_volume = release_volume
        self._wait_until_promotable = wait_until_promotable
        self._on_change = on_change

    # -- on the primary

    def _select_copy(self, placement: VolumePlacement) -> VolumeCopy | None:
        return select_primary_copy(placement, self.inventory.find_copies(placement.spec.name))

    def _needs_revert(self, placement: VolumePlacement) -> bool:
        """Return whether the managers have made this node the primary so that it reinstates a set-aside volume."""
        return not placement.move_target and placement.revert_to in self._volumes.epoch_records()

    def awaits_managers(self, placement: VolumePlacement) -> bool:
        """Return whether the placement is about to change, because the managers lack this node's report or that of another."""
        if placement.unverified or not placement.tracks_lineage:
            return placement.unverified
        if (copy := self._select_copy(placement)) is not None:
            return awaits_adoption(placement, copy)
        deleted = VolumeCopy(kind=DELETED, lineage=placement.lineage)
        may_restart = placement.spec.reprovision or deleted in self.inventory.find_copies(placement.spec.name)
        return bool(placement.lineage) and may_restart and not placement.states and not placement.revert_to

    async def prepare_for_sync(self, placement: VolumePlacement) -> bool:
        """Return whether the local volume holds the placement's data, and record its epoch if so. No other data is replicated."""
        copy = self._select_copy(placement)
        if copy is None or copy.kind != VOLUME or self.awaits_managers(placement) or self._needs_revert(placement):
            return False
        if self.needs_promotion(placement):
            await self.promote(placement)
        return True

    def needs_promotion(self, placement: VolumePlacement) -> bool:
        """Return whether the primary has the volume's data, but not yet as a volume of the current epoch."""
        if self._needs_revert(placement):
            return True
        copy = self._select_copy(placement)
        if copy is None or self.awaits_managers(placement):
            return False
        return copy.kind == REPLICA or copy.epoch != placement.epoch or copy.restored or not copy.lineage

    async def prepare_for_task(self, placement: VolumePlacement) -> None:
        """Make the volume usable for a task on its primary. Raises Unavailable if the task would get empty or older data."""
        name, copy = placement.spec.name, self._select_copy(placement)
        if self.awaits_managers(placement):
            raise Unavailable(
                f"the managers have not confirmed that this node has the current data of volume {name}",
                ("volume", name),
            )
        if (
            copy is None
            and not self._needs_revert(placement)
            and (placement.lineage or placement.states or self._replicas.get(name))
        ):
            remedy = ": waiting for failover to a replica" if placement.states else ""
            raise Unavailable(f"the data of volume {name} no longer exists on this node{remedy}", ("volume", name))
        if self.needs_promotion(placement) or (
            copy and copy.handed_to
        ):  # otherwise avoid the lock, which a sync may hold
            await self.promote(placement)

    async def promote(self, placement: VolumePlacement) -> None:
        """Make the selected local copy the volume of the current epoch."""
        name = placement.spec.name
        async with self._locks[name], self._replicas.locks[name]:
            replica = await self._replicas.recover(name)
            copy = self._select_copy(placement)
            if self._needs_revert(placement):
                await self._vacate_name(placement)
                await self._replicas.delete(name)  # the previous primary sets the same data aside
                await self._volumes.reinstate_volume(placement.revert_to, name, placement.epoch)
            elif replica is not None and copy is not None and copy.kind == REPLICA:
                await self._vacate_name(placement)
                record = VolumeEpochRecord(
                    epoch=placement.epoch, lineage=replica.lineage or placement.lineage or new_lineage_id()
                )
                await self._convert_replica(name, name, replica, record)
                log.info(
                    "promoted replica to primary", volume=name, home=placement.epoch, taken=replica.taken_at.isoformat()
                )
            elif copy is not None:
                if replica is not None and (
                    copy.restored or not copy.belongs_to(replica.lineage) or copy.epoch < replica.epoch
                ):
                    await self._set_replica_aside(placement, replica)
                await self._replicas.delete(name)  # it is older than the volume, or incomplete
                self._volumes.record_epoch(name, placement.epoch, lineage=placement.lineage)
        self._on_change()

    async def _vacate_name(self, placement: VolumePlacement) -> None:
        await self._wait_until_promotable(name := placement.spec.name)
        if name in self._volumes.names():
            await self._release_volume(name)
            await self._volumes.vacate_name(name, placement.epoch)

    async def _convert_replica(self, name: str, to: str, replica: ReplicaMetadata, record: VolumeEpochRecord) -> None:
        # Earlier releases store no history, so their replicas are ordered only by epoch.
        history = replica.history if replica.history.head else VolumeHistory(first_epoch=record.epoch)
        await self._volumes.create_from_replica(to, self._replicas.data_dir(name), replica.labels, record, history)
        await self._replicas.delete(name)

    async def _set_replica_aside(
        self, placement: VolumePlacement, replica: ReplicaMetadata, diverged: DivergedReplica | None = None
    ) -> None:
        name = placement.spec.name
        aside = self._volumes.choose_set_aside_name(name, placement.epoch)
        record = VolumeEpochRecord(epoch=replica.epoch, lineage=replica.lineage, original_name=name, diverged=diverged)
        await self._convert_replica(name, aside, replica, record)
        log.warning("set aside a replica that the current data does not supersede", volume=name, aside=aside)

    def find_history(self, name: str) -> VolumeHistory:
        """Return the history of this node's newest copy, which may still await its promotion. Raises Unavailable."""
        replica = self._replicas.get(name)
        epoch = self._volumes.epochs().get(name, 0)
        if replica is not None and replica.epoch > epoch:
            return replica.history
        if not epoch:
            raise Unavailable(f"this node has no data of volume {name}", ("volume", name))
        return self._volumes.read_history(name)

    # -- on other nodes

    def is_stale(self, placement: VolumePlacement) -> bool:
        """Return whether this node has the volume from an epoch in which it was the primary, and that epoch has ended."""
        record = self._volumes.epoch_records().get(placement.spec.name)
        return record is not None and not record.restored_at and 0 < record.epoch < placement.epoch

    async def demote(self, placement: VolumePlacement, size: int, last_sync: VolumeSyncResult | None) -> None:
        """Turn a former primary's volume into a replica if the new primary received all of its data. Otherwise, set it aside."""
        name, volumes = placement.spec.name, self._volumes
        async with self._locks[name], self._replicas.locks[name]:
            if not self.is_stale(placement):
                return
            await self._release_volume(name)
            record = volumes.epoch_records()[name]
            handover = record.handover
            if (
                handover is None
                or not handover.has_led_to(placement)
                or placement.chosen
                or self._quiescer.has_writer_since(name, handover.at)
                or self._is_ahead_of_replica(name, record.epoch)
            ):
                aside = await volumes.rename_stale_volume(name, placement.epoch)
                log.warning("set aside volume data from a former primary", volume=name, aside=aside)
                return
            if free_bytes(os.statvfs(volumes.replicas_dir.parent)) < _MIN_BYTES_FOR_DEMOTION:
                await volumes.discard(name)
                log.info("deleted a moved volume, because the disk is too full for a replica", volume=name)
                return
            metadata = ReplicaMetadata(
                id=await self._identify_snapshot(name, last_sync),
                lineage=record.lineage,
                epoch=record.epoch,
                taken_at=handover.at,
                size=size,
                history=volumes.read_history(name),
                labels=labels_for_replica(volumes.get(name)),
            )
            await self._replicas.convert_volume_to_replica(name, metadata, lambda path: volumes.move_out(name, path))

    def _is_ahead_of_replica(self, name: str, epoch: int) -> bool:
        """Return whether the new primary has already sent a replica that lacks writes of the local volume."""
        replica = self._replicas.get(name)
        if replica is None or replica.history.head is None:
            return False
        return not replica.history.includes(self._volumes.read_history(name).head, epoch)

    async def _identify_snapshot(self, name: str, last_sync: VolumeSyncResult | None) -> str:
        """Return the last sync's snapshot ID if the volume is unchanged since. With a new ID, the next primary compares all data."""
        signature = await asyncio.to_thread(compute_tree_signature, Path(self._volumes.get(name).mountpoint))
        if last_sync is not None and signature is not None and signature == last_sync.signature:
            return last_sync.snapshot_id
        return random_hex_id()[:16]

    async def prepare_replica(
        self, placement: VolumePlacement, lineage: str, history: VolumeHistory
    ) -> ReplicaMetadata | None:
        """Allow a sync of `lineage`, and return the snapshot that it starts from. Raises Conflict if its epoch is later.

        A replica that the primary's `history` does not include is set aside.
        """
        name = placement.spec.name
        async with self._replicas.locks[name]:
            last_complete = self._replicas.get(name)
            recovered = await self._replicas.prepare_for_sync(name)
            replica = recovered or last_complete  # a replica whose recovery fails may still have the newest writes
            self._volumes.expire_restore(name)
            if replica is not None and not describe_replica(replica).belongs_to(lineage):
                await self._set_replica_aside(placement, replica, _find_forgotten_lineage(replica, lineage, placement))
                return await self._replicas.prepare_for_sync(name)
            if replica is not None and replica.epoch > placement.epoch and placement.tracks_lineage:
                raise Conflict(
                    f"this node's replica of volume {name} is newer than the primary's data", ("volume", name)
                )
            if replica is not None and (diverged := _find_divergence(replica, history)):
                await await_shielded(self._set_replica_aside(placement, replica, diverged))
                return await self._replicas.prepare_for_sync(name)
            return recovered

    def needs_primary_history(self, placement: VolumePlacement) -> bool:
        """Return whether `drop_replica` could delete writes that the primary lacks."""
        replica = self._replicas.get(placement.spec.name)
        if replica is None or replica.history.head is None or placement.pending_removal or placement.retired:
            return False
        return replica.lineage == placement.lineage

    async def drop_replica(self, placement: VolumePlacement, history: VolumeHistory | None) -> None:
        """Remove the replica of a node that is no longer a replica node, unless the managers may still need it."""
        name = placement.spec.name
        if name not in self._replicas.get_all():
            return
        async with self._replicas.locks[name]:
            replica = self._replicas.get(name)
            if replica is None or _is_being_removed(replica, placement):
                await self._replicas.delete(name)
            elif placement.pending_removal:
                await self._set_replica_aside(placement, await self._replicas.recover(name) or replica)
            elif placement.unverified or (replica.lineage and placement.tracks_lineage and not placement.lineage):
                return
            elif not describe_replica(replica).belongs_to(placement.lineage):
                diverged = _find_forgotten_lineage(replica, placement.lineage, placement)
                await self._set_replica_aside(placement, await self._replicas.recover(name) or replica, diverged)
            elif replica.epoch > placement.epoch:
                return
            elif diverged := _find_divergence(replica, history):
                await self._set_replica_aside(placement, await self._replicas.recover(name) or replica, diverged)
            else:
                await self._replicas.delete(name)
        self._on_change()


def _is_being_removed(replica: ReplicaMetadata, placement: VolumePlacement) -> bool:
    """Return whether a removal covers the replica. Restored managers may repeat the removal of an earlier volume."""
    lineage = placement.lineage or placement.removed_lineage
    is_known = describe_replica(replica).belongs_to(lineage) and replica.epoch <= placement.epoch
    return placement.pending_removal and is_known


def _find_divergence(replica: ReplicaMetadata, history: VolumeHistory | None) -> DivergedReplica | None:
    """Describe the replica if it has writes that the primary's `history` lacks. Earlier releases record no history."""
    head = replica.history.head
    if history is None or head is None or history.includes(head, replica.epoch):
        return None
    forked_at = history.find_fork_time(replica.history)
    return DivergedReplica(lineage=replica.lineage, epoch=replica.epoch, number=head.number, forked_at=forked_at)


def _find_forgotten_lineage(
    replica: ReplicaMetadata, lineage: str, placement: VolumePlacement
) -> DivergedReplica | None:
    """Describe a replica of another lineage, unless the managers replaced that lineage, which starts a later epoch."""
    head = replica.history.head
    if head is None or replica.epoch < placement.epoch:
        return None
    return DivergedReplica(lineage=lineage, epoch=replica.epoch, number=head.number)
