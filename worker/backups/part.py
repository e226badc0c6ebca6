"""Wires together manual backups, scheduled backups and the repositories that this node hosts."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Mapping, Sequence

from common.checkup import Finding
from common.lasting import supervise
from common.model import Target, VolumeHome, VolumeState
from worker.backups import telling
from worker.backups.backups import BackupOperations
from worker.backups.care import RepoSync
from worker.backups.depot import RepoStore
from worker.backups.elsewhere import ReplicaBackups
from worker.backups.plans import BackupScheduler
from worker.copies.part import VolumeReplicator
from worker.membership.membership import Membership
from worker.node.node import Engine
from worker.sharing.server import PeerRoute


class BackupService:
    def __init__(self, engine: Engine, copies: VolumeReplicator, membership: Membership) -> None:
        def node() -> str:
            return membership.node_id

        folder, peers = engine.settings.root / "backups", engine.sharing.peers
        self.backups = BackupOperations(engine, node, lambda: membership.identity.cluster_id or node())
        self._replica_backups = ReplicaBackups(self.backups, copies, peers)
        self.backups.back_up_from_replica = self._replica_backups.back_up
        self.backups.backup_hooks = copies.backup_hooks
        self.scheduler = BackupScheduler(self.backups, folder, node, engine.volumes.epochs)
        self.scheduler.on_change = self.backups.on_change = copies.changed.set
        self._repo_store = RepoStore(folder, node)
        self._repo_sync = RepoSync(self.backups, self._repo_store, peers, node)

    def routes(self) -> Sequence[PeerRoute]:
        """Return the routes to serve on the peer port."""
        return [*self._repo_store.routes(), self._replica_backups.route()]

    def set_desired(self, homes: Mapping[str, VolumeHome], targets: Mapping[str, Target]) -> None:
        """Apply this node's assignments: placements by ID and targets by name."""
        self.scheduler.set_desired(homes, targets)
        self._repo_sync.set_desired(targets)

    def states(self) -> Mapping[str, VolumeState]:
        return telling.backup_states(self.scheduler.active_plans(), self.backups.in_progress)

    def findings(self) -> Sequence[Finding]:
        return [*telling.backup_findings(self.scheduler.active_plans(), time.time()), *self._repo_sync.findings()]

    async def run(self) -> None:
        async with asyncio.TaskGroup() as group:
            group.create_task(supervise("backups", self.scheduler.run), name="backups")
            group.create_task(supervise("kept backups", self._repo_sync.run), name="kept backups")
