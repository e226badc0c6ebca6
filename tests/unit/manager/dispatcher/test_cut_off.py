"""Runs the failure detector of an only manager in virtual time, while it reaches some or none of its workers."""

import asyncio
import math
from collections.abc import Callable

import pytest

from common.model import Cluster, Node, NodeDescription, NodeStatus
from common.protocol.wire import Hello
from manager.dispatcher import liveness as liveness_module
from manager.dispatcher.liveness import NodeLiveness
from manager.dispatcher.readiness import ManagerReadiness
from manager.dispatcher.remote.managers import NoRemoteManagers
from manager.findings.nodes import node_findings
from manager.scheduling.allocator.nodes import NodeAddressChecker
from manager.store.base import PutObject, StoreView
from manager.store.memory_log import InMemoryConsensusLog
from manager.store.store import open_store
from tests.harness import virtual_time

NEVER = math.inf


@pytest.fixture
def addresses(monkeypatch: pytest.MonkeyPatch) -> set[str]:
    local = {"manager"}
    monkeypatch.setattr(liveness_module, "is_assigned_address", local.__contains__)
    return local


def find_down_times(
    silences: dict[str, float],
    lost_addresses: set[str] | None = None,
    *,
    has_heard_workers: bool = True,
    observe: Callable[[StoreView], None] = lambda view: None,
) -> dict[str, int]:
    """Silence each worker for so many seconds, and return after how many each one that was marked down was first marked."""
    down_times: dict[str, int] = {}

    async def probe(_: str) -> bool:
        await asyncio.sleep(1)
        return False

    async def scenario(loop: virtual_time.VirtualTimeLoop) -> None:
        await asyncio.sleep(100)  # a time of 0 means "never"
        nodes = [
            Node(id=id, description=NodeDescription(peer_address=f"{id}:7946"), status=NodeStatus(state="ready"))
            for id in ("manager", *silences)
        ]
        async with open_store(InMemoryConsensusLog()) as store:
            await store.commit([*map(PutObject, (Cluster(id="c"), *nodes))])
            liveness = NodeLiveness(
                store, loop.time, NoRemoteManagers(store), ManagerReadiness(store, loop.time), probe
            )
            await liveness.register_node("manager", Hello(node_id="manager", description=nodes[0].description), "")
            liveness.record_heartbeats(silences if has_heard_workers else ())
            if lost_addresses:
                lost_addresses.clear()

            detector = asyncio.create_task(liveness.run())
            for second in range(320):
                liveness.record_heartbeats(["manager", *(id for id, end in silences.items() if second >= end)])
                await asyncio.sleep(1)
                observe(store.view())
                for node in store.view().find(Node, "state", "down"):
                    down_times.setdefault(node.id, second)
            detector.cancel()

    virtual_time.run(scenario)
    return down_times


@pytest.mark.usefixtures("addresses")
@pytest.mark.parametrize(
    ("silences", "expected"),
    [
        ({"a": 70, "b": 73}, {}),
        ({"a": 4, "b": 7}, {}),
        ({"a": 0, "b": NEVER}, {"b": 5}),
        ({"a": NEVER}, {"a": 5}),
        ({"a": 70, "b": NEVER}, {"b": 75}),
        ({"a": NEVER, "b": NEVER}, {"a": 310, "b": 310}),
    ],
    ids=["cut off", "briefly cut off", "one of two dies", "the only one dies", "one dies meanwhile", "all die"],
)
def test_manager_waits_only_while_it_has_lost_several_workers_and_hears_none(
    silences: dict[str, float], expected: dict[str, int]
) -> None:
    assert find_down_times(silences) == pytest.approx(expected, abs=1)


def test_manager_that_has_lost_its_address_waits_for_its_only_worker(addresses: set[str]) -> None:
    assert find_down_times({"a": 70}, addresses) == {}


@pytest.mark.usefixtures("addresses")
def test_restored_manager_does_not_wait_for_workers_that_it_never_heard() -> None:
    down_times = find_down_times({"a": NEVER, "b": NEVER}, has_heard_workers=False)
    assert down_times == pytest.approx({"a": 5, "b": 5}, abs=1)


@pytest.mark.usefixtures("addresses")
def test_wait_is_reported_until_the_workers_reconnect() -> None:
    texts: list[str] = []  # one for each second

    def record_findings(view: StoreView) -> None:
        findings = node_findings(view, view.get(Node, "a"), NodeAddressChecker(view), has_routes=False)
        texts.append("".join(finding.text for finding in findings))

    assert find_down_times({"a": 70, "b": 70}, observe=record_findings) == {}
    assert all("waits up to 5 minutes before it replaces" in text for text in texts[6:70])
    assert not any(texts[72:])
