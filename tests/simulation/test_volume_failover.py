"""Tests failover and moves of replicated volumes in virtual time."""

from random import Random

import pytest
from msgspec.structs import replace

from common.model import Node, Volume, VolumePlacement, VolumeSpec
from manager.loops.volume_moves import request_move
from manager.scheduling.scheduler.replicas import DOWN_NODE_GRACE_PERIOD, replica_shortage_reason
from manager.store.base import Delete, Put
from tests.simulation.cluster import Simulation
from tests.simulation.volumes import NodeData, SimulatedVolume, volume_service_spec


@pytest.fixture
def volumes() -> SimulatedVolume:
    cluster = Simulation()
    for number in range(4):
        cluster.add_node(f"node{number}")
    cluster.create("db", volume_service_spec(copies="2", after="30s"))
    made = SimulatedVolume(cluster)
    made.work()
    return made


def pending_task_error(volumes: SimulatedVolume) -> str:
    (task,) = [task for task in volumes.cluster.tasks("db") if not task.node_id]
    return task.status.err


def test_volume_has_replicas_on_other_nodes(volumes: SimulatedVolume) -> None:
    home = volumes.home
    assert (home.spec.copies, home.spec.failover_after) == (2, 30 * 10**9)
    assert len({home.primary, *home.replicas}) == 3


def test_replica_is_promoted_after_failover_timeout(volumes: SimulatedVolume) -> None:
    first = volumes.home
    volumes.cluster.set_node(first.primary, state="down")
    volumes.cluster.advance(29)
    assert volumes.home.primary == first.primary
    assert (
        f"volume data is on node {first.primary}, which is down, and will fail over to a replica after 30s"
        in pending_task_error(volumes)
    )
    volumes.cluster.advance(2)
    second = volumes.home
    assert (second.epoch, second.primary in first.replicas) == (2, True)
    assert volumes.writers() == {second.primary}
    assert first.primary in second.states, "the former primary must be notified of the failover"


def test_failover_works_with_a_single_replica(volumes: SimulatedVolume) -> None:
    volumes.cluster.update("db", volume_service_spec(copies="1", after="30s"))
    volumes.work()
    first = volumes.home
    volumes.cluster.set_node(first.primary, state="down")
    volumes.cluster.advance(40)
    assert [volumes.home.primary] == first.replicas
    assert volumes.writers() == {volumes.home.primary}


def test_no_failover_if_primary_returns_before_timeout(volumes: SimulatedVolume) -> None:
    home = volumes.home.primary
    volumes.cluster.set_node(home, state="down")
    volumes.cluster.advance(29)
    volumes.cluster.set_node(home, state="ready")
    volumes.cluster.advance(60)
    assert (volumes.home.primary, volumes.home.epoch) == (home, 1)
    assert volumes.writers() == {home}


def test_failover_waits_one_timeout_for_the_newest_replica(volumes: SimulatedVolume) -> None:
    home = volumes.home
    older, newer = home.replicas
    volumes.cluster.set_node(older, state="down")
    volumes.work()
    volumes.cluster.set_node(older, state="ready")
    volumes.cluster.set_node(home.primary, state="down")
    volumes.cluster.advance(20)
    volumes.cluster.set_node(newer, state="down")
    volumes.cluster.advance(29)
    assert volumes.home.epoch == 1
    volumes.cluster.advance(2)
    assert volumes.home.primary == older


def test_tasks_wait_for_primary_if_volume_has_no_replicas(volumes: SimulatedVolume) -> None:
    volumes.cluster.update("db", volume_service_spec(copies="0"))
    volumes.work()
    home = volumes.home
    assert home.replicas == []
    volumes.cluster.set_node(home.primary, state="down")
    volumes.cluster.advance(3600)
    assert volumes.home.epoch == 1
    assert "which is down" in pending_task_error(volumes)


def test_replicas_are_kept_while_primary_is_down(volumes: SimulatedVolume) -> None:
    """Replicas are kept even if the spec no longer requests them, because they hold the only reachable data."""
    home = volumes.home
    volumes.cluster.set_node(home.primary, state="down")
    volumes.cluster.update("db", volume_service_spec(copies="0"))
    assert volumes.home.replicas == home.replicas


def test_replica_is_promoted_if_primary_node_is_removed(volumes: SimulatedVolume) -> None:
    first = volumes.home
    volumes.cluster.set_node(first.primary, state="down")
    node = volumes.cluster.view.get(Node, first.primary)
    assert node is not None
    volumes.cluster.commit(Delete(node))
    volumes.cluster.advance(60)
    assert volumes.home.primary in first.replicas
    assert volumes.writers() == {volumes.home.primary}


def test_replica_on_lost_node_is_replaced(volumes: SimulatedVolume) -> None:
    lost = volumes.home.replicas[0]
    volumes.cluster.set_node(lost, state="down")
    volumes.cluster.advance(600)
    assert lost in volumes.home.replicas
    volumes.cluster.advance(400)
    assert len(volumes.home.replicas) == 3, "the lost replica may be the only one until its replacement has data"
    volumes.work()
    assert lost not in volumes.home.replicas
    assert len(volumes.home.replicas) == 2


def report_free_space(volumes: SimulatedVolume, node_id: str, room: int) -> None:
    """Make the node report `free_space` bytes of free space."""
    node = volumes.cluster.view.get(Node, node_id)
    assert node is not None
    volumes.cluster.commit(Put(replace(node, description=replace(node.description, free_space=room))))
    volumes.work()


def test_replicas_are_placed_on_nodes_with_enough_free_space(volumes: SimulatedVolume) -> None:
    volumes.size = 40 * 10**9
    full, other = volumes.home.replicas
    (spare,) = {f"node{number}" for number in range(4)} - {volumes.home.primary, full, other}
    report_free_space(volumes, spare, 30 * 10**9)
    report_free_space(volumes, full, 0)
    assert volumes.home.replicas == [full, other], "a stale replica is better than none"
    report_free_space(volumes, spare, 50 * 10**9)
    volumes.cluster.advance(DOWN_NODE_GRACE_PERIOD.total_seconds())
    assert {*volumes.home.replicas} == {full, other, spare}, "the old replica is kept until its replacement has data"
    volumes.work()
    volumes.work()
    assert {*volumes.home.replicas} == {other, spare}
    report_free_space(volumes, full, 30 * 10**9)
    assert {*volumes.home.replicas} == {other, spare}
    volumes.cluster.update("db", volume_service_spec(copies="3", after="30s"))
    volumes.work()
    assert {*volumes.home.replicas} == {other, spare}
    said = f"no other node is eligible for a replica: insufficient free space for 40GB: {full}"
    assert replica_shortage_reason(volumes.cluster.view, volumes.home) == said
    report_free_space(volumes, full, 40 * 10**9)
    assert {*volumes.home.replicas} == {full, other, spare}
    assert replica_shortage_reason(volumes.cluster.view, volumes.home) == ""


def test_volume_moves_while_its_service_runs(volumes: SimulatedVolume) -> None:
    first = volumes.home
    (target,) = {f"node{number}" for number in range(4)} - {first.primary, *first.replicas}
    volumes.cluster.commit(Put(request_move(volumes.cluster.view, first, target)))
    volumes.rest()
    assert target in volumes.home.replicas
    assert volumes.writers() == {first.primary}
    volumes.work()
    assert volumes.home.closed
    assert volumes.writers() == set()
    volumes.work()
    volumes.work()
    second = volumes.home
    assert (second.primary, second.epoch, second.move_target, second.closed) == (target, 2, "", False)
    assert volumes.writers() == {target}


def test_former_primary_becomes_a_replica_after_move(volumes: SimulatedVolume) -> None:
    for _ in range(2):
        first = volumes.home
        target = max({f"node{number}" for number in range(4)} - {first.primary})
        volumes.cluster.commit(Put(request_move(volumes.cluster.view, first, target)))
        for _ in range(4):
            volumes.work()
        assert volumes.home.primary == target
    assert first.primary == "node3"
    assert "node3" in volumes.home.replicas


def test_volumes_move_off_a_drained_node(volumes: SimulatedVolume) -> None:
    first = volumes.home
    volumes.cluster.set_node(first.primary, availability="drain")
    volumes.cluster.advance(1)
    assert volumes.home.move_target in first.replicas
    for _ in range(4):
        volumes.work()
    assert volumes.home.primary in first.replicas
    assert volumes.writers() == {volumes.home.primary}


def test_source_resumes_writing_while_move_target_is_down(volumes: SimulatedVolume) -> None:
    first = volumes.home
    target = first.replicas[0]
    volumes.cluster.commit(Put(request_move(volumes.cluster.view, first, target)))
    volumes.rest()
    assert volumes.home.closed
    volumes.cluster.set_node(target, state="down")
    volumes.cluster.advance(5)
    assert not volumes.home.closed
    assert volumes.writers() == {first.primary}
    volumes.cluster.set_node(target, state="ready")
    for _ in range(4):
        volumes.work()
    assert volumes.writers() == {target}


def test_move_is_aborted_after_timeout(volumes: SimulatedVolume) -> None:
    first = volumes.home
    volumes.cluster.commit(Put(request_move(volumes.cluster.view, first, first.replicas[0])))
    volumes.rest()
    assert volumes.home.closed
    volumes.cluster.advance(301)
    assert (volumes.home.closed, volumes.home.move_target) == (False, "")
    assert volumes.home.abort_reason == f"the move to node {first.replicas[0]} was aborted: the final sync timed out"
    assert volumes.writers() == {first.primary}


def test_placement_is_recorded_for_volume_that_predates_upgrade(volumes: SimulatedVolume) -> None:
    volumes.cluster.commit(Delete(volumes.home))
    volumes.cluster.update("db", volume_service_spec(copies="1"))
    assert volumes.home.spec.copies == 1
    assert {volumes.home.primary} == volumes.writers()


def test_removing_volume_deletes_its_replicas_and_placement(volumes: SimulatedVolume) -> None:
    wish = Volume(id="wish", spec=VolumeSpec(name="data"))
    volumes.cluster.remove("db")
    volumes.cluster.commit(Put(wish))
    volumes.rest()
    assert volumes.home.replicas == []
    (found,) = volumes.cluster.view.all(Volume)
    volumes.cluster.commit(Delete(found))
    volumes.cluster.settle()
    assert volumes.cluster.view.count(VolumePlacement) == 1, (
        "the placement must remain until the nodes have removed their replicas"
    )
    volumes.copy()
    volumes.tell()
    assert volumes.cluster.view.count(VolumePlacement) == 0


@pytest.mark.parametrize("seed", range(25))
def test_random_failures_leave_one_primary_with_the_newest_data(seed: int) -> None:
    """Apply random node failures, recoveries, drains, moves and leader changes.

    Tasks must run only on the primary, and a replica must not be promoted while a newer one is reachable. The service must
    recover once all nodes do.
    """
    random = Random(seed)
    cluster = Simulation(seed)
    nodes = [f"node{number}" for number in range(4)]
    for id in nodes:
        cluster.add_node(id)
    count = random.choice((1, 2))
    cluster.create("db", volume_service_spec(copies=str(count), after="30s"))
    volumes = SimulatedVolume(cluster)
    volumes.work()
    for _ in range(60):
        before, data = volumes.home, dict(volumes.data)
        id = random.choice(nodes)
        match random.randrange(8):
            case 0 | 1:
                cluster.set_node(id, state=random.choice(("down", "ready")))
            case 2:
                cluster.set_node(id, availability=random.choice(("drain", "active", "active")))
            case 3:
                cluster.commit(Put(request_move(cluster.view, before, id)))
            case 4:
                cluster.queue.start(cluster.view)
            case 5:
                cluster.advance(random.choice((1, 20, 40, 400, 2000)))
            case _:
                volumes.work()
        volumes.rest()
        _check_promoted_replica(volumes, before, data)
        volumes.write()
    for id in nodes:
        cluster.set_node(id, state="ready", availability="active")
    for _ in range(4):
        cluster.advance(700)
        volumes.work()
    assert volumes.writers() == {volumes.home.primary}
    assert len([id for id, data in volumes.data.items() if data.taken]) == count


def _check_promoted_replica(
    volumes: SimulatedVolume, before: VolumePlacement, before_data: dict[str, NodeData]
) -> None:
    after = volumes.home
    if after.primary == before.primary:
        return
    assert after.epoch > before.epoch
    copies = (data for id, data in before_data.items() if data.taken and volumes.is_ready(id))
    newest = max(((copy.number, copy.version) for copy in copies), default=(0, 0))
    assert volumes.data[after.primary].version >= newest[1]
