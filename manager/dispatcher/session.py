"""Runs one worker's session over a WebSocket, with one task that reads messages and one that writes them.

Only the writer blocks on the connection. Changes made in the meantime are merely marked dirty, so a slow worker does not increase
memory use.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable
from dataclasses import dataclass

import structlog
from aiohttp import WSCloseCode, WSMsgType, web
from msgspec.structs import replace

from common.aio.timeouts import wait_event
from common.errors import InvalidArgument, NoSpace, Unavailable
from common.model import Node, NodeDescription
from common.protocol import wire
from manager.dispatcher.debounce import AssignmentDebouncer
from manager.dispatcher.draining import EndpointAcks, EndpointDrainBarrier
from manager.dispatcher.heartbeat_acks import SessionHeartbeat
from manager.dispatcher.heartbeat_forwarder import HeartbeatForwarder
from manager.dispatcher.liveness import HeartbeatTiming, NodeLiveness
from manager.dispatcher.membership import MembershipUpdateBuilder
from manager.dispatcher.node_assignments import NodeAssignments
from manager.dispatcher.node_registration import NodeRegistrar
from manager.dispatcher.p2p.tracker import BlobTracker
from manager.dispatcher.rpc import (
    LOAD_QUERY_TIMEOUT,
    NETWORK_CHECK_TIMEOUT,
    LogStreams,
    WorkerRpc,
)
from manager.dispatcher.size_limits import check_node_description_size
from manager.dispatcher.status import TaskStatusWriter
from manager.dispatcher.subscriptions import SubscriptionIndex
from manager.dispatcher.usage.recorder import UsageRecorder
from manager.dispatcher.volume_states import VolumeStateWriter
from manager.scheduling.scheduler.evacuation import list_pending_evacuations
from manager.state.tasks.slots import is_evacuating
from manager.store.base import Store

RETRY_DELAY = 0.5  # seconds before a failed node registration is retried

MAX_PENDING_REQUESTS = 100  # per worker
MAX_LISTED_EVACUATIONS = 10  # the worker logs them

EMPTY_HEARTBEAT = wire.encode(wire.Heartbeat())
NO_ASSIGNMENTS = wire.Assignments()

log = structlog.get_logger()


@dataclass(frozen=True)
class WorkerSessionContext:
    """Holds the components that all sessions of a dispatcher share."""

    store: Store
    subscriptions: SubscriptionIndex
    statuses: TaskStatusWriter
    liveness: NodeLiveness
    forwarder: HeartbeatForwarder
    registrar: NodeRegistrar
    memberships: MembershipUpdateBuilder
    blob_tracker: BlobTracker
    debounce: AssignmentDebouncer
    drain: EndpointDrainBarrier
    usage: UsageRecorder
    volumes: VolumeStateWriter
    clock: Callable[[], float]
    heartbeat_timing: Callable[[], HeartbeatTiming]


class WorkerSession:
    """Serves one worker from its Hello until the connection closes. `locked` marks a manager whose keys are still locked."""

    def __init__(
        self, socket: web.WebSocketResponse, hello: wire.Hello, context: WorkerSessionContext, *, locked: bool = False
    ) -> None:
        self.node_id = hello.node_id
        self.instance = hello.instance
        self.logs = LogStreams(self._queue_control)
        self.network_checks = WorkerRpc[wire.NetworkRequest, wire.NetworkReport](
            self._queue_network_check, NETWORK_CHECK_TIMEOUT
        )
        self.load_queries = WorkerRpc[wire.LoadRequest, wire.LoadReport](self._queue_control, LOAD_QUERY_TIMEOUT)
        self.last_message_at = context.clock()
        self._hello = hello  # updated with the latest description
        self._registered = False
        self._locked = locked
        self._socket = socket
        self._context = context
        self._assignments = NodeAssignments(
            hello.node_id,
            context.subscriptions,
            self._schedule_flush,
            self.close,
            serves_automatic_routes=hello.description.serves_automatic_routes,
        )
        self.endpoint_acks = EndpointAcks(lambda: not self._sequence or self._assignments.has_dirty_endpoints)
        self._control_queue: deque[wire.FromManager] = deque()
        self._network_check_queue: deque[wire.NetworkRequest] = deque()
        self._request_tasks: set[asyncio.Task[None]] = set()
        self._has_volume_states = False
        self._wake = asyncio.Event()
        self._message_received = asyncio.Event()  # set by every message from the worker
        self._started = False
        self._close_reason = ""
        self._sequence = 0
        self._heartbeat_timing = context.heartbeat_timing()  # as last sent to the worker
        self._heartbeat = SessionHeartbeat()
        self._heartbeat_due = False
        self._sending = self._changes_due = False
        self._membership: wire.MembershipUpdate | None = None  # as last sent to the worker
        self._membership_due = True

    def mark_membership_dirty(self) -> None:
        """Make the writer send a membership update if it has changed."""
        self._membership_due = True
        self._wake_writer()

    def request_blob_inventory(self) -> None:
        self._queue_control(wire.BlobInventoryRequest())

    def close(self, reason: str) -> None:
        """Close the session and send `reason` to the worker."""
        self._close_reason = reason
        self._wake_writer()

    def push_heartbeat_timing(self) -> None:
        """Send the current heartbeat timing to the worker immediately."""
        self._heartbeat_due = True
        self._wake_writer()

    async def is_alive(self, beats: float) -> bool:
        """Return whether the worker sends a message within `beats` heartbeat intervals."""
        self._message_received.clear()
        return await wait_event(beats * self._heartbeat_timing.interval, self._message_received)

    async def run(self, address: str, admit: Callable[[WorkerSession], Awaitable[None]]) -> None:
        """Serve until either side closes the session. `admit` is called after the welcome and raises to reject the session."""
        try:
            async with asyncio.TaskGroup() as self._group:
                group = self._group
                writer = group.create_task(self._write_loop(), name=f"session of {self.node_id}")
                startup = group.create_task(self._start(address, admit), name=f"session startup of {self.node_id}")
                await self._read_loop()
                for task in (writer, startup, *self._request_tasks):
                    task.cancel()
        finally:
            self._context.subscriptions.unregister(self._assignments)
            self._assignments.unsubscribe_all()
            self.logs.close()
            self.network_checks.close()
            self.load_queries.close()
            self.endpoint_acks.close()

    async def _start(self, address: str, admit: Callable[[WorkerSession], Awaitable[None]]) -> None:
        """Admit the session and catch up with the store. A stale view would revoke tasks that another manager assigned."""
        await admit(self)
        self._context.subscriptions.register(self._assignments)
        await self._context.store.barrier()
        self._started = True
        self._wake_writer()
        await self._register_node(address)

    async def _register_node(self, address: str) -> None:
        while not self._registered:
            hello = self._hello
            try:
                await self._context.registrar.register_node(self.node_id, hello, address)
                self._registered = True
            except (Unavailable, NoSpace) as error:
                log.warning("failed to register node, will retry", node=self.node_id, reason=error.message)
                await asyncio.sleep(RETRY_DELAY)
        if self._hello is not hello:
            await self._context.registrar.update_description(self.node_id, self._hello.description)

    async def _update_description(self, description: NodeDescription) -> None:
        """Store a new description. The write waits for registration, which would otherwise overwrite it with the old one."""
        self._hello = replace(self._hello, description=description)
        if self._registered:
            await self._context.registrar.update_description(self.node_id, description)

    # -- from the worker

    async def _read_loop(self) -> None:
        async for frame in self._socket:
            if frame.type is WSMsgType.BINARY:
                self.last_message_at = self._context.clock()
                self._message_received.set()
                await self._handle_message(wire.decode_from_worker(frame.data))

    async def _handle_message(self, message: wire.FromWorker) -> None:
        if self._started:
            self._context.forwarder.record_heartbeat(self.node_id)
        match message:
            case wire.Heartbeat():
                self._context.liveness.record_session_heartbeat(self.node_id)
                if self._started and message.at:
                    self._context.liveness.acks.record_heartbeat(self._heartbeat, message.at)
                await self._handle_heartbeat()
            case wire.StatusBatch():
                self._context.statuses.put(self.node_id, message.updates)
            case wire.DescriptionUpdate():
                check_node_description_size(message.description)
                await self._update_description(message.description)
            case wire.LogChunk():
                self.logs.receive(message)
            case wire.NetworkReport():
                self.network_checks.receive(message)
            case wire.LoadReport():
                self.load_queries.receive(message)
            case wire.BlobInventory():
                self._context.blob_tracker.handle_report(self.node_id, message)
            case wire.EndpointsApplied():
                self.endpoint_acks.record_applied(message.sequence)
            case wire.Usage():
                self._context.usage.add_report(self.node_id, message)
            case wire.VolumeStates():
                self._context.volumes.put(self.node_id, message.states, complete=not self._has_volume_states)
                self._has_volume_states = True
            case wire.BlobSourceRequest() | wire.Drain() | wire.ShutdownReport():
                self._handle_request(message)

    def _handle_request(self, request: wire.BlobSourceRequest | wire.Drain | wire.ShutdownReport) -> None:
        """Handle a worker's request in its own task, because the response may depend on another manager and must not block the reader."""
        if len(self._request_tasks) >= MAX_PENDING_REQUESTS:
            raise InvalidArgument(f"too many pending requests (limit {MAX_PENDING_REQUESTS})")

        async def respond() -> None:
            if isinstance(request, wire.BlobSourceRequest):
                self._queue_control(await self._context.blob_tracker.find_source(self.node_id, request))
            elif isinstance(request, wire.ShutdownReport):
                await self._handle_shutdown_report(request)
            else:
                await self._context.drain.wait_for_cluster()
                self._queue_control(wire.Drained(id=request.id))

        task = self._group.create_task(respond(), name=f"request from {self.node_id}")
        self._request_tasks.add(task)
        task.add_done_callback(self._request_tasks.discard)

    async def _handle_shutdown_report(self, report: wire.ShutdownReport) -> None:
        """Record the report and respond. The worker repeats a report that gets no response."""
        if not self._registered:
            return
        try:
            await self._context.store.barrier()  # without a quorum, nothing would move
            await self._context.registrar.record_shutdown(self.node_id, report)
        except (Unavailable, NoSpace) as error:
            log.warning("failed to record a node's shutdown", node=self.node_id, reason=error.message)
            return

        view = self._context.store.view()
        pending = list_pending_evacuations(view, self.node_id) if is_evacuating(view.get(Node, self.node_id)) else []
        self._queue_control(wire.ShutdownProgress(id=report.id, pending=pending[:MAX_LISTED_EVACUATIONS]))

    # -- to the worker

    def _wake_writer(self) -> None:
        self._wake.set()

    def _schedule_flush(self) -> None:
        self._context.debounce.schedule(self._flush_changes)

    def _flush_changes(self) -> None:
        self._changes_due = True
        self._wake_writer()

    def _queue_control(self, message: wire.FromManager) -> None:
        self._control_queue.append(message)
        self._wake_writer()

    def _queue_network_check(self, request: wire.NetworkRequest) -> None:
        """Queue a network check, which is sent after any pending assignments."""
        self._network_check_queue.append(request)
        self._wake_writer()

    async def _write_loop(self) -> None:
        heartbeat, silence = self._heartbeat_timing
        await self._send(wire.Welcome(node_id=self.node_id, heartbeat=heartbeat, silence_timeout=silence))
        while not self._close_reason:
            await self._wake.wait()
            self._wake.clear()
            if self._heartbeat_due:
                await self._send_heartbeat_response()
            if not self._started:
                continue
            if self._membership_due:
                await self._send_membership()
            while self._control_queue:
                await self._send(self._control_queue.popleft())
            if not self._sequence:
                await self._send(self._initial_assignments(self._hello.digest))
            if self._changes_due:
                await self._send_changes()
            while self._network_check_queue:
                await self._send(replace(self._network_check_queue.popleft(), digest=self._assignments.digest()))
        self._sending = True
        await self._socket.close(code=WSCloseCode.GOING_AWAY, message=self._close_reason.encode()[:120])

    async def _handle_heartbeat(self) -> None:
        """Respond to a heartbeat directly if the connection is idle, as it usually is, and otherwise through the writer."""
        if self._sending or self._heartbeat_timing != self._context.heartbeat_timing():
            self._heartbeat_due = True
            self._wake_writer()
        else:
            at = self._acked_timestamp()
            await self._socket.send_bytes(wire.encode(wire.Heartbeat(at=at)) if at else EMPTY_HEARTBEAT)

    async def _send_heartbeat_response(self) -> None:
        """Send one response for all heartbeats received so far, including the heartbeat timing if it has changed."""
        self._heartbeat_due = False
        previous, self._heartbeat_timing = self._heartbeat_timing, self._context.heartbeat_timing()
        heartbeat, silence = self._heartbeat_timing if self._heartbeat_timing != previous else (0.0, 0.0)
        await self._send(wire.Heartbeat(heartbeat=heartbeat, silence_timeout=silence, at=self._acked_timestamp()))

    def _acked_timestamp(self) -> float:
        """Return the latest heartbeat timestamp that the leader has acknowledged, or 0.

        The acknowledgment is withheld until the node is marked as reachable and has been sent the current volume placements. The node
        thus learns of any failover before it renews its lease.
        """
        view, heartbeat = self._context.store.view(), self._heartbeat
        if not self._sequence or not heartbeat.acked_at or view.revision < heartbeat.revision:
            return 0.0
        node = view.get(Node, self.node_id)
        ready = node is not None and node.status.is_reachable
        return heartbeat.acked_at if ready and self._assignments.has_current_placements(view) else 0.0

    async def _send_membership(self) -> None:
        self._membership_due = False
        update = self._context.memberships.for_node(self.node_id, locked=self._locked)
        if update is not None and update != self._membership:
            self._membership = update
            await self._send(update)

    def _initial_assignments(self, digest: str) -> wire.Message:
        """Return the full assignments, or an empty incremental update if the worker's digest already matches."""
        assignments = self._assignments.take_snapshot(self._context.store.view())
        self._sequence = 1
        self.endpoint_acks.record_sent(self._sequence)
        if digest and digest == wire.assignments_digest(assignments):
            return wire.Incremental(sequence=1)
        return wire.Complete(sequence=1, assignments=assignments)

    async def _send_changes(self) -> None:
        self._changes_due = False
        changed, removed = self._assignments.take_changes(self._context.store.view())
        if changed == NO_ASSIGNMENTS and not removed:
            self.endpoint_acks.record_sent()
            return
        self._sequence += 1
        self.endpoint_acks.record_sent(self._sequence if changed.endpoints or "endpoints" in removed else 0)
        await self._send(wire.Incremental(sequence=self._sequence, changed=changed, removed=removed))

    async def _send(self, message: wire.Message) -> None:
        self._sending = True
        await self._socket.send_bytes(wire.encode(message))
        self._sending = False
