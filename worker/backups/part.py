"""Backups, as the rest of the daemon uses them: by people's commands, by plans, and those that this node keeps for others."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Mapping, Sequence

from common.checkup import Finding
from common.lasting import lasting
from common.model import Target, VolumeHome, VolumeState
from worker.backups import telling
from worker.backups.backups import Backups
from worker.backups.care import Care
from worker.backups.depot import Depot
from worker.backups.elsewhere import Elsewhere
from worker.backups.plans import Plans
from worker.copies.part import Copies
from worker.membership.membership import Membership
from worker.node.node import Engine
from worker.sharing.server import PeerRoute


class Saving:
    def __init__(self, engine: Engine, copies: Copies, membership: Membership) -> None:
        def node() -> str:
            return membership.node_id

        folder, peers = engine.settings.root / "backups", engine.sharing.peers
        self.backups = Backups(engine, node, lambda: membership.identity.cluster_id or node())
        self._elsewhere = Elsewhere(self.backups, copies, peers)
        self.backups.copies = self._elsewhere.save
        self.backups.prepared = copies.prepared
        self.plans = Plans(self.backups, folder, node, engine.volumes.numbers)
        self.plans.changed = self.backups.changed = copies.changed.set
        self._depot = Depot(folder, node)
        self._care = Care(self.backups, self._depot, peers, node)

    def routes(self) -> Sequence[PeerRoute]:
        """For the peer port."""
        return [*self._depot.routes(), self._elsewhere.route()]

    def want(self, homes: Mapping[str, VolumeHome], targets: Mapping[str, Target]) -> None:
        """What the managers have assigned to this node, by id and by name."""
        self.plans.want(homes, targets)
        self._care.want(targets)

    def states(self) -> Mapping[str, VolumeState]:
        return telling.states(self.plans.followed(), self.backups.running)

    def findings(self) -> Sequence[Finding]:
        return [*telling.findings(self.plans.followed(), time.time()), *self._care.findings()]

    async def run(self) -> None:
        async with asyncio.TaskGroup() as group:
            group.create_task(lasting("backups", self.plans.run), name="backups")
            group.create_task(lasting("kept backups", self._care.run), name="kept backups")
