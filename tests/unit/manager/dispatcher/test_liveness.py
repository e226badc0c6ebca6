"""A node is marked down only after a full grace period without heartbeats, during which the leader was able to receive them."""

from collections.abc import AsyncGenerator, AsyncIterator, Sequence

import pytest

from common.errors import NotFound, Unavailable
from common.model import AttachedContainer, Node, NodeDescription, NodeStatus
from common.protocol import wire
from common.protocol.wire import Hello
from manager.dispatcher.liveness import (
    CHECKS_PER_GRACE_PERIOD,
    NodeLiveness,
    compute_heartbeat_timing,
    current_heartbeat_timing,
)
from manager.dispatcher.readiness import FAILURE_TOLERANCE, ManagerReadiness
from manager.store.base import Put
from manager.store.memory_log import MemoryLog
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
        self.leading: str | None = "10.0.0.1:2377"
        self.told: list[list[str]] = []
        self.cut = False

    def leader(self) -> str | None:
        return self.leading

    async def forward_heartbeats(self, nodes: Sequence[str], limit: float) -> None:
        if self.cut:
            raise Unavailable("partitioned")
        self.told.append([*nodes])

    async def has_session(self, node_id: str, instance: str) -> bool:
        return False

    def log(self, node_id: str, options: wire.LogRequest) -> AsyncGenerator[wire.LogChunk, None]:
        raise NotFound("none")


class LivenessHarness:
    """Runs the liveness check on a fake clock. `advance` moves time in regular polls, and `freeze` simulates a suspended process."""

    def __init__(self, store: StateStore) -> None:
        self.store = store
        self.clock = FakeClock()
        self.others = FakePeerManagers()
        self.readiness = ManagerReadiness(store, self.clock)
        self.liveness = NodeLiveness(store, self.clock, self.others, self.readiness)

    def look(self, seconds: float, *heard: str) -> dict[str, NodeStatus]:
        found: dict[str, NodeStatus] = {}
        for _ in range(round(seconds / GRACE * CHECKS_PER_GRACE_PERIOD)):
            self.clock.now += GRACE / CHECKS_PER_GRACE_PERIOD
            for node in heard:
                self.liveness.record_local_heartbeat(node)
            self.liveness.account_for_stalls(GRACE)
            found |= self.liveness.find_status_changes(self.store.view(), GRACE)
        return found

    def freeze(self, seconds: float) -> dict[str, NodeStatus]:
        self.clock.now += seconds
        self.liveness.account_for_stalls(GRACE)
        return self.liveness.find_status_changes(self.store.view(), GRACE)

    async def put(self, **status: str) -> None:
        node = self.store.view().get(Node, "n")
        version = node.version if node else Node(id="n").version
        await self.store.commit([Put(Node(id="n", version=version, status=NodeStatus(**status)))])


DOWN = {"n": NodeStatus(state="down", message="heartbeat failure", addr="10.0.0.9")}


@pytest.fixture
async def world() -> AsyncIterator[LivenessHarness]:
    async with open_store(MemoryLog()) as opened:
        made = LivenessHarness(opened)
        await made.put(state="ready", addr="10.0.0.9")
        assert made.liveness.find_status_changes(opened.view(), GRACE) == {}
        yield made


async def test_grace_period_of_unseen_node_counts_from_startup(world: LivenessHarness) -> None:
    assert world.look(GRACE - 0.25) == {}
    assert world.look(0.25) == DOWN


async def test_node_is_down_one_grace_period_after_its_last_heartbeat(world: LivenessHarness) -> None:
    assert world.look(100, "n") == {}
    assert world.look(GRACE - 0.25) == {}
    assert world.look(0.25) == DOWN


async def test_heartbeats_relayed_by_other_managers_keep_node_up(world: LivenessHarness) -> None:
    for _ in range(20):
        world.liveness.record_heartbeats(["n"])
        assert world.look(2.5) == {}


async def test_down_node_becomes_ready_on_heartbeat(world: LivenessHarness) -> None:
    await world.put(state="down", message="x")
    assert world.look(1) == {}
    assert world.look(0.25, "n") == {"n": NodeStatus(state="ready")}


async def test_grace_period_restarts_after_leader_change(world: LivenessHarness) -> None:
    world.look(4.75)
    world.liveness.restart_grace_period()
    assert world.look(GRACE - 0.25) == {}
    assert world.look(0.25) == DOWN


async def test_down_node_stays_down_after_leader_change(world: LivenessHarness) -> None:
    await world.put(state="down")
    world.liveness.restart_grace_period()
    assert world.look(20) == {}


async def test_grace_period_restarts_after_leader_was_suspended(world: LivenessHarness) -> None:
    world.look(3, "n")
    assert world.freeze(60) == {}
    assert world.look(GRACE - 0.25) == {}
    assert world.look(0.25) == DOWN


async def test_grace_period_restarts_after_manager_was_not_ready(world: LivenessHarness) -> None:
    world.look(1, "n")
    world.readiness.report_failure("the disk stalls")
    assert world.look(FAILURE_TOLERANCE + 10) == {}
    world.readiness.clear_failure("the disk stalls")
    assert world.look(GRACE - 0.25) == {}
    assert world.look(0.25) == DOWN


async def test_newly_joined_node_gets_a_full_grace_period(world: LivenessHarness) -> None:
    world.look(100, "n")
    await world.store.commit([Put(Node(id="new"))])
    assert world.look(GRACE - 0.25, "n") == {}
    assert list(world.look(0.5, "n")) == ["new"]


async def test_follower_relays_each_heartbeat_once(world: LivenessHarness) -> None:
    world.liveness.record_local_heartbeat("b")
    world.liveness.record_local_heartbeat("a")
    await world.liveness.forward_heartbeats()
    await world.liveness.forward_heartbeats()
    assert world.others.told == [["a", "b"]]


async def test_failed_heartbeat_relay_is_retried(world: LivenessHarness) -> None:
    world.others.cut = True
    world.liveness.record_local_heartbeat("a")
    with pytest.raises(Unavailable):
        await world.liveness.forward_heartbeats()
    assert world.readiness.unready_reason == ""
    world.clock.now += GRACE * 0.5
    assert world.readiness.unready_reason == "this manager cannot forward heartbeats to the leader"
    world.others.cut = False
    world.liveness.record_local_heartbeat("b")
    await world.liveness.forward_heartbeats()
    assert (world.others.told, world.readiness.unready_reason) == ([["a", "b"]], "")


async def test_without_leader_heartbeats_are_buffered_and_readiness_times_out(world: LivenessHarness) -> None:
    world.others.leading = None
    world.liveness.record_local_heartbeat("a")
    await world.liveness.forward_heartbeats()
    assert world.readiness.unready_reason == ""
    world.clock.now += FAILURE_TOLERANCE
    assert world.readiness.unready_reason
    world.others.leading = "10.0.0.1:2377"
    await world.liveness.forward_heartbeats()
    assert (world.others.told, world.readiness.unready_reason) == ([["a"]], "")


async def test_leader_does_not_relay_heartbeats(world: LivenessHarness) -> None:
    world.others.leading = ""
    world.liveness.record_local_heartbeat("a")
    await world.liveness.forward_heartbeats()
    world.others.leading = "10.0.0.1:2377"
    await world.liveness.forward_heartbeats()
    assert world.others.told == []


async def test_leader_is_notified_of_session_before_node_becomes_ready(world: LivenessHarness) -> None:
    world.others.cut = True
    await world.put(state="down")
    hello = Hello(node_id="n", description=NodeDescription(hostname="box"), instance="i")
    with pytest.raises(Unavailable):
        await world.liveness.register_node("n", hello, "")
    node = world.store.view().get(Node, "n")
    assert node is not None
    assert node.status.state == "down"
    world.others.cut = False
    await world.liveness.register_node("n", hello, "10.0.0.9")
    node = world.store.view().get(Node, "n")
    assert node is not None
    assert (node.description.hostname, node.status, node.instance) == (
        "box",
        NodeStatus(state="ready", addr="10.0.0.9"),
        "i",
    )
    revision = world.store.view().revision
    await world.liveness.update_description("n", NodeDescription(hostname="box"))
    await world.liveness.update_description("gone", NodeDescription(hostname="box"))
    assert world.store.view().revision == revision


async def test_stale_attached_containers_are_removed_on_new_session(world: LivenessHarness) -> None:
    node = world.store.view().get(Node, "n")
    assert node is not None
    here, gone = (
        AttachedContainer(container_id=name, network_id="mesh", addresses=["10.0.9.5/24"]) for name in ("here", "gone")
    )
    await world.store.commit([Put(Node(id="n", version=node.version, attached_containers=[here, gone]))])
    hello = Hello(node_id="n", description=NodeDescription(), attached_containers=["here", "new"])
    await world.liveness.register_node("n", hello, "")
    node = world.store.view().get(Node, "n")
    assert node is not None
    assert node.attached_containers == [here]


async def test_heartbeat_interval_grows_with_sessions_but_fits_grace_period(world: LivenessHarness) -> None:
    await world.store.commit(CLUSTER)
    assert current_heartbeat_timing(world.store.view(), 10) == (0.3, 2.0)
    beat, silence = current_heartbeat_timing(world.store.view(), 10_000)
    assert beat == pytest.approx(2.0)
    assert silence < GRACE


def test_long_grace_period_allows_slower_heartbeats_in_large_clusters() -> None:
    assert compute_heartbeat_timing(50.0, nodes=1000, sessions=1000).interval == 1.0
    assert compute_heartbeat_timing(50.0, nodes=10_000, sessions=0).interval == 10.0
    assert compute_heartbeat_timing(50.0, nodes=60_000, sessions=60_000).interval == 15.0
    assert compute_heartbeat_timing(5.0, nodes=10_000, sessions=3000).interval == 1.0


async def test_grace_period_restarts_when_it_is_shortened(world: LivenessHarness) -> None:
    """Workers keep using the heartbeat interval of the longer period until they learn of the change."""
    world.clock.now += 1
    world.liveness.account_for_stalls(50.0)
    world.clock.now += 2.5
    world.liveness.account_for_stalls(50.0)
    assert world.look(GRACE) == {}
    assert world.look(0.25) == DOWN


async def test_heartbeat_age_counts_from_last_heartbeat_at_any_manager(world: LivenessHarness) -> None:
    world.look(2)
    world.liveness.record_heartbeats(["n"])
    world.look(30, "other")
    assert (world.liveness.heartbeat_age("n"), world.liveness.heartbeat_age("other")) == (30.0, 0.0)


async def test_heartbeat_age_of_unseen_node_counts_from_start_of_leadership(world: LivenessHarness) -> None:
    before = world.liveness.heartbeat_age("n")
    world.look(30)
    assert world.liveness.heartbeat_age("n") - before == 30.0


async def test_heartbeat_age_resets_in_a_new_term(world: LivenessHarness, monkeypatch: pytest.MonkeyPatch) -> None:
    world.liveness.record_local_heartbeat("n")
    world.look(30)
    for term, silence in ((0, 0.0), (7, 0.0)):
        monkeypatch.setattr(world.store, "term", lambda term=term: term)
        assert world.liveness.heartbeat_age("n") == silence
        world.look(10)
    assert world.liveness.heartbeat_age("n") == 10.0


async def test_heartbeat_age_excludes_time_that_leader_was_suspended(world: LivenessHarness) -> None:
    world.look(1, "n")
    world.look(10)
    world.clock.now += 3600
    assert world.liveness.heartbeat_age("n") == 10.0
    world.look(10)
    assert world.liveness.heartbeat_age("n") == 20.0
    world.liveness.record_local_heartbeat("n")
    world.look(5)
    assert world.liveness.heartbeat_age("n") == 5.0
