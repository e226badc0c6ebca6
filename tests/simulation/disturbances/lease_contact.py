"""Derives from the simulated hosts and links for how long the managers cannot have renewed each node's lease."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from tests.simulation.disturbances.world import World

CHECK_INTERVAL = 1.0  # seconds
RECONNECTION_TIME = 8.0  # seconds of contact until a lease is certainly renewed


class LeaseContact:
    def __init__(self, world: World) -> None:
        self._world = world
        self._outages: dict[str, tuple[float, float]] = {}  # the first and the last time without contact, by host

    def seconds_without_renewal(self, host: str) -> float:
        """Return an upper bound, apart from the age of the last heartbeat."""
        return self._world.loop.now - self._outages[host][0] if host in self._outages else 0.0

    async def run(self) -> None:
        while True:
            await asyncio.sleep(CHECK_INTERVAL)
            now = self._world.loop.now
            for host in self._world.hosts:
                first, last = self._outages.get(host, (now, now))
                if not self._has_contact(host):
                    self._outages[host] = (first, now)
                elif now - last > RECONNECTION_TIME:
                    del self._outages[host]

    def _has_contact(self, host: str) -> bool:
        world = self._world
        daemon = world.daemons[host]
        if (
            daemon.process.is_stalled
            or not daemon.process.disk_responds.is_set()
            or world.loop.now < daemon.reconnects_at
        ):
            return False
        working = [name for name, member in world.consensus.members.items() if member.is_working]
        reachable = (name for name in working if world.network.is_linked(host, name))
        peer_counts = (sum(world.network.is_linked(name, other) for other in working) for name in reachable)
        return any(2 * count > len(world.managers) for count in peer_counts)
