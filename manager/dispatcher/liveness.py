"""Which nodes live: READY from their session on, DOWN when no manager heard of them for the grace period.

Every manager hears its own sessions; followers pass on to the leader whom they heard, and it alone judges. Whoever judges
must know that it has listened for a whole grace period: a new leader, one that was frozen and one that could not commit
give every node a full one first, so that a blip restarts nothing.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple

import msgspec
import structlog

from common.errors import NoSpace, Unavailable, VersionConflict
from common.model import SECOND, Cluster, Node, NodeDescription, NodeStatus
from common.wire import Hello
from manager.dispatcher.certainty import HeartbeatAcks
from manager.dispatcher.group_commit import NodeUpdateBatcher
from manager.dispatcher.readiness import ManagerReadiness
from manager.remote.managers import LeaderHeartbeatAck, RemoteManagers
from manager.store.base import Put, Store, View

replace = msgspec.structs.replace

DEFAULT_GRACE_PERIOD = 5.0  # seconds of silence after which a node is down, where the cluster does not say
HEARTBEATS_PER_GRACE_PERIOD = 5  # signs of life within the grace period
MIN_HEARTBEAT_INTERVAL = (
    0.3  # seconds between signs of life, at least: where a host is gone, the next one finds that out
)
CLUSTER_HEARTBEAT_RATE = 1000  # signs of life in a second, of a whole cluster: a larger one sends fewer, where that leaves BEATS in the grace period
MANAGER_HEARTBEAT_RATE = 4000  # that one manager takes in a second, about: its workers send fewer than BEATS
CHECKS_PER_GRACE_PERIOD = 20  # at all nodes, and at all sessions, within the grace period
BATCH_SIZE = 100  # nodes in one commit
FORWARD_TIMEOUT_RATIO = (
    0.4  # of the grace period: within this time the leader answers whom it is told of; a busy one is slow
)
FORWARD_FAILURE_RATIO = (
    0.5  # of the grace period: after this time a manager's nodes have to go to one whom the leader hears
)
FORWARD_FAILURE_REASON = "the leader does not hear of this manager's nodes"

log = structlog.get_logger()


def heartbeat_grace_period(view: View) -> float:
    """Seconds of silence after which a node is down."""
    cluster = next(iter(view.all(Cluster)), None)
    return cluster.spec.dispatcher.heartbeat_period / SECOND if cluster else DEFAULT_GRACE_PERIOD


class HeartbeatTiming(NamedTuple):
    """Seconds between a worker's signs of life, and without an answer after which it looks for another manager."""

    heartbeat: float
    silence: float


def current_heartbeat_timing(view: View, sessions: int) -> HeartbeatTiming:
    """That of a manager's workers while it has so many sessions."""
    return compute_heartbeat_timing(heartbeat_grace_period(view), view.count(Node), sessions)


def compute_heartbeat_timing(limit: float, nodes: int, sessions: int) -> HeartbeatTiming:
    """With a grace period of `limit` seconds, in a cluster of so many nodes, of which a manager has so many sessions."""
    beat = min(limit / HEARTBEATS_PER_GRACE_PERIOD, max(MIN_HEARTBEAT_INTERVAL, nodes / CLUSTER_HEARTBEAT_RATE))
    beat = min(max(beat, sessions / MANAGER_HEARTBEAT_RATE), limit * 0.4)
    return HeartbeatTiming(beat, max(2.2 * beat, min(2.0, limit * 0.4)))


class ActiveTimeClock:
    """Seconds for which this process listened: a clock that stands still while it sleeps or hangs for more than `gap` seconds."""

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
    """`clock` in seconds, monotonic."""

    def __init__(
        self, store: Store, clock: Callable[[], float], others: RemoteManagers, readiness: ManagerReadiness
    ) -> None:
        self._store = store
        self._clock = clock
        self._other_managers = others
        self._readiness = readiness
        self.acks = HeartbeatAcks(store, clock)
        self._last_heartbeat: dict[str, float] = {}
        self._unforwarded: set[str] = set()  # heard here, and not passed on yet
        self._forward_lock = asyncio.Lock()
        self._first_seen: dict[str, float] = {}  # nodes that were never heard: since when they are known
        self._node_updates = NodeUpdateBatcher(store)
        self._grace_start = clock()  # nobody can have been silent since before that
        self._last_check = clock()
        self._grace_period = 0.0  # the grace period at the last look
        self._active_clock = ActiveTimeClock(clock)
        self._last_heartbeat_active: dict[str, float] = {}  # when nodes were heard, by that clock
        self._term, self._term_start = 0, 0.0  # this leadership, and since when it listens

    def record_local_heartbeat(self, node_id: str) -> None:
        """A session of this manager was heard."""
        self.record_heartbeats([node_id])
        self._unforwarded.add(node_id)

    def record_heartbeats(self, nodes: Iterable[str]) -> LeaderHeartbeatAck:
        """Other managers heard these. What they are told of it."""
        now, listening = self._clock(), self._active_clock()
        for node_id in nodes:
            self._last_heartbeat[node_id], self._last_heartbeat_active[node_id] = now, listening
        return self.acks.make_receipt()

    async def register_node(self, node_id: str, hello: Hello, address: str) -> None:
        """The node's session began: it is ready, and this is what it says of itself. Guests that it no longer has lose
        their places. `address` is empty where the connection has none. Raises Unavailable, NoSpace."""
        self.record_local_heartbeat(node_id)
        await self.forward_heartbeats()  # the leader would take a node that it has not heard of for one that is down

        def mark_ready(node: Node) -> Node:
            status = NodeStatus(state="ready", addr=address or _manager_host(node) or node.status.addr)
            guests = [guest for guest in node.guests if guest.container_id in hello.guests]
            return replace(node, description=hello.description, status=status, guests=guests, instance=hello.instance)

        await self._node_updates.update(node_id, mark_ready)

    async def update_description(self, node_id: str, description: NodeDescription) -> None:
        await self._node_updates.update(node_id, lambda node: replace(node, description=description))

    async def run(self) -> None:
        """Pass on whom this manager heard, and as leader find the nodes that fell silent."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._run_forwarder(), name="pass on who was heard")
            group.create_task(self._run_failure_detector(), name="judge who lives")
            group.create_task(self.acks.run(), name="know who leads")

    # -- a follower's part

    async def _run_forwarder(self) -> None:
        while True:
            try:
                await self.forward_heartbeats()
            except Unavailable as error:
                log.debug("who was heard cannot be passed on", reason=error.message)
            await asyncio.sleep(
                min(heartbeat_grace_period(self._store.view()) / HEARTBEATS_PER_GRACE_PERIOD, MIN_HEARTBEAT_INTERVAL)
            )

    async def forward_heartbeats(self) -> None:
        """Tell the leader all news. Raises Unavailable; without a known leader there is nobody to tell, for a while."""
        async with self._forward_lock:  # whoever waits here meanwhile finds its news told
            if not self._unforwarded:
                return
            leader = self._other_managers.leader()
            if leader is None:
                self._readiness.report_failure(FORWARD_FAILURE_REASON)
                return
            news, self._unforwarded = self._unforwarded, set()
            signs = self.acks.take_pending()
            period, asked = heartbeat_grace_period(self._store.view()), self._clock()
            try:
                hearing = (
                    await self._other_managers.forward_heartbeats(sorted(news), period * FORWARD_TIMEOUT_RATIO)
                    if leader
                    else self.record_heartbeats(())
                )
                self.acks.record_leader_receipt(signs, hearing)
            except Unavailable:
                self._unforwarded |= news
                waited = min(
                    self._clock() - asked, period * FORWARD_TIMEOUT_RATIO
                )  # not the time for which this process was frozen
                self._readiness.report_failure(FORWARD_FAILURE_REASON, period * FORWARD_FAILURE_RATIO - waited)
                raise
            self._readiness.clear_failure(FORWARD_FAILURE_REASON)

    # -- the leader's part

    def heartbeat_age(self, node_id: str) -> float:
        """Seconds for which this leader surely heard nothing of a node, whoever has its session; 0 where this manager does not lead. A new
        leader begins to count anew; time in which it did not listen does not count.

        What is decided by it has to be committed with `leading`, and together with a Put of the node, which is down, as it was seen: so
        a node that came back in between is found.
        """
        term, now = self._store.term(), self._active_clock()
        if term != self._term:
            self._term, self._term_start = term, now
        return now - max(self._last_heartbeat_active.get(node_id, 0.0), self._term_start) if term else 0.0

    async def _run_failure_detector(self) -> None:
        while True:
            await self._store.wait_for_leadership(True)
            self.restart_grace_period()
            self._last_check = self._clock()
            while self._store.is_leader():
                await self._check_nodes()
                await asyncio.sleep(heartbeat_grace_period(self._store.view()) / CHECKS_PER_GRACE_PERIOD)

    def restart_grace_period(self) -> None:
        """Every node has a full grace period from now on."""
        self._grace_start = self._clock()

    async def _check_nodes(self) -> None:
        view = self._store.view()
        limit = heartbeat_grace_period(view)
        self.account_for_stalls(limit)
        found = [*self.find_status_changes(view, limit).items()]
        try:
            for start in range(0, len(found), BATCH_SIZE):
                await self._write_statuses(view, found[start : start + BATCH_SIZE])
        except (Unavailable, NoSpace):
            self.restart_grace_period()  # beats may have been as stuck as this

    async def _write_statuses(self, view: View, found: Sequence[tuple[str, NodeStatus]]) -> None:
        """In one commit, or one by one where a loop changed one of the nodes in between."""
        nodes = [(view.get(Node, id), status) for id, status in found]
        try:
            await self._store.commit([Put(replace(n, status=status)) for n, status in nodes if n], leading=True)
        except VersionConflict:
            for id, status in found:
                await self._node_updates.update_unbatched(
                    id, lambda node, status=status: replace(node, status=status), leading=True
                )  # type: ignore[misc]

    def account_for_stalls(self, limit: float) -> None:
        """Look at the clock: a judge that slept much longer than it meant, or could not serve, has not listened. Of a shorter
        grace period than at the last look the workers have not heard yet."""
        now, self._active_clock.gap = (
            self._clock(),
            limit / CHECKS_PER_GRACE_PERIOD + limit / HEARTBEATS_PER_GRACE_PERIOD,
        )
        self.heartbeat_age("")  # a new leader counts from now on
        late = now - self._last_check > self._active_clock.gap
        if late or limit < self._grace_period or self._readiness.unready_reason:
            self._grace_start = now
        self._last_check, self._grace_period = now, limit

    def find_status_changes(self, view: View, limit: float) -> dict[str, NodeStatus]:
        """Nodes whose status is not what was heard of them: silent for `limit` seconds, or back."""
        now = self._clock()
        found = {}
        for node in view.all(Node):
            heard = self._last_heartbeat.get(node.id, 0.0)
            if heard > now - limit and node.status.state == "ready":
                continue
            last = max(heard or self._first_seen.setdefault(node.id, now), self._grace_start)
            if last <= now - limit:
                if node.status.state != "down":
                    found[node.id] = replace(node.status, state="down", message="heartbeat failure")
            elif node.status.state == "down" and heard > now - limit:
                found[node.id] = replace(node.status, state="ready", message="")
        return found


def _manager_host(node: Node) -> str:
    """Of a manager, whose own session has no address."""
    return node.manager_status.addr.rpartition(":")[0].strip("[]") if node.manager_status else ""
