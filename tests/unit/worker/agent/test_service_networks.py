"""Tests programming cluster networks on a node: ordering, retries and failure isolation."""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from types import MappingProxyType

import pytest

from common.errors import Conflict
from common.model import Network, NetworkSpec
from common.protocol.wire import Assignments, Peer, ServiceEndpoint
from tests.harness.wait import eventually
from worker.agent import service_networks
from worker.agent.service_networks import ServiceNetworks
from worker.proxy.plan import ProxyInputs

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
    proxy_error = ""
    raw_config_errors: Mapping[str, str] = MappingProxyType({})

    def __init__(self, capacity: int = 9) -> None:
        self.capacity = capacity
        self.open = asyncio.Event()
        self.open.set()
        self.broken: set[str] = set()
        self.known: list[str] = []
        self.programmed: list[ServiceEndpoint] = []

    def wireguard_info(self) -> None: ...

    def record_keys_sent(self, description: None) -> None: ...

    def rotate_keys(self, asked: int) -> None: ...

    def attached_containers(self) -> Sequence[str]:
        return []

    async def ensure_network(self, network: Network, *, wait: bool = False) -> None:
        if network.id in self.broken or (network.id not in self.known and len(self.known) >= self.capacity):
            raise Conflict("subnet is already in use")
        if network.id not in self.known:
            self.known.append(network.id)

    async def remove_unused(self, needed: Callable[[], set[str]]) -> None:
        self.known = [id for id in self.known if id in needed()]

    async def set_peers(self, peers: list[Peer]) -> None: ...

    async def set_endpoints(self, endpoints: list[ServiceEndpoint], web: ProxyInputs) -> None:
        await self.open.wait()
        self.programmed = endpoints


async def test_caught_up_waits_until_earlier_updates_are_programmed() -> None:
    networks = FakeClusterNetworks()
    networks.open.clear()
    async with asyncio.TaskGroup() as group:
        followed = ServiceNetworks(networks, set)
        running = group.create_task(followed.run())
        await followed.wait_programmed()
        followed.update(assignments("n1"))
        waiting = group.create_task(followed.wait_programmed())
        await eventually(lambda: networks.known == ["n1"])
        assert not waiting.done()
        networks.open.set()
        await waiting
        assert networks.programmed == [WEB]
        running.cancel()


async def test_failing_network_is_retried_without_blocking_others(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(service_networks, "RETRY_DELAY", 0.001)
    networks = FakeClusterNetworks()
    networks.broken = {"n1"}
    async with asyncio.TaskGroup() as group:
        followed = ServiceNetworks(networks, set)
        running = group.create_task(followed.run())
        followed.update(assignments("n1", "n2"))
        await followed.wait_programmed()
        assert (networks.known, networks.programmed) == (["n2"], [WEB])
        networks.broken = set()
        await eventually(lambda: networks.known == ["n2", "n1"])
        running.cancel()


async def test_port_held_by_another_process_is_retried(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(service_networks, "PORT_RETRY_INTERVAL", 0.001)
    networks = FakeClusterNetworks()
    networks.conflicting_ports = ("22/tcp",)
    async with asyncio.TaskGroup() as group:
        followed = ServiceNetworks(networks, set)
        running = group.create_task(followed.run())
        followed.update(assignments("n1"))
        await followed.wait_programmed()
        networks.programmed = []
        await eventually(lambda: networks.programmed == [WEB])
        running.cancel()


async def test_network_is_removed_once_unused() -> None:
    networks, in_use = FakeClusterNetworks(), {"n1"}
    async with asyncio.TaskGroup() as group:
        followed = ServiceNetworks(networks, lambda: in_use)
        running = group.create_task(followed.run())
        followed.update(assignments("n1"))
        followed.update(Assignments())
        await followed.wait_programmed()
        followed.update(assignments("n1"))
        await followed.wait_programmed()
        followed.update(Assignments())
        await followed.wait_programmed()
        assert networks.known == ["n1"]
        in_use.clear()
        followed.request_resync()
        await eventually(lambda: networks.known == [])
        running.cancel()


async def test_unused_network_is_removed_to_make_way_for_a_new_one() -> None:
    networks = FakeClusterNetworks(capacity=1)
    async with asyncio.TaskGroup() as group:
        followed = ServiceNetworks(networks, set)
        running = group.create_task(followed.run())
        for id in ("n1", "n2"):
            followed.update(assignments(id))
            await followed.wait_programmed()
            assert networks.known == [id]
        running.cancel()


async def test_cancellation_concurrent_with_a_wakeup_stops_the_loop() -> None:
    networks = FakeClusterNetworks()
    networks.broken.add("n1")
    followed = ServiceNetworks(networks, set)
    followed.update(assignments("n1"))
    running = asyncio.ensure_future(followed.run())
    await followed.wait_programmed()  # the failed network now awaits a retry
    followed.request_resync()
    running.cancel()
    await asyncio.wait([running], timeout=1)
    assert running.cancelled()
