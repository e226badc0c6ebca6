"""Derives the exceptions of tests/harness/stop_exceptions.py from what a step is about to do, and from where the store's data is."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping

from common.model import VolumePlacement
from tests.harness.stop_exceptions import (
    DEAD_HOST_GRACE_PERIOD,
    FAILOVER_AFTER,
    FENCE_AFTER,
    FREEZE_AFTER,
    HUNG_DISK_AFTER,
    SILENT_NODE_GRACE_PERIOD,
    StopException,
)
from tests.simulation.disturbances.world import World

# Silence starts up to a heartbeat and a probe before a cut. It ends once the node has dialed again, or TCP has retransmitted.
SILENCE_BEFORE_CUT = 2.0  # seconds
SILENCE_AFTER_CUT = 5.0  # seconds
MAX_ELECTION_TIME = 2.0  # seconds


def _outlasts(seconds: float, timeout: float) -> bool:
    """Return whether an outage, with the reconnection that follows it, may reach a timeout."""
    return SILENCE_BEFORE_CUT + seconds + SILENCE_AFTER_CUT >= timeout


class Grants:
    """`durations` hold the seconds of an outage, by host."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._grant = world.oracle.grant

    @property
    def _placement(self) -> VolumePlacement:
        placement = self._world.placement
        assert placement is not None
        return placement

    def _is_only_manager(self, host: str) -> bool:
        return [*self._world.managers] == [host]

    def _permit_replacement(self, exception: StopException, hosts: Iterable[str]) -> None:
        for host in hosts:
            self._grant(exception, [host])
            self._grant(StopException.WITHDRAWAL, self._world.hosts)

    # -- cuts

    def grant_for_cut(self, host: str, durations: Mapping[str, float], *, keeps_address: bool) -> None:
        """Grant the exceptions for cutting `host` off from each other host."""
        silences = self._find_silences(host, durations)
        dead = self._grant_for_silences(host, durations, keeps_address=keeps_address)
        placement = self._placement
        if placement.primary not in silences:
            return

        seconds = silences[placement.primary]
        is_split = host in (placement.primary, *placement.replicas)
        needs_promise = is_split or host in placement.states  # a leftover replica counts
        if needs_promise and _outlasts(seconds, FENCE_AFTER):
            self._grant(StopException.FENCING, [placement.primary])
        if not is_split:
            return  # a primary that still reaches its replica gets its lease there

        if SILENCE_BEFORE_CUT + seconds >= FREEZE_AFTER:
            self._grant(StopException.FREEZE, [placement.primary])
        if placement.primary in dead and _outlasts(seconds, FAILOVER_AFTER):
            self._grant(StopException.FAILOVER, [placement.primary])

    def grant_for_split(self, minority: Collection[str], seconds: float) -> None:
        """Grant the exceptions for cutting these hosts off from the others, which have a quorum."""
        self._grant_for_lost_hosts(minority, seconds, is_replica_lost=not {*minority} >= {*self._placement.replicas})

    def grant_for_link(self, one: str, other: str, seconds: float) -> None:
        """Only a link to the only manager matters, because a node can use any manager, and its primary needs no replica."""
        for manager, host in ((one, other), (other, one)):
            if self._is_only_manager(manager):
                self._grant_for_lost_hosts([host], seconds, is_replica_lost=manager in self._placement.replicas)

    def _grant_for_lost_hosts(self, hosts: Collection[str], seconds: float, *, is_replica_lost: bool) -> None:
        """The managers lose `hosts`. `is_replica_lost` tells whether a primary among them loses its replica too."""
        if SILENCE_BEFORE_CUT + seconds >= DEAD_HOST_GRACE_PERIOD:
            self._permit_replacement(StopException.DEAD_HOST, hosts)
        primary = self._placement.primary
        if primary not in hosts:
            return

        if is_replica_lost and SILENCE_BEFORE_CUT + seconds >= FREEZE_AFTER:
            self._grant(StopException.FREEZE, [primary])
        if {*hosts} >= {*self._placement.states}:
            return  # every node with its data renews its lease
        if _outlasts(seconds, FENCE_AFTER):
            self._grant(StopException.FENCING, [primary])
        if _outlasts(seconds, FAILOVER_AFTER):
            self._grant(StopException.FAILOVER, [primary])

    def grant_for_offline_boot(self, host: str, durations: Mapping[str, float]) -> None:
        """An only manager starts to count when it boots, and the nodes may have just dialed in vain."""
        if self._is_only_manager(host):
            silences = {other: seconds + SILENCE_AFTER_CUT for other, seconds in durations.items()}
            self._grant_for_silences(host, silences, keeps_address=True)

    def _find_silences(self, host: str, durations: Mapping[str, float]) -> Mapping[str, float]:
        """Return for how long the managers miss each node."""
        if self._is_only_manager(host):
            return durations
        return {host: max(seconds for other, seconds in durations.items() if other in self._world.managers)}

    def _grant_for_silences(self, host: str, durations: Mapping[str, float], *, keeps_address: bool) -> list[str]:
        """Return the hosts that the leader may take for dead."""
        silences = self._find_silences(host, durations)
        total_silence = min(silences.values())
        # An only manager suspects its own network if it loses its address or several hosts, until the first one returns.
        may_suspect = self._is_only_manager(host) and (len(silences) > 1 or not keeps_address)
        suspected_for = total_silence if may_suspect and total_silence >= DEAD_HOST_GRACE_PERIOD / 2 else 0
        if keeps_address and SILENCE_BEFORE_CUT + suspected_for >= DEAD_HOST_GRACE_PERIOD:
            self._grant(StopException.WITHDRAWAL, self._world.hosts)

        unexplained = {silent: seconds - suspected_for for silent, seconds in silences.items()}
        if self._may_stay_leader(host, durations):
            unexplained |= durations
        dead = [each for each, seconds in unexplained.items() if SILENCE_BEFORE_CUT + seconds >= DEAD_HOST_GRACE_PERIOD]
        self._permit_replacement(StopException.DEAD_HOST, dead)
        return dead

    def _may_stay_leader(self, host: str, durations: Mapping[str, float]) -> bool:
        """A leader that regains its quorum before an election cannot tell the hosts that it still misses from dead ones."""
        leader = self._world.consensus.leader
        if self._is_only_manager(host) or leader is None or leader.host != host:
            return False
        return min(durations.values()) <= MAX_ELECTION_TIME

    # -- hosts that are off

    def grant_for_power_failure(self, durations: Mapping[str, float]) -> None:
        world = self._world
        placement = self._placement
        primary = placement.primary
        self._permit_replacement(StopException.DEAD_HOST, durations)  # for the tasks that start there after the boot
        if primary in durations:
            world.oracle.cleanly_stopped.discard(primary)
            if _outlasts(durations[primary], FAILOVER_AFTER):
                self._grant(StopException.FAILOVER, [primary])
            return

        surviving_managers = world.managers.keys() - durations.keys()
        if 2 * len(surviving_managers) > len(world.managers):
            return
        could_be_outvoted = 2 * len(surviving_managers) < len(
            world.managers
        )  # the primary cannot tell this from a split
        if could_be_outvoted and not durations.keys().isdisjoint(placement.replicas):
            self._grant(StopException.FREEZE, [primary])
        has_lost_replica = not durations.keys().isdisjoint({*placement.replicas, *placement.states})
        if has_lost_replica and _outlasts(max(durations.values()), FENCE_AFTER):
            self._grant(StopException.FENCING, [primary])

    def grant_for_shutdown(self, host: str, seconds: float) -> None:
        """A volume that has not left its host may fail over, without a loss."""
        if host == self._placement.primary and _outlasts(seconds, FAILOVER_AFTER):
            self._world.oracle.cleanly_stopped.add(host)
            self._grant(StopException.FAILOVER, [host])

    # -- stalls

    def grant_for_daemon_stall(self, host: str, seconds: float) -> None:
        if SILENCE_BEFORE_CUT + seconds >= SILENT_NODE_GRACE_PERIOD:
            self._permit_replacement(StopException.SILENT_NODE, [host])

    def grant_for_disk_stall(self, host: str, seconds: float) -> None:
        """An only manager decides nothing while its disk is stalled, so that stall grants nothing."""
        if seconds < HUNG_DISK_AFTER or self._is_only_manager(host):
            return

        self._permit_replacement(StopException.HUNG_DISK, [host])
        silence = seconds - HUNG_DISK_AFTER
        if _outlasts(silence, FENCE_AFTER):
            self._grant(StopException.FENCING, [host])
        if _outlasts(silence, FAILOVER_AFTER):
            self._grant(StopException.FAILOVER, [host])
