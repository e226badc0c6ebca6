"""Tests each numbered rule of failure detection on given times. Unless a test says otherwise, the workers were last heard at 0."""

from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Any

import pytest
from msgspec.structs import replace

from common.model import Node, NodeDescription, NodeSpec, NodeStatus
from common.model.node import ADDRESS_LOST_MESSAGE, CUT_OFF_MESSAGE, NodeShutdown
from manager.dispatcher.failure_detection import (
    CutOffWait,
    FailureDecision,
    LocalManager,
    Observations,
    RecordedTimes,
    detect_failures,
)
from manager.store.base import PutObject
from manager.store.codec import encode_transaction
from manager.store.store import StoreStateMachine
from manager.store.view import LiveStoreView

READY = NodeStatus(state="ready")
DOWN = NodeStatus(state="down", message="heartbeat failure")
CUT_OFF = NodeStatus(state="ready", message=CUT_OFF_MESSAGE)
ADDRESS_LOST = NodeStatus(state="ready", message=ADDRESS_LOST_MESSAGE)
SHUTTING_DOWN = NodeStatus(state="ready", shutdown=NodeShutdown())

NO_WAIT = CutOffWait()
WAIT = CutOffWait(started_at=5, ends_at=305)
WALL_TIME = datetime(2026, 1, 1, tzinfo=UTC)


def node(id: str, status: NodeStatus = READY, role: str = "worker", **description: Any) -> Node:
    return Node(
        id=id,
        spec=NodeSpec(role=role),
        description=NodeDescription(peer_address=f"{id}:7946", **description),
        status=status,
    )


A = node("a")
B = node("b")
MARKED = [node("a", CUT_OFF), node("b", CUT_OFF)]


def decide(
    now: float,
    others: Sequence[Node],
    *,
    heartbeats: dict[str, float] | None = None,
    wait: CutOffWait = NO_WAIT,
    grace: float = 5,
    is_forced: bool = False,
    **times: Any,
) -> FailureDecision:
    """Decide as the node "manager", whose own heartbeat is current unless `heartbeats` has one."""
    machine = StoreStateMachine()
    changes = [PutObject(each) for each in (node("manager", role="manager"), *others)]
    machine.apply(1, encode_transaction(changes, WALL_TIME, machine.unknown_fields))

    if heartbeats is None:
        heartbeats = {other.id: 0 for other in others}
    recorded = RecordedTimes(**{"listening_since": 0, **times}, heartbeats={"manager": now, **heartbeats})
    for other in others:
        recorded.remote_heartbeat = max(recorded.remote_heartbeat, heartbeats.get(other.id, recorded.remote_heartbeat))
    recorded.remote_host_response = max(recorded.host_responses.values(), default=recorded.remote_host_response)

    facts = Observations(now, grace, LocalManager("manager", is_forced), recorded, wait)
    return detect_failures(LiveStoreView(machine.tables, WALL_TIME), facts)


def test_rule_1_node_is_down_after_the_grace_period() -> None:
    assert decide(4.9, [A]).statuses == {}
    assert decide(5, [A]).statuses == {"a": DOWN}
    assert decide(50, [node("a", DOWN)]).statuses == {}


@pytest.mark.parametrize("status", [DOWN, CUT_OFF, ADDRESS_LOST])
def test_rule_1_heartbeat_makes_a_silent_node_ready(status: NodeStatus) -> None:
    assert decide(1, [node("a", status)]).statuses == {"a": READY}


def test_rule_2_silence_counts_only_while_the_leader_listens() -> None:
    assert decide(64.9, [A], listening_since=60).statuses == {}
    assert decide(65, [A], listening_since=60).statuses == {"a": DOWN}


def test_rule_2_silence_counts_only_since_the_node_joined() -> None:
    assert decide(64.9, [A], heartbeats={}, first_seen={"a": 60}).statuses == {}
    assert decide(65, [A], heartbeats={}, first_seen={"a": 60}).statuses == {"a": DOWN}


def test_rule_3_host_is_probed_after_half_the_grace_period_without_a_response() -> None:
    assert decide(2.4, [A]).probes == {}
    assert decide(2.5, [A]).probes == {"a": "a:7946"}
    assert decide(4, [A], host_responses={"a": 2.5}).probes == {}
    assert decide(10, [A], grace=15).probes == {}


@pytest.mark.parametrize(
    ("now", "responded_at", "expected"), [(14.9, 13, {}), (15, 13, {"a": DOWN}), (8, 3, {"a": DOWN})]
)
def test_rule_3_node_gets_15_seconds_while_its_host_responds(
    now: float, responded_at: float, expected: dict[str, NodeStatus]
) -> None:
    decision = decide(now, [A, B], heartbeats={"a": 0, "b": now}, host_responses={"a": responded_at})
    assert decision.statuses == expected


def test_rule_3_node_that_announced_its_silence_gets_no_more_time() -> None:
    decision = decide(5, [node("a", SHUTTING_DOWN)], host_responses={"a": 4})
    assert decision.statuses == {"a": replace(SHUTTING_DOWN, state="down", message="shut down")}


def test_rule_3_own_host_responds_without_a_probe() -> None:
    assert decide(14.9, [A], heartbeats={"manager": 0, "a": 14}) == FailureDecision({}, {}, NO_WAIT)
    assert decide(15, [A], heartbeats={"manager": 0, "a": 14}).statuses == {"manager": DOWN}


def test_rule_4_one_host_responds_for_all_while_no_node_is_heard() -> None:
    assert decide(5, [A, B], host_responses={"a": 4}).statuses == {}
    assert decide(5, [A, B], heartbeats={"a": 4.5, "b": 0}, host_responses={"a": 4}).statuses == {"b": DOWN}


def test_rule_5_regained_contact_restarts_the_grace_period() -> None:
    assert decide(8.9, [A, B], heartbeats={"a": 8, "b": 0}, contact_regained=4).statuses == {}
    assert decide(9, [A, B], heartbeats={"a": 8, "b": 0}, contact_regained=4).statuses == {"b": DOWN}


@pytest.mark.parametrize(("grace", "limit"), [(5, 18), (60, 120)])
def test_rule_6_restarts_of_the_grace_period_are_limited(grace: float, limit: float) -> None:
    facts: dict[str, Any] = {"heartbeats": {"a": limit - 1, "b": 0}, "contact_regained": limit - 1, "grace": grace}
    assert decide(limit - 0.1, [A, B], **facts).statuses == {}
    assert decide(limit, [A, B], **facts).statuses == {"b": DOWN}


def test_rule_6_limit_of_a_marked_node_counts_from_the_end_of_the_wait() -> None:
    facts: dict[str, Any] = {"heartbeats": {"a": 87, "b": 0}, "contact_regained": 87, "wait": CutOffWait(5, 70)}
    assert decide(87.9, [A, node("b", CUT_OFF)], **facts).statuses == {}
    assert decide(88, [A, node("b", CUT_OFF)], **facts).statuses == {"b": DOWN}


def test_rule_7_wait_starts_when_several_missing_nodes_would_be_down() -> None:
    assert decide(4.9, [A, B]).wait == NO_WAIT
    assert decide(5, [A, B]).wait == WAIT
    assert decide(5, [A]).wait == NO_WAIT


def test_rule_7_no_wait_starts_while_a_node_is_heard_or_a_host_responds() -> None:
    assert decide(5, [A, B, node("c")], heartbeats={"a": 0, "b": 0, "c": 4}).statuses == {"a": DOWN, "b": DOWN}
    assert decide(15, [A, B], host_responses={"a": 14}).statuses == {"a": DOWN, "b": DOWN}


def test_rule_7_lost_address_starts_a_wait_even_for_one_node_whose_host_responds() -> None:
    assert decide(5, [A], address_missing=5).wait == WAIT
    assert decide(15, [A], address_missing=15, host_responses={"a": 14}).statuses == {"a": ADDRESS_LOST}


@pytest.mark.parametrize(
    "other", [node("b", SHUTTING_DOWN), node("b", is_leaving=True), node("b", DOWN), node("b", NodeStatus())]
)
def test_rule_8_node_whose_silence_is_expected_is_not_missing(other: Node) -> None:
    assert decide(5, [A, other]).wait == NO_WAIT


def test_rule_8_only_manager_misses_nodes_that_it_has_not_heard_since_its_start() -> None:
    assert decide(5, [A, B], heartbeats={}).wait == WAIT
    assert decide(5, [A, node("b", role="manager")], heartbeats={}).wait == NO_WAIT


def test_rule_8_restored_manager_does_not_miss_the_nodes_in_its_backup() -> None:
    nodes = [node("a", from_backup=True), node("b", CUT_OFF, from_backup=True)]
    assert decide(5, nodes, heartbeats={}).statuses == {"a": DOWN, "b": DOWN}


def test_rule_8_forced_manager_misses_only_nodes_that_it_has_heard() -> None:
    assert decide(5, MARKED, heartbeats={}, is_forced=True).statuses == {"a": DOWN, "b": DOWN}
    assert decide(5, [A, B], is_forced=True).wait == WAIT


def test_rule_9_each_node_is_marked_after_its_own_grace_period() -> None:
    heartbeats = {"a": 0.0, "b": 2.0}
    assert decide(5, [A, B], heartbeats=heartbeats).statuses == {"a": CUT_OFF}
    assert decide(7, [node("a", CUT_OFF), B], heartbeats=heartbeats, wait=WAIT).statuses == {"b": CUT_OFF}
    assert decide(304, MARKED, wait=WAIT) == FailureDecision({}, {}, WAIT)


def test_rule_9_no_silent_node_stays_unmarked_during_the_wait() -> None:
    nodes = [*MARKED, node("rebooting", SHUTTING_DOWN), node("joining", NodeStatus())]
    heartbeats = {"manager": 0.0, "a": 0.0, "b": 0.0, "rebooting": 0.0}
    assert decide(15, nodes, heartbeats=heartbeats, wait=WAIT).statuses == {
        "manager": DOWN,
        "rebooting": replace(SHUTTING_DOWN, message=CUT_OFF_MESSAGE),
        "joining": DOWN,
    }


def test_rule_9_mark_follows_the_address() -> None:
    assert decide(20, [node("a", CUT_OFF)], wait=WAIT, address_missing=20).statuses == {"a": ADDRESS_LOST}
    assert decide(24.9, [node("a", ADDRESS_LOST)], wait=WAIT, address_missing=20).statuses == {}
    assert decide(25, [node("a", ADDRESS_LOST)], wait=WAIT, address_missing=20).statuses == {"a": CUT_OFF}


def test_rule_10_heartbeat_ends_the_wait() -> None:
    assert decide(70.2, MARKED, heartbeats={"a": 70, "b": 0}, wait=WAIT).wait == CutOffWait(5, 70)


def test_rule_10_wait_is_repeated_only_after_a_heartbeat() -> None:
    assert decide(310, MARKED, wait=WAIT) == FailureDecision({"a": DOWN, "b": DOWN}, {}, WAIT)
    assert decide(405, [A, B], heartbeats={"a": 400, "b": 400}, wait=WAIT).wait == CutOffWait(405, 705)


def test_rule_11_marked_node_gets_a_new_grace_period_after_the_wait() -> None:
    assert decide(309.9, MARKED, wait=WAIT).statuses == {}
    assert decide(319.9, MARKED, wait=WAIT, host_responses={"a": 319, "b": 319}).statuses == {}


def test_rule_11_return_of_another_node_restarts_the_grace_period_of_marked_nodes_only() -> None:
    nodes = [A, node("b", CUT_OFF), node("c")]
    facts: dict[str, Any] = {"heartbeats": {"a": 78, "b": 0, "c": 70}, "wait": CutOffWait(5, 70), "node_returned": 74}
    assert decide(78.9, nodes, **facts).statuses == {"c": DOWN}
    assert decide(79, nodes, **facts).statuses == {"b": DOWN, "c": DOWN}


@pytest.mark.parametrize("mark", [CUT_OFF, ADDRESS_LOST])
def test_rule_12_restarted_manager_resumes_the_wait(mark: NodeStatus) -> None:
    assert decide(4.9, [node("a", mark)], heartbeats={}).statuses == {}
    assert decide(5, [node("a", mark)], heartbeats={}).wait == WAIT
