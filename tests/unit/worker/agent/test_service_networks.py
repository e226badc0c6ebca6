"""Tests programming cluster networks on a node: ordering, retries and failure isolation."""

import asyncio
from collections.abc import Callable, Sequence

import pytest

from common.errors import Conflict
from common.model import Network, NetworkSpec
from common.protocol.wire import Assignments, Peer, ServiceEndpoint
from tests.harness.wait import eventually
from worker.agent.networks import service_networks
from worker.agent.networks.service_networks import ServiceNetworkProgrammer

WEB = ServiceEndpoint(service_id="web", service_name="web", network_id="n1", vip="10.0.0.2")


def assignments(*networks: str) -> Assignments:
    return Assignments(
        networks={id: Network(id=id, spec=NetworkSpec(name=id, driver="overlay")) for id in networks},
        endpoints={WEB.id: WEB},
    )


class FakeClusterNetworks:
    """Fake cluster networking whose `set_endpoints` blocks until `unblocked` is set.

    Networks in `broken` fail to be created, and at most `capacity` networks can exist.
    """

    preserves_client_ip = True
    conflicting_ports = local_subnets = ()

    def __init__(self, capacity: int = 9) -> None:
        self.resync_requested = asyncio.Event()
        self.capacity = capacity
        self.unblocked = asyncio.Event()
        self.unblocked.set()
        self.broken: set[str] = set()
        self.existing: list[str] = []
        self.programmed: list[ServiceEndpoint] = []

    def wireguard_info(self) -> None: ...

    def record_keys_sent(self, description: None) -> None: ...

    def rotate_keys(self, rotation_count: int) -> None: ...

    def attached_containers(self) -> Sequence[str]:
        return []

    async def ensure_network(self, network: Network, *, wait: bool = False) -> None:
        if network.id in self.broken or (network.id not in self.existing and len(self.existing) >= self.capacity):
            raise Conflict("subnet is already in use")
        if network.id not in self.existing:
            self.existing.append(network.id)

    async def remove_unused(self, needed: Callable[[], set[str]]) -> None:
        self.existing = [id for id in self.existing if id in needed()]

    async def sync_encryption(self, network: Network) -> None: ...

    def data_path_sources(self, advertised: str) -> list[str]:
        return []

    async def set_peers(self, peers: list[Peer]) -> None: ...

    async def set_endpoints(self, endpoints: list[ServiceEndpoint]) -> None:
        await self.unblocked.wait()
        self.programmed = endpoints


async def test_caught_up_waits_until_earlier_updates_are_programmed() -> None:
    networks = FakeClusterNetworks()
    networks.unblocked.clear()
    async with asyncio.TaskGroup() as group:
        controller = ServiceNetworkProgrammer(networks)
        runner = group.create_task(controller.run(set))
        await controller.wait_programmed()
        controller.set_desired(assignments("n1"), confirmed=True)
        waiter = group.create_task(controller.wait_programmed())
        await eventually(lambda: networks.existing == ["n1"])
        assert not waiter.done()
        networks.unblocked.set()
        await waiter
        assert networks.programmed == [WEB]
        runner.cancel()


async def test_resync_request_is_followed_only_once_assignments_are_known() -> None:
    networks = FakeClusterNetworks()
    networks.existing = ["n1"]
    networks.resync_requested.set()
    async with asyncio.TaskGroup() as group:
        controller = ServiceNetworkProgrammer(networks)
        runner = group.create_task(controller.run(set))
        await eventually(lambda: not networks.resync_requested.is_set())
        assert networks.existing == ["n1"]
        controller.set_desired(assignments("n1"), confirmed=True)
        await controller.wait_programmed()
        networks.existing.append("idle")
        networks.resync_requested.set()
        await eventually(lambda: networks.existing == ["n1"])
        runner.cancel()


async def test_failing_network_is_retried_without_blocking_others(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(service_networks, "RETRY_DELAY", 0.001)
    networks = FakeClusterNetworks()
    networks.broken = {"n1"}
    async with asyncio.TaskGroup() as group:
        controller = ServiceNetworkProgrammer(networks)
        runner = group.create_task(controller.run(set))
        controller.set_desired(assignments("n1", "n2"), confirmed=True)
        await controller.wait_programmed()
        assert (networks.existing, networks.programmed) == (["n2"], [WEB])
        networks.broken = set()
        await eventually(lambda: networks.existing == ["n2", "n1"])
        runner.cancel()


async def test_port_held_by_another_process_is_retried(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(service_networks, "PORT_RETRY_INTERVAL", 0.001)
    networks = FakeClusterNetworks()
    networks.conflicting_ports = ("22/tcp",)
    async with asyncio.TaskGroup() as group:
        controller = ServiceNetworkProgrammer(networks)
        runner = group.create_task(controller.run(set))
        controller.set_desired(assignments("n1"), confirmed=True)
        await controller.wait_programmed()
        networks.programmed = []
        await eventually(lambda: networks.programmed == [WEB])
        runner.cancel()


async def test_network_is_removed_once_unused() -> None:
    networks, in_use = FakeClusterNetworks(), {"n1"}
    async with asyncio.TaskGroup() as group:
        controller = ServiceNetworkProgrammer(networks)
        runner = group.create_task(controller.run(lambda: in_use))
        controller.set_desired(assignments("n1"), confirmed=True)
        controller.set_desired(Assignments(), confirmed=True)
        await controller.wait_programmed()
        controller.set_desired(assignments("n1"), confirmed=True)
        await controller.wait_programmed()
        controller.set_desired(Assignments(), confirmed=True)
        await controller.wait_programmed()
        assert networks.existing == ["n1"]
        in_use.clear()
        controller.request_resync()
        await eventually(lambda: networks.existing == [])
        runner.cancel()


async def test_unused_network_is_removed_to_make_way_for_a_new_one() -> None:
    networks = FakeClusterNetworks(capacity=1)
    async with asyncio.TaskGroup() as group:
        controller = ServiceNetworkProgrammer(networks)
        runner = group.create_task(controller.run(set))
        for id in ("n1", "n2"):
            controller.set_desired(assignments(id), confirmed=True)
            await controller.wait_programmed()
            assert networks.existing == [id]
        runner.cancel()


async def test_cancellation_concurrent_with_a_wakeup_stops_the_loop() -> None:
    networks = FakeClusterNetworks()
    networks.broken.add("n1")
    controller = ServiceNetworkProgrammer(networks)
    controller.set_desired(assignments("n1"), confirmed=True)
    runner = asyncio.ensure_future(controller.run(set))
    await controller.wait_programmed()  # the failed network now awaits a retry
    controller.request_resync()
    runner.cancel()
    await asyncio.wait([runner], timeout=1)
    assert runner.cancelled()
