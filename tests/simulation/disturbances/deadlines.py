"""Checks that Shoal acts in time when the application does not survive a failure on its own, and that `status` admits the outage.

Everything is judged from the *quorum side*: a majority of working managers, and the hosts that they reach. The monitor derives it
from the simulated hosts and links, never from what Shoal reports. Without a quorum, nothing is due.
"""

from __future__ import annotations

import asyncio
import math

from common.model.volume_placement import MAX_REPLICATION_LAG
from tests.harness.stop_exceptions import FAILOVER_AFTER, HUNG_DISK_AFTER, NODE_WAIT, RECOVERY_DEADLINE, STATUS_DEADLINE
from tests.simulation.disturbances.application import SITE, STORE, WRITER
from tests.simulation.disturbances.containers import Container
from tests.simulation.disturbances.world import World
from worker.storage.replication.lag import OVERDUE_AFTER

WORKING = "ok"  # the level that `shoal status` prints as "working"
CHECK_INTERVAL = 1.0  # seconds
OUTAGE_FAILOVER_AFTER = 5 * FAILOVER_AFTER  # seconds
STATUS_INTERVAL = 5.0  # seconds between requests for the status, unless the store changes


class DeadlineMonitor:
    """A deadline starts again if another host fails, or if the quorum returns."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._oracle = world.oracle
        self._is_watching = False
        self._side: frozenset[str] = frozenset()  # empty without a quorum
        self._suitable: frozenset[str] = frozenset()  # the hosts of that side that can start a task
        self._changed_at = 0.0  # when a host last joined or left the side
        self._failed_at = 0.0  # when a host last ceased to be suitable, or the first one became so
        self._dead_primary = ""  # the host that ran the store when it went off, until it boots
        self._dead_epoch = 0  # of its data
        self._store_due_since = 0.0  # when the store last ran, or had no working primary
        self._term_with_primary = 0  # the last term in which the primary was on
        self._promised_until = 0.0
        self._last_status = (-math.inf, 0)  # the time of the last request, and the store's index

    def start_step(self, *, is_watched: bool) -> None:
        self._is_watching = is_watched
        self._promised_until = 0.0
        self._suitable = frozenset()
        self._update_side()

    def allow_reboot_promise(self) -> None:
        """Let a failover wait for the promise of a rebooted only manager, because the primary has died without releasing it."""
        self._promised_until = self._world.loop.now + OUTAGE_FAILOVER_AFTER

    async def run(self) -> None:
        while True:
            await asyncio.sleep(CHECK_INTERVAL)
            if self._is_watching:
                await self._check()

    async def _check(self) -> None:
        self._update_side()
        if self._suitable:
            self._check_site()
            self._check_writer()
        if self._suitable and self._world.loop.now >= self._promised_until:
            self._check_failover()
            self._check_store_start()
        if self._side and len(self._side) < len(self._world.hosts):
            await self._check_status()

    # -- the quorum side

    def _update_side(self) -> None:
        now = self._world.loop.now
        side = self._find_side()
        suitable = frozenset(filter(self._can_start_tasks, side))
        if side != self._side:
            self._changed_at = now
        if not self._suitable or not self._suitable <= suitable or not self._side <= side:
            self._failed_at = now
        self._side = side
        self._suitable = suitable

    def _find_side(self) -> frozenset[str]:
        world = self._world
        working = [host for host, member in world.consensus.members.items() if member.is_working]
        sides = (frozenset(other for other in world.hosts if world.network.is_linked(host, other)) for host in working)
        with_quorum = (side for side in sides if 2 * len(side.intersection(working)) > len(world.managers))
        return max(with_quorum, key=len, default=frozenset())

    def _can_start_tasks(self, host: str) -> bool:
        world = self._world
        process = world.daemons[host].process
        if not process.is_alive or process.is_stalled or not process.disk_responds.is_set():
            return False
        return host not in world.network.without_address and host not in self._oracle.shutting_down

    def _find_reachable(self, service_id: str) -> list[Container]:
        return [each for each in self._world.healthy(service_id) if each.runtime.host in self._side]

    # -- the checks

    def _check_site(self) -> None:
        application = self._world.application
        waited = self._world.loop.now - self._failed_at
        if waited < RECOVERY_DEADLINE + application.start_time(SITE):
            return

        count = len({container.slot for container in self._find_reachable(SITE)})
        detail = (
            f"after {waited:.0f} seconds, {count} of the site's {application.site_replicas} tasks are reachable, "
            f"although {', '.join(sorted(self._suitable))} could run them"
        )
        self._oracle.require(count >= application.site_replicas, "service-is-back-in-time", detail)

    def _check_writer(self) -> None:
        """A task that has only just started may have no lease yet. A host whose disk hangs renews its lease until it disconnects."""
        waited = self._world.loop.now - max(self._failed_at, self._changed_at)
        for host, runtime in self._world.runtimes.items():
            has_writer = any(container.service_id == WRITER for container in runtime.list())
            if has_writer and (stall := self._world.disks[host].seconds_stalled()):
                waited = min(waited, stall - HUNG_DISK_AFTER)

        if (
            self._world.has_leases
            and WRITER not in self._oracle.started
            and waited >= FAILOVER_AFTER + RECOVERY_DEADLINE
        ):
            detail = f"after {waited:.0f} seconds, the writer of shared storage is unreachable"
            self._oracle.require(self._find_reachable(WRITER), "writer-is-replaced-in-time", detail)

    def _check_failover(self) -> None:
        world = self._world
        if self._oracle.last_writer in world.network.powered_off:
            self._dead_primary = self._oracle.last_writer
            self._dead_epoch = world.daemons[self._dead_primary].volumes.first.data.epoch
        if self._dead_primary not in world.network.powered_off:
            self._dead_primary = ""
            self._term_with_primary = world.consensus.term
            return

        # Data of a later epoch means that the failover has happened, so `_check_store_start` applies.
        epochs = {host: daemon.volumes.first.data.epoch for host, daemon in world.daemons.items()}
        holders = sorted(host for host in self._suitable if 0 < epochs[host] <= self._dead_epoch)
        waited = world.loop.now - max(self._failed_at, self._changed_at)
        if holders and waited >= self._find_failover_timeout(holders[0]) + RECOVERY_DEADLINE:
            detail = f"{self._dead_primary} has been off for {waited:.0f} seconds, although {holders[0]} has a replica"
            self._oracle.require(self._find_reachable(STORE), "store-fails-over-in-time", detail)

    def _check_store_start(self) -> None:
        """Check that the store runs on a working primary. A promise that has outlived its purpose would hold it back."""
        now = self._world.loop.now
        placement = self._world.placement
        assert placement is not None
        if self._find_reachable(STORE) or placement.primary not in self._suitable:
            self._store_due_since = now
            return

        waited = now - max(self._store_due_since, self._failed_at)
        detail = f"the store has not started for {waited:.0f} seconds, although its primary {placement.primary} works"
        self._oracle.require(waited < RECOVERY_DEADLINE, "store-fails-over-in-time", detail)

    def _find_failover_timeout(self, replica_host: str) -> float:
        """Return the seconds for which the manual lets the managers wait for the dead primary."""
        world = self._world
        lag = self._measure_lag(replica_host)
        if lag > MAX_REPLICATION_LAG.total_seconds():
            return math.inf  # until a user chooses the replica
        if lag > OVERDUE_AFTER:
            return OUTAGE_FAILOVER_AFTER
        if len(world.managers) == 1 and len(world.hosts) - len(self._side) > 1:
            return NODE_WAIT  # an only manager that reaches none of its workers may be the one cut off

        has_restarted = not world.daemons[replica_host].volumes.first.was_contacted
        if has_restarted and world.consensus.term != self._term_with_primary:
            return OUTAGE_FAILOVER_AFTER  # to a new leader, this looks like a power failure of all servers
        return FAILOVER_AFTER

    def _measure_lag(self, replica_host: str) -> float:
        """Return the seconds from the replica's snapshot until the last write."""
        loop = self._world.loop
        age = loop.wall_time() - self._world.daemons[replica_host].volumes.first.data.taken_at
        return age.total_seconds() - (loop.now - self._oracle.write_times[-1])

    async def _check_status(self) -> None:
        world = self._world
        now = world.loop.now
        names = (SITE, STORE, WRITER) if world.application.extras else (SITE, STORE)
        unreachable = [name for name in names if not self._find_reachable(name)]
        if not unreachable or now - self._changed_at < STATUS_DEADLINE:
            return

        requested_at, index = self._last_status
        if now - requested_at < STATUS_INTERVAL and index == len(world.consensus.entries):
            return
        self._last_status = (now, len(world.consensus.entries))

        manager = next(world.managers[host] for host in sorted(self._side) if host in world.managers)
        for name in unreachable:
            status = await manager.request_status(name)
            [service] = status["Services"]
            detail = (
                f"after {now - self._changed_at:.0f} seconds, {name} has no reachable task, but its stack's status is "
                f"{status['Level']}: {service['State']}, {service['Ready']}/{service['Desired']}"
            )
            is_reported = status["Level"] != WORKING and not service["Ready"]
            self._oracle.require(is_reported, "status-reports-outage", detail)
