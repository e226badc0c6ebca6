"""Runs the failure detector in virtual time: a silent node gets more time only for as long as its host responds."""

import asyncio
from collections.abc import Callable

import pytest
from msgspec.structs import replace

from common.model import SECOND, Cluster, Node, NodeDescription, NodeStatus
from common.model.node import ClusterSpec, DispatcherConfig, NodeShutdown
from manager.dispatcher.failure_detection import LocalManager
from manager.dispatcher.host_probes import MAX_CONCURRENT_PROBES, HostProbe
from manager.dispatcher.liveness import NodeLiveness
from manager.dispatcher.readiness import ManagerReadiness
from manager.store.base import PutObject
from manager.store.memory_log import InMemoryConsensusLog
from manager.store.store import open_store
from tests.harness import virtual_time

NODE = Node(id="n", description=NodeDescription(peer_address="n:7946"), status=NodeStatus(state="ready"))


def host(responds: Callable[[float], bool]) -> HostProbe:
    """Return a probe of a host that responds depending on the seconds since the first probe. Otherwise, it times out."""
    times: list[float] = []

    async def probe(_: str) -> bool:
        times.append(asyncio.get_running_loop().time())
        if responds(times[-1] - times[0]):
            return True
        await asyncio.sleep(1)
        return False

    return probe


def seconds_until_down(
    probe: HostProbe, node: Node = NODE, *, period: int = 5, dead_nodes: int = 0, is_local: bool = False
) -> float:
    durations: list[float] = []

    async def scenario(loop: virtual_time.VirtualTimeLoop) -> None:
        clock = loop.time
        cluster = Cluster(id="c", spec=ClusterSpec(dispatcher=DispatcherConfig(heartbeat_period=period * SECOND)))
        dead = (
            replace(NODE, id=f"d{n}", description=NodeDescription(peer_address="dead:1")) for n in range(dead_nodes)
        )
        async with open_store(InMemoryConsensusLog()) as store:
            await store.commit([*map(PutObject, (cluster, node, *dead))])
            manager = LocalManager("n" if is_local else "")
            liveness = NodeLiveness(store, clock, ManagerReadiness(store, clock), manager, probe)
            liveness.record_heartbeat("n")
            started_at = clock()
            detector = asyncio.create_task(liveness.run())
            async for _ in store.watch():
                if store.view().get(Node, "n").status.state == "down":
                    break
            detector.cancel()
            durations.append(clock() - started_at)

    virtual_time.run(scenario)
    return durations[0]


def about(seconds: float) -> object:
    return pytest.approx(seconds + 0.125, abs=0.13)  # the leader checks four times a second


@pytest.mark.parametrize(("period", "expected"), [(1, 15), (5, 15), (10, 15), (20, 20)])
def test_node_whose_host_responds_gets_15_seconds_or_a_longer_period(period: int, expected: int) -> None:
    assert expected <= seconds_until_down(host(lambda _: True), period=period) <= expected + period / 19


@pytest.mark.parametrize("period", [1, 5])
def test_probes_do_not_delay_the_detection_of_a_dead_host(period: int) -> None:
    assert seconds_until_down(host(lambda _: False), period=period) == about(period)


def test_one_lost_probe_is_repeated() -> None:
    assert seconds_until_down(host(lambda seconds: seconds > 0)) == about(15)


def test_host_that_dies_during_a_stall_is_down_one_period_after_its_last_response() -> None:
    assert 7.5 <= seconds_until_down(host(lambda seconds: seconds < 1)) <= 8


@pytest.mark.parametrize(
    "node",
    [
        replace(NODE, status=NodeStatus(state="ready", shutdown=NodeShutdown())),
        replace(NODE, description=replace(NODE.description, volume_pool_failed=True)),
        replace(NODE, description=replace(NODE.description, is_leaving=True)),
    ],
    ids=["shutdown", "pool failure", "leave"],
)
def test_node_that_announced_its_silence_gets_no_more_time(node: Node) -> None:
    assert seconds_until_down(host(lambda _: True), node) == about(5)


def test_leader_counts_its_own_host_as_responding_even_if_it_cannot_reach_its_address() -> None:
    assert seconds_until_down(host(lambda _: False), is_local=True) == about(15)


def test_probes_are_bounded_and_dead_hosts_do_not_starve_the_others() -> None:
    in_progress: list[str] = []
    peaks: list[int] = []

    async def probe(address: str) -> bool:
        in_progress.append(address)
        peaks.append(len(in_progress))
        await asyncio.sleep(1 if address == "dead:1" else 0)
        in_progress.pop()
        return address != "dead:1"

    assert seconds_until_down(probe, dead_nodes=MAX_CONCURRENT_PROBES + 10) == about(15)
    assert max(peaks) == MAX_CONCURRENT_PROBES
