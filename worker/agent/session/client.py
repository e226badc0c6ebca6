"""Implements the worker's side of the control plane: one manager session at a time, and the components that act on it.

`SessionMembership` determines the cluster, `ManagerDialer` picks the manager, and `AssignmentProcessor` handles what it assigns.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import KW_ONLY, dataclass

import structlog
from msgspec.structs import replace

from common.aio.supervise import run_with_restarts
from common.errors import ShoalError, Unavailable
from common.ids import random_object_id
from common.model import NodeDescription
from common.protocol import wire
from common.protocol.assignment_journal import JOURNAL_FILE
from common.protocol.checkup import DoctorFinding
from common.settings import DaemonSettings
from worker.agent.base import AssignmentConsumer, NodeReporter, ObservedContainer, SessionMembership, TaskContainerHost
from worker.agent.connection import (
    CurrentConnection,
    ManagerConnection,
    NodeRemoved,
    SessionRefused,
    connect_to_manager,
    reraise_cancellation,
)
from worker.agent.logs.logs import TaskLogSender
from worker.agent.metrics import SessionMetrics
from worker.agent.networks.draining import ConnectionDrainer
from worker.agent.networks.service_networks import ServiceNetworkProgrammer
from worker.agent.session.assignment_processor import AssignmentProcessor
from worker.agent.session.assignments import AssignmentSequenceGap, AssignmentSet
from worker.agent.session.dialer import SESSION_ERRORS, ManagerDialer
from worker.agent.shutdown_reporter import ShutdownReporter
from worker.agent.status.description import describe_local_node
from worker.agent.status.diagnosis import build_doctor_report
from worker.agent.status.usage import UsageReporter
from worker.agent.tasks.agent import TaskAgent
from worker.agent.tasks.outbox import TaskStatusOutbox
from worker.agent.volumes.task_volumes import TaskVolumes
from worker.images.p2p.locator import BlobLocator
from worker.membership.store_access import find_store_access_error
from worker.peers.server import PeerServer
from worker.storage.fencing.lease import VolumeLease
from worker.volumes.pool.layout import VolumePoolLayout

log = structlog.get_logger()
_BLANK_NODE = NodeDescription()


@dataclass(eq=False)
class ManagerSession:
    """Maintains the manager session and runs this node's tasks until `run` is canceled. Canceling leaves containers running."""

    settings: DaemonSettings
    membership: SessionMembership
    host: TaskContainerHost
    services: ServiceNetworkProgrammer
    _: KW_ONLY
    consumers: Sequence[AssignmentConsumer]  # one of them is `services`, or passes the assignments on to it
    reporters: Sequence[NodeReporter]
    wait_for_proxy: Callable[[], Awaitable[None]]
    current: CurrentConnection
    metrics: SessionMetrics
    locator: BlobLocator
    peer_server: PeerServer
    checkup: Callable[[bool], Awaitable[Sequence[DoctorFinding]]]  # runs the node's non-network doctor checks
    usage: UsageReporter
    announce_removal: Callable[[], bool]
    lease: VolumeLease
    volumes: TaskVolumes
    require_working_disks: Callable[[], None]  # raises Unavailable while a disk hangs or stays read-only

    def __post_init__(self) -> None:
        self._instance = random_object_id()
        self._networks = self.services.networks
        self._assignment_set = AssignmentSet(self.settings.root / JOURNAL_FILE)
        self._pool = VolumePoolLayout(self.settings.root)
        self._outbox = TaskStatusOutbox()
        self._drainer = ConnectionDrainer(self._wait_programmed, self._outbox.wait_sent)
        self.shutdown_reporter = ShutdownReporter(self.current, self._describe_node)
        self._last_error = ""  # why the last session ended
        self._data_path = ""
        self._sent_description: NodeDescription | None = None  # in the current cluster
        self._agent: TaskAgent | None = None

    async def report_and_drain(self, task_id: str, observed: ObservedContainer) -> None:
        """Report a state change that a user caused, and wait until load balancing reflects it."""
        if self._agent is not None:
            await self._agent.report_and_drain(task_id, observed)

    async def wait_for_requests(self, task_id: str, timeout: int | None) -> None:
        if self._agent is not None:
            await self._agent.wait_for_requests(task_id, timeout)

    def make_stall_hello(self) -> wire.Hello | None:
        """Return a Hello that changes nothing about the node, without any disk access. Return None without a session to continue."""
        description = self._sent_description
        return None if description is None else self._make_hello(description)

    async def run(self) -> None:
        self._assignment_set.load()
        stored = self._assignment_set.current
        self.lease.recover(stored.homes.values(), stored.tasks.values())
        containers = await self.host.list_containers()
        async with asyncio.TaskGroup() as group:
            self._agent = agent = TaskAgent(
                self.host,
                containers,
                self._outbox,
                group,
                self.services.request_resync,
                self._drainer.wait_drained,
                self.metrics,
            )
            processor = AssignmentProcessor(
                self._assignment_set, agent, self.consumers, self._wait_programmed, self.volumes, self.lease
            )
            group.create_task(self.lease.run(self.volumes.request_report), name="lease")
            group.create_task(agent.watch_containers(), name="watch containers")
            group.create_task(run_with_restarts("watch ports", agent.watch_ports), name="watch ports")
            group.create_task(run_with_restarts("watch loading", agent.watch_loading), name="watch loading")
            group.create_task(run_with_restarts("watch network use", agent.watch_network_use), name="watch network use")
            group.create_task(self.services.run(agent.networks_in_use), name="service networks")
            group.create_task(processor.run(), name="process assignments")
            group.create_task(run_with_restarts("sample usage", self.usage.run), name="sample usage")
            group.create_task(
                run_with_restarts("volume handovers", self.volumes.hand_over_moving_volumes), name="volume handovers"
            )
            while True:
                await _race(self.membership.wait_for_change(), self._keep_connected(agent, processor))
                log.info("membership changed, resetting session", node=self.membership.node_id)
                self._assignment_set.mark_unconfirmed()
                self._outbox.clear()
                self._sent_description = None

    async def _wait_programmed(self) -> None:
        """Wait until load balancing and the proxy reflect the assignments that have been processed."""
        await self.services.wait_programmed()
        await self.wait_for_proxy()

    async def _keep_connected(self, agent: TaskAgent, processor: AssignmentProcessor) -> None:
        dialer, node_id = ManagerDialer(self.membership.managers, self._connect), self.membership.node_id
        while True:
            conn = await dialer.dial()
            try:
                await self._serve_connection(conn, agent, processor, dialer, node_id)
                reraise_cancellation()
                if self._pool.has_failed():
                    await conn.report_pool_failure()
            finally:
                await conn.close()
            reraise_cancellation()

    async def _serve_connection(
        self,
        conn: ManagerConnection,
        agent: TaskAgent,
        processor: AssignmentProcessor,
        dialer: ManagerDialer,
        node_id: str,
    ) -> None:
        try:
            log.info("session established", manager=conn.address)
            self.metrics.sessions += 1
            self.metrics.connected = True
            self.current.connection = conn
            self.current.is_node_removed = False
            await self._run_session(conn, agent, processor, dialer)
        except* SESSION_ERRORS as errors:
            self._log_session_end(conn, errors.exceptions[0], node_id)
        finally:
            self.metrics.connected = False
            self.current.connection = None
            self._drainer.end_session()

    def _log_session_end(self, conn: ManagerConnection, error: BaseException, node_id: str) -> None:
        """Log why a session ended. Lost connections are routine; errors such as a refusal are logged once as a warning."""
        emit = log.warning if isinstance(error, ShoalError) and str(error) != self._last_error else log.info
        self._last_error = str(error)
        if isinstance(error, SessionRefused):
            self._record_refusal(node_id, error)
        emit("session ended", manager=conn.address, error=self._last_error)

    async def _connect(self, address: str, timeout: float) -> ManagerConnection:
        self._require_working_pool()
        await self.peer_server.wait_for_address()
        hello = self._make_hello(self._describe_node())
        hello = replace(hello, digest=self._assignment_set.digest(), sequence=self._assignment_set.sequence)
        try:
            return await connect_to_manager(address, hello, self.membership.client_context(), timeout)
        except SessionRefused as error:
            self._record_refusal(hello.node_id, error)
            raise

    def _require_working_pool(self) -> None:
        try:
            self._pool.require_working()
        except Unavailable:
            self._sent_description = None  # otherwise a stall would make the node ready again, and delay the failover
            raise

    def _make_hello(self, description: NodeDescription) -> wire.Hello:
        return wire.Hello(
            node_id=self.membership.node_id,
            description=description,
            attached_containers=[*self._networks.attached_containers()],
            instance=self._instance,
        )

    def _record_refusal(self, node_id: str, error: SessionRefused) -> None:
        """Record a refusal, unless the node's ID has changed since the attempt."""
        if node_id == self.membership.node_id:
            self.membership.set_session_refusal(error.message)
            if isinstance(error, NodeRemoved):
                self.current.is_node_removed = True
                self.lease.record_node_removal()

    def _describe_node(self) -> NodeDescription:
        if self.membership.data_path_address() != self._data_path:
            self._data_path = self.membership.data_path_address()
            self.services.request_resync()
        self.require_working_disks()  # both end the session, so that the volumes fail over
        self._require_working_pool()
        return replace(
            self._add_urgent_fields(describe_local_node(self.settings)),
            data_path=self._data_path,
            data_path_sources=[*self._networks.data_path_sources(self._data_path)],
            preserves_client_ip=self._networks.preserves_client_ip,
            free_space=self.volumes.free_space.smoothed_free_bytes(),
        )

    def _add_urgent_fields(self, node: NodeDescription = _BLANK_NODE) -> NodeDescription:
        """Fill in the parts of the node description whose changes must be reported immediately."""
        for reporter in self.reporters:
            node = reporter.describe(node)
        return replace(
            node,
            tls_info=self.membership.tls_info(),
            known_keys=self.membership.cluster_key_digests(),
            taken_ports=[*self._networks.conflicting_ports],
            local_network_subnets=[*self._networks.local_subnets],
            peer_address=self.peer_server.address,
            wireguard=self._networks.wireguard_info(),
            confirmed_leases=self.lease.confirmed_leases,
        )

    def _on_description_sent(self, description: NodeDescription) -> None:
        self._sent_description = description
        self._networks.record_keys_sent(description.wireguard)

    async def _run_session(
        self, conn: ManagerConnection, agent: TaskAgent, processor: AssignmentProcessor, dialer: ManagerDialer
    ) -> None:
        """Exchange messages with the manager. Raises Unavailable or ConnectionError when the session ends."""
        self.lease.held_promises.begin_session()
        self._assignment_set.begin_session()
        async with asyncio.TaskGroup() as group:
            logs = TaskLogSender(self.host, agent, group, conn.send)
            group.create_task(
                conn.send_heartbeats(
                    self.lease.heartbeat_timestamp,
                    self._describe_node,
                    self._add_urgent_fields,
                    self._on_description_sent,
                ),
                name="heartbeats",
            )
            group.create_task(conn.monitor_liveness(lambda: len(self.membership.managers()) > 1), name="liveness")
            group.create_task(self._send_statuses(conn), name="send statuses")
            group.create_task(self.locator.report_blobs_to_manager(conn.send), name="shared cache")
            group.create_task(self.usage.send_reports(conn.send), name="send usage")
            group.create_task(self.volumes.stream_volume_states(conn.send_with_description), name="send volume states")
            group.create_task(self._ack_endpoints(conn, processor), name="acknowledge endpoints")
            async for message in conn.messages(processor.record_leader_ack):
                self._handle_message(message, processor, logs, dialer)
                if isinstance(message, wire.NetworkRequest):
                    group.create_task(self._handle_doctor_request(message, conn, processor), name="network doctor")
                elif isinstance(message, wire.LoadRequest):
                    group.create_task(self._handle_load_request(message, conn), name="report task load")

    async def _handle_doctor_request(
        self, request: wire.NetworkRequest, conn: ManagerConnection, processor: AssignmentProcessor
    ) -> None:
        """Respond to a doctor request, after all earlier assignments have been applied or attempted."""
        if request.store is not None:
            error = await find_store_access_error(self.settings, request.store)
            await conn.send(wire.NetworkReport(id=request.id, store_error=error))
            return

        digest = self._assignment_set.digest()
        await conn.send(
            await build_doctor_report(self._networks, request, digest, processor.wait_applied, self.checkup)
        )
        if wire.is_digest_mismatch(request.digest, digest):
            raise AssignmentSequenceGap("this node's assignments differ from the manager's")

    async def _handle_load_request(self, request: wire.LoadRequest, conn: ManagerConnection) -> None:
        report = await self.usage.measure_load(request)
        if request.announces_removal:
            report = replace(report, fails_health_url=self.announce_removal())
        await conn.send(report)

    def _handle_message(
        self, message: wire.FromManager, processor: AssignmentProcessor, logs: TaskLogSender, dialer: ManagerDialer
    ) -> None:
        match message:
            case wire.Complete() | wire.Incremental():
                if processor.receive(message):
                    dialer.reset_backoff()
                    self.membership.set_session_refusal("")
            case wire.MembershipUpdate():
                self.membership.apply_update(message)
                self._networks.rotate_keys(message.network_keys)
                self.peer_server.apply_update(message)
            case wire.BlobSourceReply() | wire.BlobInventoryRequest():
                self.locator.receive(message)
            case wire.LogRequest():
                logs.start(message)
            case wire.LogMore():
                logs.grant_credit(message.id)
            case wire.LogCancel():
                logs.cancel(message.id)
            case wire.Drained():
                self._drainer.receive(message)
            case wire.ShutdownProgress():
                self.shutdown_reporter.receive(message)

    async def _ack_endpoints(self, conn: ManagerConnection, processor: AssignmentProcessor) -> None:
        """Acknowledge service endpoint updates to the manager as they are programmed."""
        self._drainer.begin_session(conn.send)
        async for sequence in processor.watch_applied_sequence():
            # A port conflict must reach the manager before a client sees the service's tasks running.
            send = conn.send_with_description if self._networks.conflicting_ports else conn.send
            await send(wire.EndpointsApplied(sequence=sequence))

    async def _send_statuses(self, conn: ManagerConnection) -> None:
        while True:
            batch = await self._outbox.take_batch()
            if self.volumes.anonymous_volumes.refresh():  # a task may have created one
                await conn.send_with_description(batch)
            else:
                await conn.send(batch)


async def _race(*awaitables: Awaitable[object]) -> None:
    """Wait for the first awaitable to finish, propagate its exception, and cancel the others."""
    tasks = [asyncio.ensure_future(awaitable) for awaitable in awaitables]
    try:
        done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        for task in done:
            task.result()
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
