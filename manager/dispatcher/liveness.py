"""Records when nodes were last heard, and applies the decisions of manager/dispatcher/failure_detection.py.

Each manager receives the heartbeats of its own sessions, and followers forward them to the leader (heartbeat_forwarder.py). Only the
leader marks nodes as down. It may have missed heartbeats before an election, a freeze or a failed commit, so it restarts the grace
period for every node after each of them, and a brief outage reschedules nothing.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Mapping
from typing import NamedTuple

import structlog
from msgspec.structs import replace

from common.aio.timeouts import IDLE_POLL_INTERVAL
from common.errors import NoSpace, Unavailable
from common.model import SECOND, Cluster, Node, NodeStatus
from common.model.node import MAX_CUT_OFF_WAIT
from manager.dispatcher.failure_detection import (
    NEVER,
    SUSPICION_RATIO,
    CutOffWait,
    FailureDecision,
    LocalManager,
    Observations,
    RecordedTimes,
    detect_failures,
)
from manager.dispatcher.heartbeat_acks import HeartbeatAcks
from manager.dispatcher.host_probes import HostProbe, HostProber
from manager.dispatcher.readiness import ManagerReadiness
from manager.dispatcher.remote.managers import LeaderHeartbeatAck
from manager.dispatcher.sole_node import is_sole_node, sleep_until_check_or_join
from manager.store.base import PutObject, Store, StoreView
from manager.store.leadership import run_while_leader
from manager.store.retry import commit_batch

DEFAULT_GRACE_PERIOD = 5.0  # seconds without a heartbeat before a node is down
HEARTBEATS_PER_GRACE_PERIOD = 5
MIN_HEARTBEAT_INTERVAL = 0.3  # seconds; kept short because a dead host is detected by the next heartbeat
CLUSTER_HEARTBEAT_RATE = 1000  # per second; larger clusters send less often, down to HEARTBEATS_PER_GRACE_PERIOD
MANAGER_HEARTBEAT_RATE = 4000  # per second; takes precedence over HEARTBEATS_PER_GRACE_PERIOD
CHECKS_PER_GRACE_PERIOD = 20  # scans of all nodes and all sessions
SOLE_NODE_GRACE_PERIOD = CHECKS_PER_GRACE_PERIOD * IDLE_POLL_INTERVAL  # seconds
BATCH_SIZE = 100  # nodes per commit

log = structlog.get_logger()


def heartbeat_grace_period(view: StoreView) -> float:
    """Return the seconds without a heartbeat after which a node is down."""
    cluster = next(iter(view.all(Cluster)), None)
    return cluster.spec.dispatcher.heartbeat_period / SECOND if cluster else DEFAULT_GRACE_PERIOD


def effective_grace_period(store: Store) -> float:
    """Return the grace period that managers enforce. A sole node gets a longer one, in line with its rare heartbeats."""
    grace = heartbeat_grace_period(store.view())
    return max(grace, SOLE_NODE_GRACE_PERIOD) if is_sole_node(store) else grace


class HeartbeatTiming(NamedTuple):
    """Holds a worker's heartbeat interval, and the response timeout after which it tries another manager, in seconds."""

    interval: float
    timeout: float


def current_heartbeat_timing(view: StoreView, sessions: int) -> HeartbeatTiming:
    return compute_heartbeat_timing(heartbeat_grace_period(view), view.count(Node), sessions)


def session_heartbeat_timing(store: Store, sessions: int) -> HeartbeatTiming:
    if is_sole_node(store):
        return HeartbeatTiming(IDLE_POLL_INTERVAL, 2.2 * IDLE_POLL_INTERVAL)
    return current_heartbeat_timing(store.view(), sessions)


def compute_heartbeat_timing(grace: float, nodes: int, sessions: int) -> HeartbeatTiming:
    """Compute the heartbeat timing from the grace period in seconds, the cluster size and the manager's session count."""
    interval = min(grace / HEARTBEATS_PER_GRACE_PERIOD, max(MIN_HEARTBEAT_INTERVAL, nodes / CLUSTER_HEARTBEAT_RATE))
    interval = min(max(interval, sessions / MANAGER_HEARTBEAT_RATE), grace * 0.4)
    return HeartbeatTiming(interval, max(2.2 * interval, min(2.0, grace * 0.4)))


class ActiveTimeClock:
    """A clock, in seconds, that excludes any period longer than `gap` during which this process was suspended or hung."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._last_read = clock()
        self._stalled_seconds = 0.0
        self.gap = DEFAULT_GRACE_PERIOD

    def __call__(self) -> float:
        now = self._clock()
        if now - self._last_read > self.gap:
            self._stalled_seconds += now - self._last_read
        self._last_read = now
        return now - self._stalled_seconds


class NodeLiveness:
    """Records heartbeats and updates node statuses. `clock` is monotonic and returns seconds.

    `probe_host` returns whether the host at a host:port responds. Without it, no host does. `is_address_missing` returns whether this
    manager's advertised address has left its interface.
    """

    def __init__(
        self,
        store: Store,
        clock: Callable[[], float],
        readiness: ManagerReadiness,
        manager: LocalManager | None = None,
        probe_host: HostProbe | None = None,
        is_address_missing: Callable[[], bool] = lambda: False,
    ) -> None:
        self.acks = HeartbeatAcks(store, clock)
        self._store = store
        self._clock = clock
        self._readiness = readiness
        self._manager = manager or LocalManager()
        self._prober = HostProber(probe_host, clock, self._record_host_response)
        self._is_address_missing = is_address_missing

        self._times = RecordedTimes(listening_since=clock())
        self._wait = CutOffWait()
        self._last_check = clock()
        self._grace_period = 0.0  # grace period at the previous check

        # The ages on which failovers depend use the active clock.
        self._active_clock = ActiveTimeClock(clock)
        self._last_heartbeat_active: dict[str, float] = {}
        self._reconnected: set[str] = set()  # node IDs
        self._contact_start: dict[str, float] = {}  # end of each node's last silence
        self._max_contact_gap = DEFAULT_GRACE_PERIOD  # a longer silence interrupts the contact with a node
        self._term = 0
        self._term_start = 0.0

    async def run(self) -> None:
        """Detect failed nodes and confirm the leadership, while this manager is the leader."""
        async with asyncio.TaskGroup() as group:
            group.create_task(run_while_leader(self._store, self._run_failure_detector), name="failure detector")
            group.create_task(self.acks.run(), name="leadership confirmation")

    # -- recording

    def record_heartbeats(self, nodes: Iterable[str]) -> LeaderHeartbeatAck:
        """Record heartbeats for these nodes, and return the receipt for the manager that forwarded them."""
        for node_id in nodes:
            self.record_heartbeat(node_id)
        return self.acks.make_receipt()

    def record_heartbeat(self, node_id: str) -> None:
        now = self._clock()
        if self._manager.is_remote(node_id):
            self._record_remote_heartbeat(node_id, now)
        self._times.heartbeats[node_id] = now

        if self.heartbeat_age(node_id) > self._max_contact_gap:
            self._contact_start[node_id] = self._active_clock()
        self._last_heartbeat_active[node_id] = self._active_clock()

    def record_session_heartbeat(self, node_id: str) -> None:
        self._reconnected.add(node_id)

    def has_reconnected(self, node_id: str) -> bool:
        """Return whether the node has sent this process a heartbeat. Unlike a Hello, that proves that it has begun a session."""
        return node_id in self._reconnected

    def _record_remote_heartbeat(self, node_id: str, now: float) -> None:
        times = self._times
        if now - max(times.remote_heartbeat, times.listening_since) >= self._grace_period * SUSPICION_RATIO:
            times.contact_regained = now
        if now - times.heartbeats.get(node_id, NEVER) >= self._grace_period:
            times.node_returned = now
        times.remote_heartbeat = now

    def _record_host_response(self, node_id: str) -> None:
        now = self._clock()
        self._times.host_responses[node_id] = now
        self._times.remote_host_response = now

    def restart_grace_period(self) -> None:
        self._times.listening_since = self._clock()

    def restart_grace_if_stalled(self, grace: float) -> None:
        """Restart the grace period if heartbeats may have been missed.

        That is the case if this check is late, if the manager is not ready, or if the period was shortened and the workers do not
        know yet.
        """
        now = self._clock()
        self._active_clock.gap = grace / CHECKS_PER_GRACE_PERIOD + grace / HEARTBEATS_PER_GRACE_PERIOD
        self.leader_age()  # starts the count for a new term

        is_late = now - self._last_check > self._active_clock.gap
        if is_late or grace < self._grace_period or self._readiness.unready_reason:
            self.restart_grace_period()
        self._last_check = now
        self._grace_period = grace

    # -- ages

    def heartbeat_age(self, node_id: str) -> float:
        """Return a lower bound on the seconds since any manager received a heartbeat from the node.

        Returns 0 on a follower. The count restarts with each term and excludes time during which this process was not running.

        A decision based on this value must be committed with `leading`, together with a `PutObject` of the unchanged down node. The
        commit then fails if the node has returned in the meantime.
        """
        leader_age = self.leader_age()
        return min(leader_age, self._active_clock() - self._last_heartbeat_active.get(node_id, 0.0))

    def contact_age(self, node_id: str) -> float:
        """Return the seconds for which this leader has continuously received heartbeats from the node, or 0 if it is silent.

        A node whose heartbeats continue through an election counts from the start of the term, like the silence of a failed node.
        """
        if self.heartbeat_age(node_id) > self._max_contact_gap:
            return 0.0
        return min(self.leader_age(), self._active_clock() - self._contact_start.get(node_id, 0.0))

    def leader_age(self) -> float:
        """Return the seconds for which this process has run as the leader of the current term, or 0 on a follower."""
        term, now = self._store.term(), self._active_clock()
        if term != self._term:
            self._term, self._term_start = term, now
        return now - self._term_start if term else 0.0

    # -- failure detection

    async def _run_failure_detector(self) -> None:
        self.restart_grace_period()
        self._last_check = self._clock()
        async with asyncio.TaskGroup() as probes:
            while True:
                await self._check_nodes(probes)
                grace = heartbeat_grace_period(self._store.view())
                await sleep_until_check_or_join(self._store, grace / CHECKS_PER_GRACE_PERIOD)

    async def _check_nodes(self, probes: asyncio.TaskGroup) -> None:
        view = self._store.view()
        grace = effective_grace_period(self._store)
        self.restart_grace_if_stalled(grace)
        slowest_timing = current_heartbeat_timing(view, sessions=view.count(Node))
        self._max_contact_gap = max(DEFAULT_GRACE_PERIOD, slowest_timing.timeout)

        decision = self.decide(view, grace)
        self._prober.start_probes(decision.probes, probes)
        await self._commit_statuses(decision.statuses)

    def decide(self, view: StoreView, grace: float) -> FailureDecision:
        """Record the facts that have no event of their own, and return what follows from all recorded times."""
        now = self._clock()
        times = self._times
        if self._is_address_missing():
            times.address_missing = now
        for node in view.all(Node):
            if node.id not in times.heartbeats:
                times.first_seen.setdefault(node.id, now)

        decision = detect_failures(view, Observations(now, grace, self._manager, times, self._wait))
        if decision.wait.started_at != self._wait.started_at:
            log.warning(
                "this manager reaches no other node, waiting before it marks them down", seconds=MAX_CUT_OFF_WAIT
            )
        self._wait = decision.wait
        return decision

    async def _commit_statuses(self, statuses: Mapping[str, NodeStatus]) -> None:
        changes = [*statuses.items()]
        try:
            for start in range(0, len(changes), BATCH_SIZE):
                batch = dict(changes[start : start + BATCH_SIZE])
                await commit_batch(self._store, batch, _status_changes, leading=True)
        except (Unavailable, NoSpace):
            self.restart_grace_period()  # heartbeats may have been blocked too


def _status_changes(view: StoreView, statuses: Mapping[str, NodeStatus]) -> list[PutObject]:
    """Return the updates. A node may have reported or ended a shutdown since the `statuses` were computed."""
    nodes = filter(None, (view.get(Node, id) for id in statuses))
    return [
        PutObject(replace(node, status=replace(statuses[node.id], shutdown=node.status.shutdown))) for node in nodes
    ]
