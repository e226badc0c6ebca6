"""Reads a cluster backup and determines what a recovery restores, without changing anything."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Mapping, Sequence
from contextlib import aclosing
from datetime import datetime
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from common.backup_keys import parse_backup_key
from common.errors import Conflict, InvalidArgument, NotFound, ShoalError, Unauthorized
from common.model import Target
from common.protocol.cluster_backup import decrypt_backup_with_any
from common.protocol.cluster_recovery import INVENTORY_PATH, BackupInventory, InventoryVolume, RecoverRequest
from worker.images.layout import ImageStorageLayout, remove_tree, translate_disk_full
from worker.membership.manager_api import LocalManagerClient
from worker.storage.backups.operations import BackupOperations
from worker.storage.backups.repository import BackupRepository
from worker.storage.backups.snapshots import BackupSnapshot
from worker.storage.recovery.branches import (
    find_inherited_tags,
    select_branch_history,
)
from worker.storage.recovery.saving import default_backup_passphrase
from worker.storage.recovery.snapshots import (
    STATE_FILE,
    backed_up_cluster_id,
    find_cluster_branches,
    find_services_without_data,
    select_volume_snapshot,
)

_RECREATED_REASON = "it held only project files at the time of the cluster backup, and is recreated from them"


class RepositoryListing(NamedTuple):
    """Pairs an open repository with all its snapshots, oldest first."""

    repository: BackupRepository
    snapshots: Sequence[BackupSnapshot]


class VolumeSource(NamedTuple):
    listing: RepositoryListing
    snapshot: BackupSnapshot


class RecoveryPlan(NamedTuple):
    """Holds the decrypted `backup` from the cluster's `snapshot`, and the decision for each volume and service, by name."""

    repository: BackupRepository
    snapshot: BackupSnapshot
    backup: bytes
    counts: dict[str, int]
    volumes: Mapping[str, VolumeSource]
    skip_reasons: Mapping[str, str]
    recreated_volumes: set[str]
    stopped_services: Mapping[str, str]
    backup_id: str
    other_backup_ids: dict[str, datetime]
    point_in_time: datetime | None
    is_rehearsal: bool
    blocks_outbound: bool


class RecoveryPlanner:
    def __init__(self, backups: BackupOperations, layout: ImageStorageLayout, manager: LocalManagerClient) -> None:
        self._backups = backups
        self._layout = layout
        self._manager = manager

    async def list_repository(self, target: Target) -> RepositoryListing:
        """Open a repository without storing its key on this node. Raises NotFound, Forbidden or Unavailable."""
        repository = self._backups.repository(
            replace(target, key=await self._backups.normalize_key(target, target.key))
        )
        listing = asyncio.create_task(repository.list_snapshots())
        try:
            await repository.restic.verify_access()  # in parallel, because only this call gives up on a server quickly
            return RepositoryListing(repository, await listing)
        finally:
            listing.cancel()
            await asyncio.gather(listing, return_exceptions=True)

    async def plan(
        self, request: RecoverRequest, source: RepositoryListing, snapshot: BackupSnapshot, latest: datetime | None
    ) -> RecoveryPlan:
        """Plan the recovery of the cluster in `snapshot`, with the volumes as they were at `latest`. Raises ShoalError."""
        backup = await self._read_state(source.repository, snapshot, request)
        inventory = msgspec.json.decode(await self._manager.call("POST", INVENTORY_PATH, backup), type=BackupInventory)
        known = {volume.name for volume in inventory.volumes}
        if unknown := sorted({*request.exclude_volumes} - known):
            raise InvalidArgument(f"cannot exclude volume {unknown[0]}: the backed-up cluster has no such volume")
        included = [volume for volume in inventory.volumes if volume.name not in request.exclude_volumes]
        others = await self._list_other_targets(included, inventory.other_targets)
        cluster_id = backed_up_cluster_id(snapshot)
        branches = find_cluster_branches(source.snapshots, cluster_id)
        branch = next(branch for branch in branches.values() if snapshot in branch.backups)
        inherited = find_inherited_tags(inventory.branches, branches)
        own_tags = branch.cluster_tags
        origins = {*own_tags, *inherited}

        volumes, skip_reasons = {}, dict.fromkeys(request.exclude_volumes, "it is excluded")
        recreated = set()
        for volume in included:
            listing = others.get(volume.target, source)
            history = select_branch_history(listing.snapshots, cluster_id, own_tags, inherited)
            try:
                selected = select_volume_snapshot(history, volume, origins, snapshot.time, latest)
                volumes[volume.name] = VolumeSource(listing, selected)
            except (NotFound, Conflict) as error:
                if volume.is_reproducible and isinstance(error, NotFound):
                    recreated.add(volume.name)
                    skip_reasons[volume.name] = _RECREATED_REASON
                elif volume.services or volume.target or volume.lineage:  # omit, for example, anonymous volumes
                    skip_reasons[volume.name] = error.message
        for name in _find_newer_volumes(source.snapshots, snapshot, own_tags) - known:
            skip_reasons[name] = "it is newer than the cluster backup"
        stopped = find_services_without_data(inventory, {*volumes, *recreated})
        return RecoveryPlan(
            source.repository,
            snapshot,
            backup,
            inventory.counts,
            volumes,
            skip_reasons,
            recreated,
            stopped,
            backup_id=branch.id,
            other_backup_ids={id: other.last_backup_at for id, other in branches.items() if other is not branch},
            point_in_time=latest,
            is_rehearsal=request.rehearse,
            blocks_outbound=request.blocks_outbound,
        )

    async def _read_state(
        self, repository: BackupRepository, snapshot: BackupSnapshot, request: RecoverRequest
    ) -> bytes:
        """Return the decrypted backup. Raises Unauthorized."""
        with translate_disk_full("the cluster backup"):
            directory = self._layout.create_upload_dir()
        try:
            async with aclosing(repository.extract(snapshot, directory, only=STATE_FILE, use_reserve=True)) as messages:
                async for _ in messages:
                    pass
            encrypted = await asyncio.to_thread((directory / STATE_FILE).read_bytes)
        except FileNotFoundError:
            raise InvalidArgument(
                f"snapshot {snapshot.id[:8]} contains no cluster state: choose an older backup with --at"
            ) from None
        finally:
            await remove_tree(directory)

        candidates = [*request.passphrases]
        if passphrase := parse_backup_key(request.key).passphrase:
            candidates.append(passphrase.encode())
        candidates.append(default_backup_passphrase(repository.target))
        try:
            return await asyncio.to_thread(decrypt_backup_with_any, encrypted, candidates)
        except Unauthorized:
            problem = "incorrect passphrase" if request.passphrases else "it has a passphrase that this key lacks"
            raise Unauthorized(
                f"cannot decrypt the cluster state: {problem}. Pass the key that the target had at the time of the backup or, "
                "if the schedule had its own passphrase, --passphrase-file"
            ) from None

    async def _list_other_targets(
        self, volumes: Sequence[InventoryVolume], targets: Mapping[str, Target]
    ) -> dict[str, RepositoryListing]:
        """Open the targets of volumes that were not backed up to the same target as the cluster."""
        listings = {}
        for name in sorted({volume.target for volume in volumes} & targets.keys()):
            try:
                listings[name] = await self.list_repository(targets[name])
            except ShoalError as error:
                flags = " ".join(f"--exclude-volume {volume.name}" for volume in volumes if volume.target == name)
                raise type(error)(
                    f"cannot read backup target {name}: {error.message}. To recover without its volumes, pass {flags}"
                ) from None
        return listings


def _find_newer_volumes(
    snapshots: Sequence[BackupSnapshot], cluster_backup: BackupSnapshot, cluster_tags: Collection[str]
) -> set[str]:
    """Return the names of the volumes that the cluster backed up after its own backup."""
    own = (item for item in snapshots if item.is_volume and item.cluster_tag in cluster_tags)
    return {item.volume for item in own if item.time > cluster_backup.time}
