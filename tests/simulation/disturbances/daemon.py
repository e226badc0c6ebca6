"""Runs a node's daemon: the real dialer, connection, assignment stream, lease, isolation monitor, standby pulls and shutdown.

They are wired as in worker/daemon.py and worker/agent/session/client.py.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, nullcontext
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, cast
from unittest.mock import patch

from msgspec.structs import replace

from common.errors import Unavailable
from common.model import NodeDescription, Task
from common.model.node import NodeResources
from common.model.shared import Platform
from common.protocol import wire
from common.settings import DaemonSettings
from tests.simulation.disturbances.agent import Agent
from tests.simulation.disturbances.application import STORE
from tests.simulation.disturbances.containers import Container, Runtime
from tests.simulation.disturbances.disk import Disk
from tests.simulation.disturbances.images import AcceptedImageClient, NodeImages
from tests.simulation.disturbances.manager import MANAGER_PORT, Manager
from tests.simulation.disturbances.network import host_of
from tests.simulation.disturbances.processes import Process
from tests.simulation.disturbances.volume import NodeVolumes, Snapshot
from worker.agent.connection import CurrentConnection, ManagerConnection, _receive_welcome
from worker.agent.images.accepted_images import AcceptedImageReporter
from worker.agent.images.images import ensure_task_images
from worker.agent.images.standby_images import StandbyImages
from worker.agent.session.assignment_processor import AssignmentProcessor
from worker.agent.session.assignments import AssignmentSet
from worker.agent.session.dialer import SESSION_ERRORS, ManagerDialer
from worker.agent.shutdown import HostShutdown
from worker.agent.shutdown_reporter import ShutdownReporter
from worker.disk.hangs import MAX_DISK_STALL
from worker.storage.fencing import peer_lease_server
from worker.storage.fencing.isolation import IsolationMonitor
from worker.storage.fencing.lease import VolumeLease
from worker.storage.fencing.peer_lease_client import PEER_RESPONSE_TIMEOUT, VolumePeerLeaseClient
from worker.storage.fencing.peer_lease_server import VolumePeerLeaseServer
from worker.storage.fencing.promise_offers import offer_promises_for_reboot
from worker.storage.fencing.promise_releases import PromiseReleaser

if TYPE_CHECKING:
    from tests.simulation.disturbances.world import World

PEER_PORT = 7946
LOCAL_MANAGER = "unix:///manager"
SYNC_TIMEOUT = 10.0  # seconds
STOP_TIME = 1.0  # seconds until a shutdown has seen its containers exit
SPARE_BYTES = 30 << 30


class _StoredAssignments(AssignmentSet):
    def __init__(self, disk: Disk) -> None:
        super().__init__(Path("unused"))
        self._disk = disk
        self.current = disk.assignments

    def make_save_callback(self) -> Callable[[], None]:
        super().make_save_callback()
        return partial(setattr, self._disk, "assignments", self.current)


class Daemon:
    """Lives from a boot until its host is off. `reconnects_at` postpones its next session, which orders the nodes' returns."""

    def __init__(self, world: World, process: Process, runtime: Runtime, stored: Mapping[str, Snapshot]) -> None:
        self.host = process.host
        self.process = process
        self.current = CurrentConnection()
        self.has_disk_pressure = False
        self.reconnects_at = 0.0
        self._world = world
        self._manager: Manager | None = None
        self._volume_changed = asyncio.Event()
        self._runtime = runtime
        self._disk = world.disks[self.host]
        self._instance = f"{self.host} at {world.loop.now}"
        self._assignments = _StoredAssignments(self._disk)
        self._shutdown_reporter = ShutdownReporter(self.current, self._describe)
        self._description = NodeDescription(
            hostname=self.host,
            platform=Platform(architecture="x86_64", os="linux"),
            resources=NodeResources(nano_cpus=4 * 10**9, memory_bytes=8 << 30),
            peer_address=f"{self.host}:{PEER_PORT}",
        )
        self._start_fencing(runtime)
        self._start_pulls(runtime)

        loop = world.loop
        self.volumes = NodeVolumes(
            loop, runtime, self.lease, self.promises, self._reach_volumes, self._volume_changed.set, stored
        )
        self._agent = Agent(loop, process, runtime, self.lease, self.volumes, self._ensure_images)
        task_volumes = SimpleNamespace(set_desired=self._apply_placements)
        self._processor = AssignmentProcessor(
            self._assignments,
            cast(Any, self._agent),
            [self.promises, self._accepted_images, self._standby],
            partial(asyncio.sleep, 0),
            cast(Any, task_volumes),
            self.lease,
        )
        self._engine = process.spawn(self._agent.watch_containers())
        process.spawn(self.volumes.run())
        process.spawn(self.volumes.poll_lags())
        process.spawn(self._processor.run())
        process.spawn(self._keep_connected())

    def _start_fencing(self, runtime: Runtime) -> None:
        clock = self._world.loop.time
        settings = DaemonSettings(state=runtime.directory)
        self.lease = VolumeLease(settings, cast(Any, runtime), lambda: self.host, clock, record_kill=lambda names: None)
        stored = self._assignments.current
        self.lease.recover(stored.homes.values(), stored.tasks.values())
        with patch.object(peer_lease_server, "boot_id", lambda: self._instance):
            self.promises = VolumePeerLeaseServer(
                runtime.directory / "promises",
                lambda: self.host,
                lambda: self.lease.placements,
                self.current.is_responsive,
                clock,
                is_only_manager=lambda: [*self._world.managers] == [self.host],
                on_change=lambda: self.volumes.report(),
            )
        self._peers: Any = SimpleNamespace(keep_open=nullcontext, request=self._request_peer)
        self._releaser = PromiseReleaser(self.promises, self._peers)
        client = VolumePeerLeaseClient(self.lease, self._peers, clock)
        self._peer_routes = {(each.method, each.path): each for each in (self.promises.route(), *client.routes())}
        probe = partial(self._world.network.probe, self.host)
        self.process.spawn(self.lease.run(on_timeout_accepted=lambda: None))
        self.process.spawn(self.promises.run())
        self.process.spawn(self._releaser.run())
        self.process.spawn(client.run())
        self.process.spawn(IsolationMonitor(self.lease, self._manager_addresses, probe).run())

    def _start_pulls(self, runtime: Runtime) -> None:
        self._images = images = cast(Any, NodeImages(self.host, self._world.registry))
        records = AcceptedImageClient(self.host, lambda: self._manager.store if self._manager else None)
        self._accepted_images = AcceptedImageReporter(images, images, records)
        self._standby = StandbyImages(
            images,
            images,
            cast(Any, runtime.list),
            lambda: SPARE_BYTES,
            self._accepted_images,
            self.current.request_heartbeat,
        )
        self.process.spawn(self._accepted_images.run())
        self.process.spawn(self._standby.run())

    async def _ensure_images(self, task: Task) -> None:
        records = self._accepted_images.records
        await ensure_task_images(self._images, self._images, task, self._assignments.current, records)
        self._accepted_images.add_task(task)

    def _apply_placements(self, assignments: wire.Assignments) -> wire.Assignments:
        self.volumes.set_placements(assignments.homes.values())
        return assignments

    # -- the shutdown of the host

    async def shut_down(self) -> None:
        containers: Any = SimpleNamespace(
            list=self._runtime.list, block_starts=self._agent.block_starts, stop_for_shutdown=_stop_for_shutdown
        )
        quiescer: Any = SimpleNamespace(find_writers=lambda name: self._runtime.running(STORE))
        health: Any = SimpleNamespace(report_shutdown=lambda: None, wait_for_load_balancers=partial(asyncio.sleep, 0))
        offer_promises = partial(offer_promises_for_reboot, self.promises, self._releaser, self._peers)
        shutdown = HostShutdown(
            containers,
            quiescer,
            cast(Any, self.volumes),
            self._shutdown_reporter,
            partial(asyncio.sleep, 0),
            health,
            offer_promises,
            containers.stop_for_shutdown,
        )
        backups = self.process.spawn(asyncio.sleep(0))
        await self.process.call(partial(shutdown.run_if_host_is_stopping, self._engine, backups))

    # -- other daemons

    async def _reach_volumes(self, node_id: str) -> NodeVolumes:
        other = await self._reach_daemon(node_id, SYNC_TIMEOUT)
        await other.process.disk_responds.wait()
        return other.volumes

    async def _reach_daemon(self, host: str, timeout: float) -> Daemon:
        other = self._world.daemons[host]
        await self._world.network.reach(self.host, other.process, timeout)
        return other

    @asynccontextmanager
    async def _request_peer(self, method: str, address: str, path: str, data: bytes | None) -> AsyncIterator[Any]:
        other = await self._reach_daemon(host_of(address), PEER_RESPONSE_TIMEOUT)
        request: Any = SimpleNamespace(read=partial(asyncio.sleep, 0, data))
        peer: Any = SimpleNamespace(node_id=self.host)
        response: Any = await other.process.call(partial(other._peer_routes[method, path].handler, request, peer))
        yield SimpleNamespace(status=response.status, read=partial(asyncio.sleep, 0, response.body or b""))

    # -- the session

    def _manager_addresses(self) -> list[str]:
        return [LOCAL_MANAGER if host == self.host else f"{host}:{MANAGER_PORT}" for host in self._world.managers]

    def _describe(self) -> NodeDescription:
        if len(self._world.hosts) > 1 and self._disk.seconds_stalled() > MAX_DISK_STALL:
            raise Unavailable("the disk hangs")  # as `DiskHangDetector` does, which needs a thread

        volumes = [name for name, volume in self.volumes.by_name.items() if volume.is_primary]
        description = replace(self._description, volumes=volumes, disk_pressure=self.has_disk_pressure)
        return self._standby.describe(replace(description, confirmed_leases=self.lease.confirmed_leases))

    def _find_manager(self, address: str) -> Manager:
        return self._world.managers[self.host if address == LOCAL_MANAGER else host_of(address)]

    async def _connect(self, address: str, timeout: float) -> ManagerConnection:
        """Stand in for `connect_to_manager`."""
        network = self._world.network
        await network.handshake(self.host, self._find_manager(address).process.host)
        manager = self._find_manager(address)
        if not manager.process.is_alive or self._world.loop.now < self.reconnects_at:
            raise ConnectionRefusedError

        hello = wire.Hello(
            node_id=self.host,
            description=self._describe(),
            digest=self._assignments.digest(),
            sequence=self._assignments.sequence,
            instance=self._instance,
        )
        near, far = network.open_socket_pair(self.host, manager.process.host)
        manager.accept(far, "" if address == LOCAL_MANAGER else self.host)
        async with AsyncExitStack() as stack, asyncio.timeout(timeout):
            stack.push_async_callback(near.close)
            await near.send_bytes(wire.encode(hello))
            welcome = await _receive_welcome(cast(Any, near))
            return ManagerConnection(address, cast(Any, near), hello, welcome, stack.pop_all())

    async def _keep_connected(self) -> None:
        dialer = ManagerDialer(self._manager_addresses, self._connect)
        while True:
            connection = self.current.connection = await dialer.dial()
            self._manager = self._find_manager(connection.address)
            try:
                await self._run_session(connection, dialer)
            except* SESSION_ERRORS:
                pass
            finally:
                self.current.connection = self._manager = None
                await connection.close()

    async def _run_session(self, connection: ManagerConnection, dialer: ManagerDialer) -> None:
        self.lease.held_promises.begin_session()
        self._assignments.begin_session()
        heartbeats = connection.send_heartbeats(
            self.lease.heartbeat_timestamp, self._describe, self._describe, lambda description: None
        )
        async with asyncio.TaskGroup() as group:
            group.create_task(heartbeats)
            group.create_task(connection.monitor_liveness(lambda: len(self._world.managers) > 1))
            group.create_task(self._send_statuses(connection))
            group.create_task(self._send_volume_states(connection))
            async for message in connection.messages(self._processor.record_leader_ack):
                if isinstance(message, wire.Complete | wire.Incremental) and self._processor.receive(message):
                    dialer.reset_backoff()
                elif isinstance(message, wire.ShutdownProgress):
                    self._shutdown_reporter.receive(message)

    async def _send_statuses(self, connection: ManagerConnection) -> None:
        while True:
            await connection.send(await self._agent.outbox.take_batch())

    async def _send_volume_states(self, connection: ManagerConnection) -> None:
        while True:
            self._volume_changed.clear()
            await connection.send_with_description(wire.VolumeStates(states=self.volumes.states))
            await self._volume_changed.wait()


async def _stop_for_shutdown(containers: Sequence[Container]) -> None:
    for container in containers:
        if container.running:
            container.exit(stopped_by_shutdown=True)
    await asyncio.sleep(STOP_TIME)
