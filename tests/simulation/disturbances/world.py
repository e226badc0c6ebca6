"""Assembles the servers of a simulated cluster, and acts on it as its user and as the store's clients."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from random import Random

from msgspec.structs import replace

from common.errors import Unavailable
from common.model import Cluster, Network, NetworkSpec, Node, NodeSpec, Service, ServiceSpec, VolumePlacement
from common.model.node import ManagerStatus
from manager.store.base import Change, PutObject, StoreView
from manager.store.retry import commit_with_retry
from manager.store.view import LiveStoreView
from manager.validation import admission
from tests.simulation.disturbances import network
from tests.simulation.disturbances.application import REPORT, STORE, VOLUME, Application
from tests.simulation.disturbances.consensus import Consensus
from tests.simulation.disturbances.containers import Container, Runtime
from tests.simulation.disturbances.daemon import Daemon
from tests.simulation.disturbances.disk import Disk
from tests.simulation.disturbances.images import Registry
from tests.simulation.disturbances.lease_contact import LeaseContact
from tests.simulation.disturbances.manager import MANAGER_PORT, Manager
from tests.simulation.disturbances.oracle import Oracle
from tests.simulation.disturbances.processes import Process, ProcessLoop
from tests.simulation.disturbances.volume import Snapshot

COMMIT_TIMEOUT = 3.0  # seconds
WRITE_INTERVAL = 1.0  # seconds
POWER_OFF_DELAY = 0.5  # seconds from the exit of a host's processes, in which their connections close


class World:
    """Node IDs, host names and addresses are the same."""

    def __init__(
        self,
        loop: ProcessLoop,
        random: Random,
        directory: Path,
        hosts: Sequence[str],
        application: Application,
        log: Callable[[str], None],
    ) -> None:
        self.loop = loop
        self.hosts = hosts
        self.application = application
        self.network = network.Network()
        self.registry = Registry()
        self.consensus = Consensus(self.network, random)
        self.runtimes: dict[str, Runtime] = {}
        self.managers: dict[str, Manager] = {}
        self.daemons: dict[str, Daemon] = {}
        self.disks = {host: Disk(loop.time) for host in hosts}
        self.outside = Process(loop, "", asyncio.Event())  # runs what no failure affects
        self._contact = LeaseContact(self)
        self.oracle = Oracle(
            loop, application, self.runtimes, self.registry, self.view, log, self._contact.seconds_without_renewal
        )
        for host in hosts:
            self.runtimes[host] = Runtime(host, directory / host, application, self.oracle)

    def view(self) -> LiveStoreView:
        return LiveStoreView(self.consensus.committed.tables, self.loop.wall_time())

    @property
    def placement(self) -> VolumePlacement | None:
        """Return the placement of the store's first volume."""
        return next(iter(self.view().find(VolumePlacement, "name", VOLUME)), None)

    @property
    def has_leases(self) -> bool:
        """Return whether the writer of shared storage is fenced and replaced, instead of waiting for its node."""
        return len(self.managers) >= 3 and bool(self.application.extras)

    def running(self, service_id: str) -> list[Container]:
        return [container for runtime in self.runtimes.values() for container in runtime.running(service_id)]

    def healthy(self, service_id: str) -> list[Container]:
        return [container for container in self.running(service_id) if container.is_healthy]

    # -- the servers

    async def create_cluster(self, manager_hosts: Sequence[str]) -> None:
        self.outside.spawn(self.oracle.watch(self.consensus.committed))
        self.outside.spawn(self._write_to_store())
        for host in manager_hosts:
            self.start_manager(host)

        ingress = Network(id="ingress", spec=NetworkSpec(name="ingress", driver="overlay", ingress=True))
        nodes = [_new_node(host, is_manager=host in manager_hosts) for host in self.hosts]
        await self.commit(lambda view: map(PutObject, (Cluster(id="cluster"), ingress, *nodes)))
        for host, runtime in self.runtimes.items():
            self._start_daemon(host, dict.fromkeys(self.application.volume_names, Snapshot()))
            self.outside.spawn(runtime.run_watchdog())
        if self.has_leases:
            self.outside.spawn(self._contact.run())

    async def shut_down(self, host: str) -> None:
        self.oracle.shutting_down.add(host)
        await self.daemons[host].shut_down()
        self._kill_processes(host)
        await asyncio.sleep(POWER_OFF_DELAY)
        self.power_off(host)

    def power_off(self, host: str) -> None:
        self.network.powered_off.add(host)
        self._kill_processes(host)
        self.runtimes[host].lose_power()
        self.oracle.shutting_down.discard(host)

    def _kill_processes(self, host: str) -> None:
        self.daemons[host].process.kill()
        if host in self.managers:
            self.managers[host].process.kill()
        self.consensus.refresh()

    def boot(self, host: str) -> None:
        self.network.powered_off.remove(host)
        if host in self.managers:
            self.start_manager(host)
        self._start_daemon(host, {name: volume.data for name, volume in self.daemons[host].volumes.by_name.items()})

    def _start_daemon(self, host: str, stored: Mapping[str, Snapshot]) -> None:
        process = Process(self.loop, host, self.disks[host].responds)
        self.daemons[host] = Daemon(self, process, self.runtimes[host], stored)

    def start_manager(self, host: str) -> None:
        process = Process(self.loop, host, self.disks[host].responds)
        self.managers[host] = Manager(self.loop, process, self.network, self.consensus, self.managers)
        self.consensus.refresh()

    async def _write_to_store(self) -> None:
        """Write through every running store. Clients on its own host reach it even while the host is cut off."""
        while True:
            await asyncio.sleep(WRITE_INTERVAL)
            for container in self.running(STORE):
                host = container.runtime.host
                if not container.suspended and self.disks[host].responds.is_set():
                    volumes = self.daemons[host].volumes.by_name.values()
                    head = self.oracle.acknowledge_write(host, {volume.data.head for volume in volumes})
                    for volume in volumes:
                        volume.data = volume.data._replace(head=head)

    # -- the user

    async def commit(self, build: Callable[[StoreView], Iterable[Change]]) -> None:
        """Commit through the leader, once there is one."""
        while True:
            leader = self.consensus.leader
            with suppress(Unavailable, TimeoutError):
                async with asyncio.timeout(COMMIT_TIMEOUT):
                    await commit_with_retry(self.managers[leader.host if leader else self.hosts[0]].store, build)
                    return
            await asyncio.sleep(COMMIT_TIMEOUT)

    async def apply_spec(self, spec: ServiceSpec) -> None:
        def admit(view: StoreView) -> Service:
            service = view.get(Service, spec.name)
            if service is None:
                return admission.admit_new_service(view, spec.name, spec)
            return admission.admit_service_update(view, service, spec)

        await self.commit(lambda view: [PutObject(admit(view))])

    async def run_job(self, name: str) -> None:
        if name == REPORT and self.view().get(Service, name) is None:
            await self.apply_spec(self.application.job(name))  # creating a scheduled job starts no run

        def admit(view: StoreView) -> Service:
            service = view.get(Service, name)
            if service is None:
                return admission.admit_new_service(view, name, self.application.job(name))
            return admission.admit_job_run(view, service, None)

        await self.commit(lambda view: [PutObject(admit(view))])

    async def set_availability(self, hosts: Iterable[str], availability: str) -> None:
        chosen = {*hosts}

        def update_nodes(view: StoreView) -> list[Change]:
            nodes = (node for node in view.all(Node) if node.id in chosen)
            return [PutObject(replace(node, spec=replace(node.spec, availability=availability))) for node in nodes]

        await self.commit(update_nodes)


def _new_node(host: str, *, is_manager: bool) -> Node:
    if not is_manager:
        return Node(id=host)
    status = ManagerStatus(reachability="reachable", addr=f"{host}:{MANAGER_PORT}")
    return Node(id=host, spec=NodeSpec(role="manager"), manager_status=status)
