"""Runs the failure detector of an only manager in virtual time, while it reaches some or none of its workers."""

import asyncio
import math
from collections.abc import Callable

import pytest

from common.identity import NodeIdentity
from common.model import Cluster, Node, NodeDescription, NodeStatus
from common.model.node import ADDRESS_LOST_MESSAGE, CUT_OFF_MESSAGE
from manager.dispatcher.advertised_address import AdvertisedAddress
from manager.dispatcher.failure_detection import LocalManager
from manager.dispatcher.liveness import NodeLiveness
from manager.dispatcher.readiness import ManagerReadiness
from manager.findings.nodes import node_findings
from manager.scheduling.allocator.nodes import NodeAddressChecker
from manager.store.base import PutObject, StoreView
from manager.store.memory_log import InMemoryConsensusLog
from manager.store.store import open_store
from tests.harness import virtual_time
from worker.membership.addresses import ADDRESS_AUTOMATIC, ADDRESS_EXTERNAL, ADDRESS_LOCAL

NEVER = math.inf
READY = "ready"
DOWN = "down"

Timeline = list[tuple[int, str]]  # the second of each change, and the new mark or state


def record_timelines(
    silences: dict[str, float],
    *,
    address_returns_at: float = 0,
    has_heard_workers: bool = True,
    from_backup: bool = False,
    heartbeat_interval: int = 1,
    responding_host: str = "",
    observe: Callable[[StoreView], None] = lambda view: None,
) -> dict[str, Timeline]:
    """Silence each worker and its host for so many seconds, and return how the status of each changed."""
    timelines: dict[str, Timeline] = {id: [] for id in silences}

    async def probe(address: str) -> bool:
        if address == f"{responding_host}:7946":
            return True
        await asyncio.sleep(1)
        return False

    def record_changes(view: StoreView, second: int) -> None:
        for id, timeline in timelines.items():
            status = view.get(Node, id).status
            current = status.message if status.is_cut_off else status.state
            previous = timeline[-1][1] if timeline else READY
            if current != previous:
                timeline.append((second, current))

    async def scenario(loop: virtual_time.VirtualTimeLoop) -> None:
        nodes = [
            Node(
                id=id,
                description=NodeDescription(peer_address=f"{id}:7946", from_backup=from_backup),
                status=NodeStatus(state="ready"),
            )
            for id in ("manager", *silences)
        ]
        async with open_store(InMemoryConsensusLog()) as store:
            await store.commit([*map(PutObject, (Cluster(id="c"), *nodes))])
            address_back_at = loop.time() + address_returns_at
            liveness = NodeLiveness(
                store,
                loop.time,
                ManagerReadiness(store, loop.time),
                LocalManager("manager"),
                probe,
                lambda: loop.time() < address_back_at,
            )
            liveness.record_heartbeats(silences if has_heard_workers else ())

            detector = asyncio.create_task(liveness.run())
            await asyncio.sleep(0.1)  # so that no heartbeat coincides with a check
            for second in range(320):
                liveness.record_heartbeat("manager")
                if second % heartbeat_interval == 0:
                    liveness.record_heartbeats(id for id, end in silences.items() if second >= end)
                await asyncio.sleep(0.5)
                observe(store.view())
                record_changes(store.view(), second)
                await asyncio.sleep(0.5)
            detector.cancel()

    virtual_time.run(scenario)
    return timelines


def find_down_times(timelines: dict[str, Timeline]) -> dict[str, int]:
    return {id: second for id, timeline in timelines.items() for second, state in timeline if state == DOWN}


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
@pytest.mark.parametrize("has_heard_workers", [True, False], ids=["running", "restarted"])
def test_manager_waits_only_while_it_has_lost_several_workers_and_hears_none(
    silences: dict[str, float], expected: dict[str, int], has_heard_workers: bool
) -> None:
    assert find_down_times(record_timelines(silences, has_heard_workers=has_heard_workers)) == expected


def test_manager_that_has_lost_its_address_waits_for_its_only_worker() -> None:
    assert record_timelines({"a": 70}, address_returns_at=68) == {"a": [(5, ADDRESS_LOST_MESSAGE), (70, READY)]}


def test_rebooted_manager_waits_for_its_late_interface() -> None:
    assert record_timelines({"a": 11, "b": 14}, address_returns_at=10, has_heard_workers=False) == {
        "a": [(5, ADDRESS_LOST_MESSAGE), (11, READY)],
        "b": [(5, ADDRESS_LOST_MESSAGE), (14, READY)],
    }


def test_nodes_that_stay_silent_after_the_address_returns_may_have_failed() -> None:
    timeline = [(5, ADDRESS_LOST_MESSAGE), (35, CUT_OFF_MESSAGE), (310, DOWN)]
    assert record_timelines({"a": NEVER, "b": NEVER}, address_returns_at=30) == {"a": timeline, "b": timeline}


def test_nodes_that_return_one_by_one_go_from_cut_off_to_ready() -> None:
    assert record_timelines({"a": 70, "b": 74, "c": 78, "d": NEVER}) == {
        "a": [(5, CUT_OFF_MESSAGE), (70, READY)],
        "b": [(5, CUT_OFF_MESSAGE), (74, READY)],
        "c": [(5, CUT_OFF_MESSAGE), (78, READY)],
        "d": [(5, CUT_OFF_MESSAGE), (83, DOWN)],
    }


def test_host_that_responds_before_its_heartbeats_gives_the_others_time_to_reconnect() -> None:
    assert record_timelines({"a": 8, "b": 11}, responding_host="a") == {"a": [], "b": []}


def test_node_with_irregular_heartbeats_does_not_hide_a_dead_one() -> None:
    assert record_timelines({"a": 0, "b": NEVER}, heartbeat_interval=3) == {"a": [], "b": [(18, DOWN)]}


def test_restored_manager_does_not_wait_for_the_workers_in_its_backup() -> None:
    timelines = record_timelines({"a": NEVER, "b": NEVER}, has_heard_workers=False, from_backup=True)
    assert timelines == {"a": [(5, DOWN)], "b": [(5, DOWN)]}


def test_wait_is_reported_until_the_workers_reconnect() -> None:
    texts: list[str] = []  # one for each second

    def record_findings(view: StoreView) -> None:
        findings = node_findings(view, view.get(Node, "a"), NodeAddressChecker(view), has_routes=False)
        texts.append("".join(finding.text for finding in findings))

    record_timelines({"a": 70, "b": 70}, observe=record_findings)
    assert all("waits up to 5 minutes before it replaces" in text for text in texts[6:70])
    assert not any(texts[72:])


@pytest.mark.parametrize(
    ("kind", "is_missing"), [(ADDRESS_AUTOMATIC, True), (ADDRESS_LOCAL, True), (ADDRESS_EXTERNAL, False)]
)
def test_address_is_missing_from_the_start_unless_it_is_forwarded(kind: str, is_missing: bool) -> None:
    identity = NodeIdentity(node_id="manager", advertise="10.0.0.1:2377", address_kind=kind)
    assert AdvertisedAddress(identity, lambda host: False).is_missing() == is_missing


def test_address_that_was_once_assigned_is_missing_while_it_is_not() -> None:
    assigned = {"10.0.0.1"}
    identity = NodeIdentity(node_id="manager", advertise="10.0.0.1:2377", address_kind=ADDRESS_EXTERNAL)
    address = AdvertisedAddress(identity, assigned.__contains__)
    assert not address.is_missing()

    assigned.clear()
    assert address.is_missing()
