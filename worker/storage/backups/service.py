"""Wires together manual backups, scheduled backups and the repositories that this node hosts."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from common.aio.supervise import run_with_restarts
from common.model import NodeDescription, VolumeState
from common.protocol.wire import Assignments
from common.settings import DaemonSettings
from worker.host.events import EventBus
from worker.membership.membership import NodeMembership
from worker.peers.client import PeerClient
from worker.peers.server import PeerRoute
from worker.storage.backups import status
from worker.storage.backups.from_replica import ReplicaBackupClient, ReplicaBackupServer
from worker.storage.backups.operations import BackupOperations
from worker.storage.backups.repo_store import BackupRepoStore
from worker.storage.backups.repo_sync import BackupRepoSync
from worker.storage.backups.scheduler import BackupScheduler
from worker.storage.replication.quiesce import VolumeQuiescer
from worker.storage.replication.replicator import VolumeReplicator
from worker.volumes.local import LocalVolumeStore


class BackupService:
    def __init__(
        self,
        settings: DaemonSettings,
        events: EventBus,
        volumes: LocalVolumeStore,
        quiescer: VolumeQuiescer,
        replicator: VolumeReplicator,
        peers: PeerClient,
        membership: NodeMembership,
    ) -> None:
        def node() -> str:
            return membership.node_id

        directory = settings.root / "backups"
        self.backups = BackupOperations(
            settings,
            events,
            volumes,
            quiescer,
            peers,
            node,
            lambda: membership.identity.cluster_id or node(),
            recovered_backup_id=lambda: membership.identity.backup_id,
            is_rehearsal=lambda: membership.identity.is_rehearsal,
            blocks_outbound=lambda: membership.identity.blocks_outbound,
            backup_hooks=replicator.with_backup_hooks,
            back_up_from_replica=ReplicaBackupClient(replicator, peers).back_up,
            on_change=replicator.changed.set,
        )
        self._replica_backups = ReplicaBackupServer(self.backups, replicator)
        self.scheduler = BackupScheduler(
            self.backups, directory, node, volumes.epochs, on_change=replicator.changed.set
        )
        self._repo_store = BackupRepoStore(directory, node)
        self._repo_sync = BackupRepoSync(self.backups, self._repo_store, peers, node)

    def routes(self) -> Sequence[PeerRoute]:
        return [*self._repo_store.routes(), self._replica_backups.route()]

    def set_desired(self, assignments: Assignments, *, confirmed: bool) -> None:
        if confirmed:  # targets are not persisted
            placements = {} if self.backups.is_rehearsal() else assignments.homes
            self.scheduler.set_desired(placements, assignments.targets)
            self._repo_sync.set_desired(assignments.targets)

    def describe(self, node: NodeDescription) -> NodeDescription:
        return replace(node, backup_repositories=self._repo_store.summaries)

    def volume_states(self) -> Mapping[str, VolumeState]:
        return status.backup_states(
            self.scheduler.active_plans(), self.backups.in_progress, self.scheduler.list_waits()
        )

    async def run(self) -> None:
        async with asyncio.TaskGroup() as group:
            group.create_task(run_with_restarts("backups", self.scheduler.run), name="backups")
            group.create_task(run_with_restarts("repository sync", self._repo_sync.run), name="repository sync")
            group.create_task(
                run_with_restarts("repository summaries", self._repo_store.update_summaries),
                name="repository summaries",
            )
