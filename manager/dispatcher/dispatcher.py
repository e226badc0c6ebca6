"""Accepts worker sessions, feeds store changes to them and owns the components that they share."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncGenerator, Callable, Mapping, Sequence
from contextlib import aclosing, suppress

import aiohttp
import msgspec
import structlog
from aiohttp import WSCloseCode, WSMsgType, web

from common.api import http
from common.errors import Conflict, Forbidden, InvalidArgument, NotFound, ShoalError, Unavailable, leaf_exceptions
from common.identity.tls import LOCKED_ROLE, PeerIdentity
from common.model import Node, Secret, Service, Task
from common.protocol import wire
from common.version import describe_unsupported_release, extract_shoal_version, is_unsupported_version
from manager.auth.ca.authorizer import PEER_KEY
from manager.dispatcher import manager_routes
from manager.dispatcher.debounce import AssignmentDebouncer
from manager.dispatcher.draining import EndpointAcks, EndpointDrainBarrier
from manager.dispatcher.failure_detection import LocalManager
from manager.dispatcher.heartbeat_forwarder import HeartbeatForwarder
from manager.dispatcher.host_probes import HostProbe
from manager.dispatcher.liveness import (
    CHECKS_PER_GRACE_PERIOD,
    NodeLiveness,
    current_heartbeat_timing,
    effective_grace_period,
    session_heartbeat_timing,
)
from manager.dispatcher.membership import (
    MembershipUpdateBuilder,
    UnlockKeyGetter,
    affects_all_members,
    affects_own_membership,
)
from manager.dispatcher.node_registration import NodeRegistrar
from manager.dispatcher.p2p.tracker import BlobTracker
from manager.dispatcher.readiness import ManagerReadiness
from manager.dispatcher.remote.managers import LeaderHeartbeatAck, LoadRequests, NoRemoteManagers, RemoteManagers
from manager.dispatcher.rpc import node_unreachable_error
from manager.dispatcher.session import WorkerSession, WorkerSessionContext
from manager.dispatcher.size_limits import check_node_description_size
from manager.dispatcher.sole_node import sleep_between_checks
from manager.dispatcher.status import TaskStatusWriter
from manager.dispatcher.subscriptions import SubscriptionIndex
from manager.dispatcher.usage.points import UsagePoint, resample_points
from manager.dispatcher.usage.recorder import UsageRecorder
from manager.dispatcher.volume_states import VolumeStateWriter
from manager.store.base import ObjectChange, Store

SESSION_PATH = "/shoal/v1/session"
HELLO_TIMEOUT = 10.0  # seconds
CLOSE_TIMEOUT = 1.0  # seconds for a worker to acknowledge the close
MAX_MESSAGE_SIZE = 64 << 20  # bytes
SESSION_CHECK_INTERVAL = 0.25  # seconds
SHUTDOWN_REASON = "this manager is shutting down"

log = structlog.get_logger()


class Dispatcher:
    """Serves worker sessions. Add `routes()` to the manager's servers and start `run()` in its TaskGroup.

    `unseal` takes an object's ID and decrypts its data; secrets use `unseal_secret`. `unlock_key` returns the key with which managers
    encrypt their own keys. Grant keys are derived from `cluster_key`. `usage` records the resource usage that nodes report.
    `probe_host`, `manager` and `is_address_missing` are as in NodeLiveness.
    """

    def __init__(
        self,
        store: Store,
        unseal_secret: Callable[[Secret], Secret] = lambda secret: secret,
        unlock_key: UnlockKeyGetter = lambda cluster: None,
        other_managers: RemoteManagers | None = None,
        cluster_key: Callable[[], bytes] = bytes,
        clock: Callable[[], float] = time.monotonic,
        usage: UsageRecorder | None = None,
        unseal: Callable[[str, bytes], bytes] = lambda id, sealed: sealed,
        probe_host: HostProbe | None = None,
        manager: LocalManager | None = None,
        is_address_missing: Callable[[], bool] = lambda: False,
    ) -> None:
        self._store = store
        self._clock = clock
        self._events = store.watch()
        self._other_managers = other_managers or NoRemoteManagers(store)
        self.readiness = ManagerReadiness(store, clock)
        self._sessions: dict[str, WorkerSession] = {}
        self._heartbeat_timing = current_heartbeat_timing(store.view(), 0)
        self._usage = usage or UsageRecorder()
        self._stop_reason = ""
        self.blob_tracker = BlobTracker(store, self._other_managers, cluster_key, self._request_blob_inventories, clock)
        statuses = TaskStatusWriter(store, self.readiness)
        liveness = NodeLiveness(store, clock, self.readiness, manager, probe_host, is_address_missing)
        forwarder = HeartbeatForwarder(store, clock, self._other_managers, self.readiness, liveness)
        self._context = WorkerSessionContext(
            store=store,
            subscriptions=SubscriptionIndex(unseal_secret, unseal),
            statuses=statuses,
            liveness=liveness,
            forwarder=forwarder,
            registrar=NodeRegistrar(store, forwarder),
            memberships=MembershipUpdateBuilder(store, unlock_key, self.blob_tracker.grant_signing_key),
            blob_tracker=self.blob_tracker,
            debounce=AssignmentDebouncer(),
            drain=EndpointDrainBarrier(
                store, self._endpoint_acks, self._other_managers.nodes_at_revision, statuses.flush
            ),
            usage=self._usage,
            volumes=VolumeStateWriter(store, clock, self._sessions.__contains__),
            clock=clock,
            heartbeat_timing=lambda: self._heartbeat_timing,
        )

    def routes(self) -> list[web.RouteDef]:
        return [web.get(SESSION_PATH, self._serve), *manager_routes.routes(self), *self.blob_tracker.routes()]

    @property
    def connected_node_ids(self) -> frozenset[str]:
        """The IDs of the nodes that have a session with this manager."""
        return frozenset(self._sessions)

    @property
    def failed_task_counts(self) -> Mapping[str, int]:
        """The number of failed tasks reported to this manager, by service ID."""
        return self._context.statuses.failed_task_counts

    def heartbeat_age(self, node_id: str) -> float:
        """See NodeLiveness.heartbeat_age."""
        return self._context.liveness.heartbeat_age(node_id)

    def contact_age(self, node_id: str) -> float:
        """See NodeLiveness.contact_age."""
        return self._context.liveness.contact_age(node_id)

    def has_reconnected(self, node_id: str) -> bool:
        """See NodeLiveness.has_reconnected."""
        return self._context.liveness.has_reconnected(node_id)

    def leader_age(self) -> float:
        """See NodeLiveness.leader_age."""
        return self._context.liveness.leader_age()

    async def wait_for_endpoints_applied(self) -> None:
        """See EndpointDrainBarrier.wait_for_cluster."""
        await self._context.drain.wait_for_cluster()

    async def run(self) -> None:
        """Run the dispatcher's background tasks. All sessions are closed on cancellation."""
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(self._watch_store(), name="dispatcher")
                group.create_task(self._context.statuses.run(), name="task statuses")
                group.create_task(self._context.volumes.run(), name="volume states")
                group.create_task(self._context.forwarder.run(), name="heartbeat forwarder")
                group.create_task(self._context.liveness.run(), name="liveness")
                group.create_task(self.readiness.run(), name="readiness")
                group.create_task(self._monitor_sessions(), name="sessions")
                group.create_task(self.blob_tracker.run(), name="blob tracker")
                group.create_task(self._context.debounce.run(), name="debounce")
                group.create_task(self._usage.run(), name="usage")
        finally:
            await self.close_all_sessions()

    async def close_all_sessions(self, _: web.Application | None = None) -> None:
        """Close all sessions and reject new ones. Can be used as an aiohttp `on_shutdown` handler."""
        self._stop_reason = SHUTDOWN_REASON
        self._close_all(SHUTDOWN_REASON)

    async def logs(self, task: Task, options: wire.LogRequest) -> AsyncGenerator[wire.LogChunk, None]:
        """Stream a task's log, whose last chunk has `end` set. The request ID is generated here.

        Raises Unavailable if the task's node has no session with any manager.
        """
        request = msgspec.structs.replace(options, task_id=task.id)
        local = self.open_local_log(task.node_id, request)
        try:
            async with aclosing(local or self._other_managers.log(task.node_id, request)) as chunks:
                async for chunk in chunks:
                    yield chunk
        except NotFound:
            raise node_unreachable_error(task.node_id) from None

    async def check_node_network(self, node_id: str, request: wire.NetworkRequest) -> wire.NetworkReport:
        """Return how the node's network differs from its desired state. Raises Unavailable if the node does not respond."""
        if (report := await self.check_local_node_network(node_id, request)) is not None:
            return report
        try:
            return await self._other_managers.request_network_report(node_id, request)
        except NotFound as error:
            raise Unavailable(error.message, ("node", node_id)) from None

    async def query_usage(
        self, since: int, step: int, services: frozenset[str] | None
    ) -> tuple[list[UsagePoint], list[str]]:
        """Return the usage recorded by all managers since `since`, and the addresses of the managers that did not respond."""
        local, remote = await asyncio.gather(
            self.query_reported_usage(since, step, services), self._other_managers.query_usage(since, step, services)
        )
        merged = [point for points in (local, *remote.values()) for point in points or ()]
        return resample_points(merged, step), [address for address, points in remote.items() if points is None]

    async def query_loads(self, requests: LoadRequests) -> dict[str, wire.LoadReport]:
        """Query nodes for the load of their tasks, and return the reports by node ID. Nodes that do not respond are omitted."""
        local, remote = await asyncio.gather(
            self.query_local_loads(requests), self._other_managers.query_loads(requests)
        )
        return {**remote, **local}

    # -- requests from other managers

    async def query_local_loads(self, requests: LoadRequests) -> dict[str, wire.LoadReport]:
        async def query_node(node_id: str, request: wire.LoadRequest) -> None:
            with suppress(Unavailable):
                reports[node_id] = await self._sessions[node_id].load_queries.call(request)

        reports: dict[str, wire.LoadReport] = {}
        await asyncio.gather(
            *(query_node(node_id, request) for node_id, request in requests.items() if node_id in self._sessions)
        )
        return reports

    async def query_reported_usage(self, since: int, step: int, services: frozenset[str] | None) -> list[UsagePoint]:
        return await self._usage.read(since, step, services)

    def record_heartbeats(self, nodes: Sequence[str]) -> LeaderHeartbeatAck | None:
        return self._context.liveness.record_heartbeats(nodes) if self._other_managers.leader() == "" else None

    async def has_other_live_instance(self, node_id: str, instance: str) -> bool:
        session = self._sessions.get(node_id)
        if session is None or session.instance in ("", instance):
            return False
        return await session.is_alive(1.5)

    async def wait_for_local_nodes(self, revision: int) -> list[str]:
        return await self._context.drain.wait_for_local_nodes(revision)

    def open_local_log(self, node_id: str, options: wire.LogRequest) -> AsyncGenerator[wire.LogChunk, None] | None:
        session = self._sessions.get(node_id)
        return session.logs.read(options) if session is not None else None

    async def check_local_node_network(self, node_id: str, request: wire.NetworkRequest) -> wire.NetworkReport | None:
        session = self._sessions.get(node_id)
        return await session.network_checks.call(request) if session is not None else None

    # -- all sessions

    async def _watch_store(self) -> None:
        async for event in self._events:
            view = self._store.view()
            for change in event.changes:
                self._context.subscriptions.apply_change(view, change)
                if isinstance(change.object, Task):  # by far the most common case
                    continue
                self._mark_membership(change)
                if change.before is None and isinstance(change.after, Node):
                    self._end_sole_node_timing()
                if change.after is None and isinstance(change.before, Service):
                    self._context.debounce.expect_more_changes()
            self._context.drain.record_dispatched(event.revision)

    def _endpoint_acks(self) -> dict[str, EndpointAcks]:
        return {node_id: session.endpoint_acks for node_id, session in self._sessions.items()}

    def _mark_membership(self, change: ObjectChange) -> None:
        if affects_all_members(change) or self._context.memberships.is_second_node_added(change):
            self._context.memberships.invalidate()
            for session in self._sessions.values():
                session.mark_membership_dirty()
        elif affects_own_membership(change) and change.object.id in self._sessions:
            self._sessions[change.object.id].mark_membership_dirty()

    async def _monitor_sessions(self) -> None:
        """Close the sessions whose heartbeats have stopped, or all sessions if this manager is not ready to serve them."""
        last_tick = grace_start = last_scan = self._clock()
        last_grace = effective_grace_period(self._store)
        while True:
            await sleep_between_checks(self._store, SESSION_CHECK_INTERVAL)
            self._update_heartbeat_timing()
            grace, now = effective_grace_period(self._store), self._clock()
            if grace < last_grace:
                grace_start = now  # workers do not know the shorter period yet
                self._push_heartbeat_timing()
            if now - last_tick > SESSION_CHECK_INTERVAL + grace / 5:
                grace_start = now  # this process was frozen and could not receive heartbeats
            last_tick, last_grace = now, grace
            if reason := self.readiness.unready_reason:
                self._close_all(f"{reason}: connect to another manager")
            cutoff = now - grace
            if grace_start < cutoff and now - last_scan >= grace / CHECKS_PER_GRACE_PERIOD:
                last_scan = now
                for session in [session for session in self._sessions.values() if session.last_message_at < cutoff]:
                    session.close("heartbeat timeout")

    def _end_sole_node_timing(self) -> None:
        previous = self._heartbeat_timing
        self._update_heartbeat_timing()
        if self._heartbeat_timing.interval < previous.interval:
            self._push_heartbeat_timing()

    def _update_heartbeat_timing(self) -> None:
        self._heartbeat_timing = session_heartbeat_timing(self._store, len(self._sessions))

    def _push_heartbeat_timing(self) -> None:
        for session in self._sessions.values():
            session.push_heartbeat_timing()

    def _request_blob_inventories(self) -> None:
        for session in self._sessions.values():
            session.request_blob_inventory()

    def _close_all(self, reason: str) -> None:
        for session in self._sessions.values():
            session.close(reason)

    # -- one session

    async def _serve(self, request: web.Request) -> web.WebSocketResponse:
        socket = web.WebSocketResponse(max_msg_size=MAX_MESSAGE_SIZE, timeout=CLOSE_TIMEOUT)
        peer = request.get(PEER_KEY)  # None for the local node, on the UNIX socket
        address = http.client_address(request)
        await socket.prepare(request)
        try:
            await self._run_session(socket, address, peer)
        except* (ShoalError, msgspec.MsgspecError) as failures:
            await self._refuse(socket, failures.exceptions[0], peer)
        except* (OSError, aiohttp.ClientError):
            pass  # connection lost; the worker will reconnect
        return socket

    async def _run_session(self, socket: web.WebSocketResponse, address: str, peer: PeerIdentity | None) -> None:
        hello = await self._receive_hello(socket, peer)
        self._update_heartbeat_timing()
        session = WorkerSession(socket, hello, self._context, locked=peer is not None and peer.role == LOCKED_ROLE)
        try:
            await session.run(address, self._admit)
        finally:
            if self._sessions.get(hello.node_id) is session:
                del self._sessions[hello.node_id]

    async def _admit(self, session: WorkerSession) -> None:
        """Register the session for its node. Raises Conflict if another machine uses the same node identity."""
        await self._check_instance(session)
        self._sessions[session.node_id] = session

    async def _check_instance(self, session: WorkerSession) -> None:
        """Raise Conflict if another instance of the node is still alive.

        A restarted daemon is also a new instance, but its predecessor no longer sends heartbeats.
        """
        node = self._store.view().get(Node, session.node_id)
        recorded = node.instance if node is not None and node.status.state == "ready" else ""
        if not session.instance or recorded in ("", session.instance):
            return
        if any(
            await asyncio.gather(
                self.has_other_live_instance(session.node_id, session.instance),
                self._other_managers.has_session(session.node_id, session.instance),
            )
        ):
            raise Conflict(
                f"duplicate node ID {session.node_id}: run `swarm leave --force` on the clone to erase its cluster state; rejoin",
                ("node", session.node_id),
            )

    async def _receive_hello(self, socket: web.WebSocketResponse, peer: PeerIdentity | None) -> wire.Hello:
        try:
            frame = await socket.receive(HELLO_TIMEOUT)
        except TimeoutError:
            raise InvalidArgument(f"no Hello message received within {HELLO_TIMEOUT:.0f} seconds") from None
        if frame.type is not WSMsgType.BINARY:
            raise InvalidArgument("a session must start with a binary Hello message")
        hello = wire.decode_from_worker(frame.data)
        if not isinstance(hello, wire.Hello):
            raise InvalidArgument(f"a session must start with a Hello message, not {type(hello).__name__}")
        if hello.protocol != wire.PROTOCOL:
            raise InvalidArgument(
                f"protocol version mismatch: the worker uses {hello.protocol}, this manager uses {wire.PROTOCOL}"
            )
        if peer is not None and peer.node_id != hello.node_id:
            raise Forbidden(f"certificate belongs to node {peer.node_id}, not {hello.node_id}")
        check_node_description_size(hello.description)
        if is_unsupported_version(extract_shoal_version(hello.description.engine.engine_version)):
            raise Conflict(describe_unsupported_release(f"node {hello.description.hostname}"))
        await self._check_can_serve(hello.node_id)
        return hello

    async def _check_can_serve(self, node_id: str) -> None:
        if reason := self._stop_reason or self.readiness.unready_reason:
            raise Unavailable(f"{reason}: connect to another manager")
        if self._store.view().get(Node, node_id) is None:
            await self._store.barrier()
        if self._store.view().get(Node, node_id) is None:
            raise NotFound(f"node {node_id} is not part of this cluster", ("node", node_id))

    async def _refuse(self, socket: web.WebSocketResponse, error: BaseException, peer: PeerIdentity | None) -> None:
        error = next(leaf_exceptions(error))
        reason = error.message if isinstance(error, ShoalError) else f"invalid message: {error}"
        fields = {"node": peer.node_id} if peer else {}  # no peer means the local node
        log.info("session refused", reason=reason, **fields)
        retryable = isinstance(error, Unavailable)  # the manager's failure, not the node's
        code = WSCloseCode.TRY_AGAIN_LATER if retryable else WSCloseCode.POLICY_VIOLATION
        await socket.close(code=code, message=reason.encode()[:120])
