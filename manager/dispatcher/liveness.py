"""Tracks node liveness.

A node is READY once its session starts, and DOWN when no manager has received a heartbeat for the grace period. Silence is weak
evidence, so the leader probes a silent node's host in the second half of that period. For as long as the host responds, its tasks are
probably still serving, and the node gets up to RESPONSIVE_HOST_GRACE_PERIOD.

Each manager receives the heartbeats of its own sessions. Followers forward them to the leader. Only the leader marks nodes as down,
and only after it has been able to receive heartbeats for a whole grace period. After an election, a freeze or a failed commit, it
restarts the grace period for every node, so that a brief outage reschedules nothing. It does the same while it appears to be cut off
itself (cut_off.py).
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Mapping
from typing import NamedTuple

import msgspec
import structlog

from common.aio.timeouts import IDLE_POLL_INTERVAL
from common.errors import NoSpace, Unavailable
from common.model import SECOND, Cluster, Node, NodeDescription, NodeStatus
from common.model.node import CUT_OFF_MESSAGE
from common.net.local_addresses import is_assigned_address
from common.protocol.wire import Hello, ShutdownReport
from common.text.addresses import split_address
from manager.dispatcher.cut_off import CutOffDetector
from manager.dispatcher.group_commit import NodeUpdateBatcher
from manager.dispatcher.heartbeat_acks import HeartbeatAcks
from manager.dispatcher.host_probes import HostProbe, HostProber
from manager.dispatcher.node_shutdown import with_shutdown_report
from manager.dispatcher.readiness import ManagerReadiness
from manager.dispatcher.remote.managers import LeaderHeartbeatAck, RemoteManagers
from manager.dispatcher.sole_node import is_sole_node, sleep_between_checks, sleep_until_check_or_join
from manager.state.volumes.preview_volumes import without_removed_previews
from manager.store.base import PutObject, Store, StoreView
from manager.store.leadership import run_while_leader
from manager.store.retry import commit_batch

replace = msgspec.structs.replace

DEFAULT_GRACE_PERIOD = 5.0  # seconds without a heartbeat before a node is down
RESPONSIVE_HOST_GRACE_PERIOD = 15.0  # seconds, as in Swarm
PROBE_AFTER_RATIO = 0.5  # of the grace period; leaves time to repeat a lost probe
HEARTBEATS_PER_GRACE_PERIOD = 5
MIN_HEARTBEAT_INTERVAL = 0.3  # seconds; kept short because a dead host is detected by the next heartbeat
CLUSTER_HEARTBEAT_RATE = 1000  # per second; larger clusters send less often, down to HEARTBEATS_PER_GRACE_PERIOD
MANAGER_HEARTBEAT_RATE = 4000  # per second; takes precedence over HEARTBEATS_PER_GRACE_PERIOD
CHECKS_PER_GRACE_PERIOD = 20  # scans of all nodes and all sessions
SOLE_NODE_GRACE_PERIOD = CHECKS_PER_GRACE_PERIOD * IDLE_POLL_INTERVAL  # seconds
BATCH_SIZE = 100  # nodes per commit
FORWARD_TIMEOUT_RATIO = 0.4  # of the grace period; generous, because a busy leader is slow
FORWARD_FAILURE_RATIO = 0.5  # of the grace period; then workers are sent to another manager
FORWARD_FAILURE_REASON = "this manager cannot forward heartbeats to the leader"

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

    `probe_host` returns whether the host at a host:port responds. Without it, no host does.
    """

    def __init__(
        self,
        store: Store,
        clock: Callable[[], float],
        other_managers: RemoteManagers,
        readiness: ManagerReadiness,
        probe_host: HostProbe | None = None,
    ) -> None:
        self._store = store
        self._clock = clock
        self._other_managers = other_managers
        self._readiness = readiness
        self._prober = HostProber(probe_host, clock)
        self._cut_off = CutOffDetector(clock, is_assigned_address)
        self.acks = HeartbeatAcks(store, clock)
        self._last_heartbeat: dict[str, float] = {}
        self._unforwarded: set[str] = set()  # nodes whose heartbeats are not yet forwarded
        self._forward_lock = asyncio.Lock()
        self._first_seen: dict[str, float] = {}  # when nodes without any heartbeat were first seen
        self._node_updates = NodeUpdateBatcher(store)
        self._grace_start = clock()  # no grace period starts before this time
        self._last_check = clock()
        self._last_remote_contact = clock()  # the last heartbeat of any other node
        self._grace_period = 0.0  # grace period at the previous check
        self._active_clock = ActiveTimeClock(clock)
        self._last_heartbeat_active: dict[str, float] = {}  # last heartbeat per node, by the active clock
        self._contact_start: dict[str, float] = {}  # end of each node's last silence, by the active clock
        self._max_contact_gap = DEFAULT_GRACE_PERIOD  # a longer silence interrupts the contact with a node
        self._term, self._term_start = 0, 0.0  # current term, and its start by the active clock

    def record_local_heartbeat(self, node_id: str) -> None:
        self._record_arrival(node_id)
        self._unforwarded.add(node_id)

    def record_heartbeats(self, nodes: Iterable[str]) -> LeaderHeartbeatAck:
        """Record heartbeats for these nodes, and return the receipt for the manager that forwarded them."""
        for node_id in nodes:
            self._record_arrival(node_id)
        return self.acks.make_receipt()

    def _record_arrival(self, node_id: str) -> None:
        if self._prober.local_node_id not in ("", node_id):
            self._record_remote_contact()
        if self.heartbeat_age(node_id) > self._max_contact_gap:
            self._contact_start[node_id] = self._active_clock()
        self._last_heartbeat[node_id], self._last_heartbeat_active[node_id] = self._clock(), self._active_clock()

    def _record_remote_contact(self) -> None:
        """Restart the grace period after a gap in all other nodes' heartbeats, because the others may need longer to reconnect."""
        now = self._clock()
        if now - max(self._last_remote_contact, self._grace_start) >= self._grace_period * PROBE_AFTER_RATIO:
            self.restart_grace_period()
        self._last_remote_contact = now
        self._cut_off.record_contact()

    async def register_node(self, node_id: str, hello: Hello, address: str) -> None:
        """Mark a node as ready at the start of its session, and store its description.

        Attached containers that the node no longer has are removed. `address` is empty if the connection has none. Raises
        Unavailable, NoSpace.
        """
        if not address:
            self._prober.local_node_id = node_id
        self.record_local_heartbeat(node_id)
        await self.forward_heartbeats()  # otherwise the leader would mark the node as down again

        def mark_ready(node: Node) -> Node:
            status = NodeStatus(state="ready", addr=address or _manager_host(node) or node.status.addr)
            if hello.instance == node.instance:  # the same daemon has only reconnected
                status = replace(status, shutdown=node.status.shutdown)
            guests = [guest for guest in node.attached_containers if guest.container_id in hello.attached_containers]
            description = without_removed_previews(self._store.view(), hello.description)
            return replace(
                node, description=description, status=status, attached_containers=guests, instance=hello.instance
            )

        await self._node_updates.update(node_id, mark_ready)
        self._cut_off.record_own_node(self._store.view().get(Node, self._prober.local_node_id))

    async def update_description(self, node_id: str, description: NodeDescription) -> None:
        def set_description(node: Node) -> Node:
            return replace(node, description=without_removed_previews(self._store.view(), description))

        await self._node_updates.update(node_id, set_description)

    async def record_shutdown(self, node_id: str, report: ShutdownReport) -> None:
        await self._node_updates.update(node_id, lambda node: with_shutdown_report(self._store.view(), node, report))

    async def run(self) -> None:
        """Forward heartbeats to the leader and, as the leader, detect failed nodes."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._run_forwarder(), name="heartbeat forwarder")
            group.create_task(run_while_leader(self._store, self._run_failure_detector), name="failure detector")
            group.create_task(self.acks.run(), name="leadership confirmation")

    # -- follower

    async def _run_forwarder(self) -> None:
        while True:
            try:
                await self.forward_heartbeats()
            except Unavailable as error:
                log.debug("failed to forward heartbeats", reason=error.message)
            grace = heartbeat_grace_period(self._store.view())
            await sleep_between_checks(self._store, min(grace / HEARTBEATS_PER_GRACE_PERIOD, MIN_HEARTBEAT_INTERVAL))

    async def forward_heartbeats(self) -> None:
        """Forward pending heartbeats to the leader. Raises Unavailable. If no leader is known, only a readiness failure is recorded."""
        async with self._forward_lock:  # callers that queue here share one request
            if not self._unforwarded:
                return
            leader = self._other_managers.leader()
            if leader is None:
                self._readiness.report_failure(FORWARD_FAILURE_REASON)
                return
            node_ids, self._unforwarded = self._unforwarded, set()
            batch = self.acks.take_pending()
            period, sent_at = heartbeat_grace_period(self._store.view()), self._clock()
            try:
                receipt = (
                    await self._other_managers.forward_heartbeats(sorted(node_ids), period * FORWARD_TIMEOUT_RATIO)
                    if leader
                    else self.record_heartbeats(())
                )
                self.acks.record_leader_receipt(batch, receipt)
            except Unavailable:
                self._unforwarded |= node_ids
                waited = min(self._clock() - sent_at, period * FORWARD_TIMEOUT_RATIO)  # excludes time spent frozen
                self._readiness.report_failure(FORWARD_FAILURE_REASON, period * FORWARD_FAILURE_RATIO - waited)
                raise
            self._readiness.clear_failure(FORWARD_FAILURE_REASON)

    # -- leader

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

    async def _run_failure_detector(self) -> None:
        self.restart_grace_period()
        self._last_check = self._clock()
        async with asyncio.TaskGroup() as probes:
            while True:
                await self._check_nodes()
                self._prober.start_probes(self._find_hosts_to_probe(), probes)
                grace = heartbeat_grace_period(self._store.view())
                await sleep_until_check_or_join(self._store, grace / CHECKS_PER_GRACE_PERIOD)

    def _find_hosts_to_probe(self) -> dict[str, str]:
        """Return the addresses of the ready nodes whose grace period will expire unless their host responds, by node ID."""
        grace = effective_grace_period(self._store)
        if grace >= RESPONSIVE_HOST_GRACE_PERIOD:
            return {}

        cutoff = self._clock() - grace * PROBE_AFTER_RATIO
        silent = (node for node in self._store.view().all(Node) if self._last_heartbeat.get(node.id, 0.0) <= cutoff)
        return {
            node.id: node.description.peer_address
            for node in silent
            if node.status.state == "ready"
            and node.description.peer_address
            and max(self._grace_start, self._prober.last_response(node.id)) <= cutoff
        }

    def restart_grace_period(self) -> None:
        self._grace_start = self._clock()

    async def _check_nodes(self) -> None:
        view = self._store.view()
        grace = effective_grace_period(self._store)
        self.restart_grace_if_stalled(grace)
        slowest_timing = current_heartbeat_timing(view, sessions=view.count(Node))
        self._max_contact_gap = max(DEFAULT_GRACE_PERIOD, slowest_timing.timeout)
        changes = [*self._find_trusted_changes(view, grace).items()]
        try:
            for start in range(0, len(changes), BATCH_SIZE):
                await commit_batch(
                    self._store, dict(changes[start : start + BATCH_SIZE]), _status_changes, leading=True
                )
        except (Unavailable, NoSpace):
            self.restart_grace_period()  # heartbeats may have been blocked too

    def _find_trusted_changes(self, view: StoreView, grace: float) -> dict[str, NodeStatus]:
        """Return the status changes, except while the failure is probably this manager's own."""
        changes = self.find_status_changes(view, grace)
        silent = self._find_total_silence(view, grace) if changes else []
        if silent:
            self._cut_off.record_total_silence(silent)
        if not self._cut_off.is_cut_off():
            return changes

        self.restart_grace_period()  # so that the nodes can reconnect in any order
        trusted = {id: status for id, status in changes.items() if status.state != "down"}
        unmarked = (node for node in silent if not node.status.is_cut_off)
        return trusted | {node.id: replace(node.status, message=CUT_OFF_MESSAGE) for node in unmarked}

    def _find_total_silence(self, view: StoreView, grace: float) -> list[Node]:
        """Return the other nodes that this manager has lost, if neither their daemons nor their hosts have responded lately.

        It has not lost a node that it never heard, such as one that a restored backup lists.
        """
        local_id = self._prober.local_node_id
        if not local_id:
            return []

        expected = [
            node
            for node in view.all(Node)
            if node.id != local_id and node.status.state == "ready" and not _has_announced_silence(node)
        ]
        cutoff = self._clock() - grace * PROBE_AFTER_RATIO
        for node in expected:
            if max(self._last_heartbeat.get(node.id, 0.0), self._prober.last_response(node.id)) > cutoff:
                return []
        return [node for node in expected if node.id in self._last_heartbeat]

    def restart_grace_if_stalled(self, grace: float) -> None:
        """Restart the grace period if heartbeats may have been missed.

        That is the case if this check is late, if the manager is not ready, or if the period was shortened and the workers do not
        know yet.
        """
        now, self._active_clock.gap = (
            self._clock(),
            grace / CHECKS_PER_GRACE_PERIOD + grace / HEARTBEATS_PER_GRACE_PERIOD,
        )
        self.leader_age()  # starts the count for a new term
        late = now - self._last_check > self._active_clock.gap
        if late or grace < self._grace_period or self._readiness.unready_reason:
            self._grace_start = now
        self._last_check, self._grace_period = now, grace

    def find_status_changes(self, view: StoreView, grace: float) -> dict[str, NodeStatus]:
        """Return the new status of each node whose grace period has expired, or that has returned."""
        now = self._clock()
        changes = {}
        for node in view.all(Node):
            seen_at = self._last_heartbeat.get(node.id, 0.0)
            if seen_at > now - grace and node.status.state == "ready" and not node.status.is_cut_off:
                continue
            since = max(seen_at or self._first_seen.setdefault(node.id, now), self._grace_start)
            if since <= now - grace:
                if node.status.state != "down" and not self._may_be_stalled(node, now - since, grace):
                    reason = _announced_absence(node) or "heartbeat failure"
                    changes[node.id] = replace(node.status, state="down", message=reason)
            elif (node.status.state == "down" or node.status.is_cut_off) and seen_at > now - grace:
                changes[node.id] = replace(node.status, state="ready", message="")
        return changes

    def _may_be_stalled(self, node: Node, silence: float, grace: float) -> bool:
        """Return whether a node that has been silent for `silence` seconds gets more time, because its host is still up."""
        if silence >= RESPONSIVE_HOST_GRACE_PERIOD or _has_announced_silence(node):
            return False
        return self._prober.last_response(node.id) > self._clock() - grace or self._is_regaining_contact(grace)

    def _is_regaining_contact(self, grace: float) -> bool:
        """Return whether a host responds while no other node's heartbeats arrive, as just after an outage of this manager's network."""
        now = self._clock()
        hears_no_node = (
            bool(self._prober.local_node_id) and now - self._last_remote_contact >= grace * PROBE_AFTER_RATIO
        )
        return hears_no_node and self._prober.last_remote_response > now - grace


def _has_announced_silence(node: Node) -> bool:
    return bool(_announced_absence(node)) or node.description.is_leaving


def _announced_absence(node: Node) -> str:
    """Return the reason that the node itself gave for its silence, or ""."""
    if node.description.volume_pool_failed:
        return "volume pool failure"
    return "shut down" if node.status.shutdown else ""


def _status_changes(view: StoreView, statuses: Mapping[str, NodeStatus]) -> list[PutObject]:
    """Return the updates. A node may have reported or ended a shutdown since the `statuses` were computed."""
    nodes = filter(None, (view.get(Node, id) for id in statuses))
    return [
        PutObject(replace(node, status=replace(statuses[node.id], shutdown=node.status.shutdown))) for node in nodes
    ]


def _manager_host(node: Node) -> str:
    """Return the host of a manager's advertised address, because its local session has no remote address."""
    return split_address(node.manager_status.addr).host if node.manager_status else ""
