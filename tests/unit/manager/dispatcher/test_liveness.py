"""A node is marked down only after a full grace period without heartbeats, during which the leader was able to receive them."""

from collections.abc import AsyncGenerator, AsyncIterator, Sequence

import pytest

from common.errors import NotFound, Unavailable
from common.model import AttachedContainer, Node, NodeDescription, NodeStatus
from common.protocol import wire
from common.protocol.wire import Hello
from manager.dispatcher.heartbeat_forwarder import HeartbeatForwarder
from manager.dispatcher.liveness import (
    CHECKS_PER_GRACE_PERIOD,
    NodeLiveness,
    compute_heartbeat_timing,
    current_heartbeat_timing,
)
from manager.dispatcher.node_registration import NodeRegistrar
from manager.dispatcher.readiness import FAILURE_TOLERANCE, ManagerReadiness
from manager.dispatcher.remote.managers import LeaderHeartbeatAck
from manager.store.base import PutObject
from manager.store.memory_log import InMemoryConsensusLog
from manager.store.store import StateStore, open_store
from tests.unit.manager.dispatcher.objects import CLUSTER

GRACE = 5.0


class FakeClock:
    now = 1000.0

    def __call__(self) -> float:
        return self.now


class FakePeerManagers:
    """Simulates the other managers. One of them is the leader, and it can be partitioned away."""

    def __init__(self) -> None:
        self.leader_address: str | None = "10.0.0.1:2377"
        self.forwarded: list[list[str]] = []
        self.partitioned = False

    def leader(self) -> str | None:
        return self.leader_address

    async def forward_heartbeats(self, nodes: Sequence[str], limit: float) -> LeaderHeartbeatAck:
        if self.partitioned:
            raise Unavailable("partitioned")
        self.forwarded.append([*nodes])
        return LeaderHeartbeatAck(term=0, received_at=0.0, confirmed_at=0.0, revision=0)

    async def has_session(self, node_id: str, instance: str) -> bool:
        return False

    def log(self, node_id: str, options: wire.LogRequest) -> AsyncGenerator[wire.LogChunk, None]:
        raise NotFound("none")


class LivenessHarness:
    """Runs the liveness check on a fake clock. `advance` moves time in regular polls, and `freeze` simulates a suspended process."""

    def __init__(self, store: StateStore) -> None:
        self.store = store
        self.clock = FakeClock()
        self.peers = FakePeerManagers()
        self.readiness = ManagerReadiness(store, self.clock)
        self.liveness = NodeLiveness(store, self.clock, self.readiness)
        self.forwarder = HeartbeatForwarder(store, self.clock, self.peers, self.readiness, self.liveness)
        self.registrar = NodeRegistrar(store, self.forwarder)

    def advance(self, seconds: float, *live_nodes: str) -> dict[str, NodeStatus]:
        changes: dict[str, NodeStatus] = {}
        for _ in range(round(seconds / GRACE * CHECKS_PER_GRACE_PERIOD)):
            self.clock.now += GRACE / CHECKS_PER_GRACE_PERIOD
            for node in live_nodes:
                self.forwarder.record_heartbeat(node)
            self.liveness.restart_grace_if_stalled(GRACE)
            changes |= self.liveness.decide(self.store.view(), GRACE).statuses
        return changes

    def freeze(self, seconds: float) -> dict[str, NodeStatus]:
        self.clock.now += seconds
        self.liveness.restart_grace_if_stalled(GRACE)
        return dict(self.liveness.decide(self.store.view(), GRACE).statuses)

    async def put_status(self, **status: str) -> None:
        node = self.store.view().get(Node, "n")
        version = node.version if node else Node(id="n").version
        await self.store.commit([PutObject(Node(id="n", version=version, status=NodeStatus(**status)))])


DOWN = {"n": NodeStatus(state="down", message="heartbeat failure", addr="10.0.0.9")}


@pytest.fixture
async def harness() -> AsyncIterator[LivenessHarness]:
    async with open_store(InMemoryConsensusLog()) as opened:
        liveness_harness = LivenessHarness(opened)
        await liveness_harness.put_status(state="ready", addr="10.0.0.9")
        assert liveness_harness.liveness.decide(opened.view(), GRACE).statuses == {}
        yield liveness_harness


async def test_grace_period_of_unseen_node_counts_from_startup(harness: LivenessHarness) -> None:
    assert harness.advance(GRACE - 0.25) == {}
    assert harness.advance(0.25) == DOWN


async def test_node_is_down_one_grace_period_after_its_last_heartbeat(harness: LivenessHarness) -> None:
    assert harness.advance(100, "n") == {}
    assert harness.advance(GRACE - 0.25) == {}
    assert harness.advance(0.25) == DOWN


async def test_heartbeats_relayed_by_other_managers_keep_node_up(harness: LivenessHarness) -> None:
    for _ in range(20):
        harness.liveness.record_heartbeats(["n"])
        assert harness.advance(2.5) == {}


async def test_down_node_becomes_ready_on_heartbeat(harness: LivenessHarness) -> None:
    await harness.put_status(state="down", message="x")
    assert harness.advance(1) == {}
    assert harness.advance(0.25, "n") == {"n": NodeStatus(state="ready")}


async def test_grace_period_restarts_after_leader_change(harness: LivenessHarness) -> None:
    harness.advance(4.75)
    harness.liveness.restart_grace_period()
    assert harness.advance(GRACE - 0.25) == {}
    assert harness.advance(0.25) == DOWN


async def test_down_node_stays_down_after_leader_change(harness: LivenessHarness) -> None:
    await harness.put_status(state="down")
    harness.liveness.restart_grace_period()
    assert harness.advance(20) == {}


async def test_grace_period_restarts_after_leader_was_suspended(harness: LivenessHarness) -> None:
    harness.advance(3, "n")
    assert harness.freeze(60) == {}
    assert harness.advance(GRACE - 0.25) == {}
    assert harness.advance(0.25) == DOWN


async def test_grace_period_restarts_after_manager_was_not_ready(harness: LivenessHarness) -> None:
    harness.advance(1, "n")
    harness.readiness.report_failure("the disk stalls")
    assert harness.advance(FAILURE_TOLERANCE + 10) == {}
    harness.readiness.clear_failure("the disk stalls")
    assert harness.advance(GRACE - 0.25) == {}
    assert harness.advance(0.25) == DOWN


async def test_newly_joined_node_gets_a_full_grace_period(harness: LivenessHarness) -> None:
    harness.advance(100, "n")
    await harness.store.commit([PutObject(Node(id="new"))])
    assert harness.advance(GRACE - 0.25, "n") == {}
    assert list(harness.advance(0.5, "n")) == ["new"]


async def test_follower_relays_each_heartbeat_once(harness: LivenessHarness) -> None:
    harness.forwarder.record_heartbeat("b")
    harness.forwarder.record_heartbeat("a")
    await harness.forwarder.forward_heartbeats()
    await harness.forwarder.forward_heartbeats()
    assert harness.peers.forwarded == [["a", "b"]]


async def test_failed_heartbeat_relay_is_retried(harness: LivenessHarness) -> None:
    harness.peers.partitioned = True
    harness.forwarder.record_heartbeat("a")
    with pytest.raises(Unavailable):
        await harness.forwarder.forward_heartbeats()
    assert harness.readiness.unready_reason == ""
    harness.clock.now += GRACE * 0.5
    assert harness.readiness.unready_reason == "this manager cannot forward heartbeats to the leader"
    harness.peers.partitioned = False
    harness.forwarder.record_heartbeat("b")
    await harness.forwarder.forward_heartbeats()
    assert (harness.peers.forwarded, harness.readiness.unready_reason) == ([["a", "b"]], "")


async def test_without_leader_heartbeats_are_buffered_and_readiness_times_out(harness: LivenessHarness) -> None:
    harness.peers.leader_address = None
    harness.forwarder.record_heartbeat("a")
    await harness.forwarder.forward_heartbeats()
    assert harness.readiness.unready_reason == ""
    harness.clock.now += FAILURE_TOLERANCE
    assert harness.readiness.unready_reason
    harness.peers.leader_address = "10.0.0.1:2377"
    await harness.forwarder.forward_heartbeats()
    assert (harness.peers.forwarded, harness.readiness.unready_reason) == ([["a"]], "")


async def test_leader_does_not_relay_heartbeats(harness: LivenessHarness) -> None:
    harness.peers.leader_address = ""
    harness.forwarder.record_heartbeat("a")
    await harness.forwarder.forward_heartbeats()
    harness.peers.leader_address = "10.0.0.1:2377"
    await harness.forwarder.forward_heartbeats()
    assert harness.peers.forwarded == []


async def test_leader_is_notified_of_session_before_node_becomes_ready(harness: LivenessHarness) -> None:
    harness.peers.partitioned = True
    await harness.put_status(state="down")
    hello = Hello(node_id="n", description=NodeDescription(hostname="box"), instance="i")
    with pytest.raises(Unavailable):
        await harness.registrar.register_node("n", hello, "")
    node = harness.store.view().get(Node, "n")
    assert node is not None
    assert node.status.state == "down"
    harness.peers.partitioned = False
    await harness.registrar.register_node("n", hello, "10.0.0.9")
    node = harness.store.view().get(Node, "n")
    assert node is not None
    assert (node.description.hostname, node.status, node.instance) == (
        "box",
        NodeStatus(state="ready", addr="10.0.0.9"),
        "i",
    )
    revision = harness.store.view().revision
    await harness.registrar.update_description("n", NodeDescription(hostname="box"))
    await harness.registrar.update_description("gone", NodeDescription(hostname="box"))
    assert harness.store.view().revision == revision


async def test_stale_attached_containers_are_removed_on_new_session(harness: LivenessHarness) -> None:
    node = harness.store.view().get(Node, "n")
    assert node is not None
    current, stale = (
        AttachedContainer(container_id=name, network_id="mesh", addresses=["10.0.9.5/24"]) for name in ("here", "gone")
    )
    await harness.store.commit([PutObject(Node(id="n", version=node.version, attached_containers=[current, stale]))])
    hello = Hello(node_id="n", description=NodeDescription(), attached_containers=["here", "new"])
    await harness.registrar.register_node("n", hello, "")
    node = harness.store.view().get(Node, "n")
    assert node is not None
    assert node.attached_containers == [current]


async def test_heartbeat_interval_grows_with_sessions_but_fits_grace_period(harness: LivenessHarness) -> None:
    await harness.store.commit(CLUSTER)
    assert current_heartbeat_timing(harness.store.view(), 10) == (0.3, 2.0)
    interval, timeout = current_heartbeat_timing(harness.store.view(), 10_000)
    assert interval == pytest.approx(2.0)
    assert timeout < GRACE


def test_long_grace_period_allows_slower_heartbeats_in_large_clusters() -> None:
    assert compute_heartbeat_timing(50.0, nodes=1000, sessions=1000).interval == 1.0
    assert compute_heartbeat_timing(50.0, nodes=10_000, sessions=0).interval == 10.0
    assert compute_heartbeat_timing(50.0, nodes=60_000, sessions=60_000).interval == 15.0
    assert compute_heartbeat_timing(5.0, nodes=10_000, sessions=3000).interval == 1.0


async def test_grace_period_restarts_when_it_is_shortened(harness: LivenessHarness) -> None:
    """Workers keep using the heartbeat interval of the longer period until they learn of the change."""
    harness.clock.now += 1
    harness.liveness.restart_grace_if_stalled(50.0)
    harness.clock.now += 2.5
    harness.liveness.restart_grace_if_stalled(50.0)
    assert harness.advance(GRACE) == {}
    assert harness.advance(0.25) == DOWN


async def test_heartbeat_age_counts_from_last_heartbeat_at_any_manager(harness: LivenessHarness) -> None:
    harness.advance(2)
    harness.liveness.record_heartbeats(["n"])
    harness.advance(30, "other")
    assert (harness.liveness.heartbeat_age("n"), harness.liveness.heartbeat_age("other")) == (30.0, 0.0)


async def test_heartbeat_age_of_unseen_node_counts_from_start_of_leadership(harness: LivenessHarness) -> None:
    before = harness.liveness.heartbeat_age("n")
    harness.advance(30)
    assert harness.liveness.heartbeat_age("n") - before == 30.0


async def test_heartbeat_age_resets_in_a_new_term(harness: LivenessHarness, monkeypatch: pytest.MonkeyPatch) -> None:
    harness.forwarder.record_heartbeat("n")
    harness.advance(30)
    for term, age in ((0, 0.0), (7, 0.0)):
        monkeypatch.setattr(harness.store, "term", lambda term=term: term)
        assert harness.liveness.heartbeat_age("n") == age
        harness.advance(10)
    assert harness.liveness.heartbeat_age("n") == 10.0


async def test_heartbeat_age_excludes_time_that_leader_was_suspended(harness: LivenessHarness) -> None:
    harness.advance(1, "n")
    harness.advance(10)
    harness.clock.now += 3600
    assert harness.liveness.heartbeat_age("n") == 10.0
    harness.advance(10)
    assert harness.liveness.heartbeat_age("n") == 20.0
    harness.forwarder.record_heartbeat("n")
    harness.advance(5)
    assert harness.liveness.heartbeat_age("n") == 5.0


async def test_contact_age_restarts_after_a_silence(harness: LivenessHarness) -> None:
    harness.liveness.record_heartbeats(["n"])
    harness.advance(30, "n")
    harness.advance(2)
    harness.advance(8, "n")
    assert harness.liveness.contact_age("n") == 40.0, "a few late heartbeats are no interruption"

    harness.advance(6)
    assert harness.liveness.contact_age("n") == 0.0
    harness.liveness.record_heartbeats(["n"])
    harness.advance(3, "n")
    assert harness.liveness.contact_age("n") == 3.0


async def test_contact_age_counts_from_the_election_only_for_nodes_that_stay_connected(
    harness: LivenessHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    harness.advance(30, "n", "late")
    monkeypatch.setattr(harness.store, "term", lambda: 7)
    assert harness.liveness.contact_age("n") == 0.0

    harness.advance(1)
    harness.advance(9, "n")
    harness.liveness.record_heartbeats(["late"])
    harness.advance(5, "n", "late")
    assert (harness.liveness.contact_age("n"), harness.liveness.contact_age("late")) == (15.0, 5.0)
