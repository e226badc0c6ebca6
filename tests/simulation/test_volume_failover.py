"""Tests failover and moves of replicated volumes in virtual time."""

from random import Random

import pytest
from msgspec.structs import replace

from common.model import Node, Volume, VolumePlacement, VolumeSpec
from manager.api.volumes.volume_choice import ChooseVolumeRequest, choose_volume
from manager.loops.volumes.volume_moves import request_volume_move
from manager.scheduling.scheduler.replicas import DOWN_NODE_GRACE_PERIOD, replica_shortage_reason
from manager.store.base import DeleteObject, PutObject
from tests.simulation.cluster import Simulation
from tests.simulation.volumes import NodeData, SimulatedVolume, pending_task_error, volume_service_spec


@pytest.fixture
def volumes() -> SimulatedVolume:
    cluster = Simulation()
    for number in range(4):
        cluster.add_node(f"node{number}")
    cluster.create("db", volume_service_spec(copies="2", after="30s"))
    volume = SimulatedVolume(cluster)
    volume.run_round()
    return volume


def test_volume_has_replicas_on_other_nodes(volumes: SimulatedVolume) -> None:
    placement = volumes.placement
    assert (placement.spec.copies, placement.spec.failover_after) == (2, 30 * 10**9)
    assert len({placement.primary, *placement.replicas}) == 3


def test_replica_is_promoted_after_failover_timeout(volumes: SimulatedVolume) -> None:
    before = volumes.placement
    volumes.cluster.set_node(before.primary, state="down")
    volumes.cluster.advance(29)
    assert volumes.placement.primary == before.primary
    assert (
        f"volume data is on node {before.primary}, which is down, and will fail over to a replica after 30s"
        in pending_task_error(volumes)
    )
    volumes.cluster.advance(2)
    after = volumes.placement
    assert (after.epoch, after.primary in before.replicas) == (2, True)
    assert volumes.writers() == {after.primary}
    assert before.primary in after.states, "the former primary must be notified of the failover"


def test_failover_works_with_a_single_replica(volumes: SimulatedVolume) -> None:
    volumes.cluster.update("db", volume_service_spec(copies="1", after="30s"))
    volumes.run_round()
    before = volumes.placement
    volumes.cluster.set_node(before.primary, state="down")
    volumes.cluster.advance(40)
    assert [volumes.placement.primary] == before.replicas
    assert volumes.writers() == {volumes.placement.primary}


def test_no_failover_if_primary_returns_before_timeout(volumes: SimulatedVolume) -> None:
    primary = volumes.placement.primary
    volumes.cluster.set_node(primary, state="down")
    volumes.cluster.advance(29)
    volumes.cluster.set_node(primary, state="ready")
    volumes.cluster.advance(60)
    assert (volumes.placement.primary, volumes.placement.epoch) == (primary, 1)
    assert volumes.writers() == {primary}


def test_no_failover_if_primary_returns_while_the_failover_is_committed(volumes: SimulatedVolume) -> None:
    cluster, primary = volumes.cluster, volumes.placement.primary
    cluster.set_node(primary, state="down")
    cluster.advance(29.9)

    def reconnect_primary() -> None:
        cluster.interrupt = lambda: None
        node = cluster.view.get(Node, primary)
        cluster.commit(PutObject(replace(node, status=replace(node.status, state="ready"))))

    cluster.interrupt = reconnect_primary
    cluster.advance(2)
    assert cluster.view.get(Node, primary).status.state == "ready"
    assert (volumes.placement.primary, volumes.placement.epoch) == (primary, 1)


def test_manual_failover_waits_for_a_user(volumes: SimulatedVolume) -> None:
    volumes.cluster.update("db", volume_service_spec(copies="1", after="never"))
    volumes.run_round()
    before = volumes.placement
    (replica,) = before.replicas
    volumes.cluster.set_node(before.primary, state="down")
    volumes.cluster.advance(3600)
    assert volumes.placement.primary == before.primary
    assert f"`shoal volume choose data {replica}`" in pending_task_error(volumes)

    volumes.cluster.commit(*choose_volume(volumes.cluster.view, "data", ChooseVolumeRequest(node=replica)))
    volumes.cluster.advance(1)
    assert volumes.writers() == {replica}


def test_failover_becomes_automatic_only_while_the_unfenced_primary_is_reachable(volumes: SimulatedVolume) -> None:
    volumes.cluster.update("db", volume_service_spec(copies="2", after="never"))
    volumes.run_round()
    primary = volumes.placement.primary
    volumes.cluster.set_node(primary, state="down")
    volumes.cluster.update("db", volume_service_spec(copies="2", after="30s"))
    volumes.cluster.advance(600)
    assert volumes.placement.primary == primary

    volumes.cluster.set_node(primary, state="ready")
    volumes.cluster.advance(1)
    assert volumes.placement.spec.failover_after == 30 * 10**9


def test_shorter_timeout_does_not_apply_to_an_unreachable_primary(volumes: SimulatedVolume) -> None:
    volumes.cluster.update("db", volume_service_spec(copies="2", after="5m"))
    volumes.run_round()
    primary = volumes.placement.primary
    volumes.cluster.set_node(primary, state="down")
    volumes.cluster.update("db", volume_service_spec(copies="2", after="30s"))
    volumes.cluster.advance(299)
    assert volumes.placement.primary == primary

    volumes.cluster.advance(2)
    assert volumes.placement.primary != primary


def test_failover_waits_one_timeout_for_the_newest_replica(volumes: SimulatedVolume) -> None:
    placement = volumes.placement
    older, newer = placement.replicas
    volumes.cluster.set_node(older, state="down")
    volumes.run_round()
    volumes.cluster.set_node(older, state="ready")
    volumes.cluster.set_node(placement.primary, state="down")
    volumes.cluster.advance(20)
    volumes.cluster.set_node(newer, state="down")
    volumes.cluster.advance(29)
    assert volumes.placement.epoch == 1
    volumes.cluster.advance(2)
    assert volumes.placement.primary == older


def test_tasks_wait_for_primary_if_volume_has_no_replicas(volumes: SimulatedVolume) -> None:
    volumes.cluster.update("db", volume_service_spec(copies="0"))
    volumes.run_round()
    placement = volumes.placement
    assert placement.replicas == []
    volumes.cluster.set_node(placement.primary, state="down")
    volumes.cluster.advance(3600)
    assert volumes.placement.epoch == 1
    assert "which is down" in pending_task_error(volumes)


def test_replicas_are_kept_while_primary_is_down(volumes: SimulatedVolume) -> None:
    """Replicas are kept even if the spec no longer requests them, because they hold the only reachable data."""
    placement = volumes.placement
    volumes.cluster.set_node(placement.primary, state="down")
    volumes.cluster.update("db", volume_service_spec(copies="0"))
    assert volumes.placement.replicas == placement.replicas


def test_replica_is_promoted_if_primary_node_is_removed(volumes: SimulatedVolume) -> None:
    before = volumes.placement
    volumes.cluster.set_node(before.primary, state="down")
    node = volumes.cluster.view.get(Node, before.primary)
    assert node is not None
    volumes.cluster.commit(DeleteObject(node))
    volumes.cluster.advance(60)
    assert volumes.placement.primary in before.replicas
    assert volumes.writers() == {volumes.placement.primary}


def test_replica_on_lost_node_is_replaced(volumes: SimulatedVolume) -> None:
    lost = volumes.placement.replicas[0]
    volumes.cluster.set_node(lost, state="down")
    volumes.cluster.advance(600)
    assert lost in volumes.placement.replicas
    volumes.cluster.advance(400)
    assert len(volumes.placement.replicas) == 3, "the lost replica may be the only one until its replacement has data"
    volumes.run_round()
    assert lost not in volumes.placement.replicas
    assert len(volumes.placement.replicas) == 2


def report_free_space(volumes: SimulatedVolume, node_id: str, free_space: int) -> None:
    """Make the node report `free_space` bytes of free space."""
    node = volumes.cluster.view.get(Node, node_id)
    assert node is not None
    volumes.cluster.commit(PutObject(replace(node, description=replace(node.description, free_space=free_space))))
    volumes.run_round()


def test_replicas_are_placed_on_nodes_with_enough_free_space(volumes: SimulatedVolume) -> None:
    volumes.size = 40 * 10**9
    full, other = volumes.placement.replicas
    (spare,) = {f"node{number}" for number in range(4)} - {volumes.placement.primary, full, other}
    report_free_space(volumes, spare, 30 * 10**9)
    report_free_space(volumes, full, 0)
    assert volumes.placement.replicas == [full, other], "a stale replica is better than none"
    report_free_space(volumes, spare, 50 * 10**9)
    volumes.cluster.advance(DOWN_NODE_GRACE_PERIOD.total_seconds())
    assert {*volumes.placement.replicas} == {full, other, spare}, (
        "the old replica is kept until its replacement has data"
    )
    volumes.run_round()
    volumes.run_round()
    assert {*volumes.placement.replicas} == {other, spare}
    report_free_space(volumes, full, 30 * 10**9)
    assert {*volumes.placement.replicas} == {other, spare}
    volumes.cluster.update("db", volume_service_spec(copies="3", after="30s"))
    volumes.run_round()
    assert {*volumes.placement.replicas} == {other, spare}
    reason = f"no other node is eligible for a replica: insufficient free space for 40GB: {full}"
    assert replica_shortage_reason(volumes.cluster.view, volumes.placement) == reason
    report_free_space(volumes, full, 40 * 10**9)
    assert {*volumes.placement.replicas} == {full, other, spare}
    assert replica_shortage_reason(volumes.cluster.view, volumes.placement) == ""


def test_volume_moves_while_its_service_runs(volumes: SimulatedVolume) -> None:
    before = volumes.placement
    (target,) = {f"node{number}" for number in range(4)} - {before.primary, *before.replicas}
    volumes.cluster.commit(PutObject(request_volume_move(volumes.cluster.view, before, target)))
    volumes.run_until_idle()
    assert target in volumes.placement.replicas
    assert volumes.writers() == {before.primary}
    volumes.run_round()
    assert volumes.placement.closed
    assert volumes.writers() == set()
    volumes.run_round()
    volumes.run_round()
    after = volumes.placement
    assert (after.primary, after.epoch, after.move_target, after.closed) == (target, 2, "", False)
    assert volumes.writers() == {target}


@pytest.mark.parametrize("target", ["first-by-id", "ultimate-by-id"])
def test_target_of_a_move_displaces_no_replica(volumes: SimulatedVolume, target: str) -> None:
    volumes.cluster.add_node(target)
    before = volumes.placement
    volumes.cluster.commit(PutObject(request_volume_move(volumes.cluster.view, before, target)))
    for _ in range(4):
        volumes.run_round()
        assert {*before.replicas} <= {*volumes.placement.replicas}
    assert (volumes.placement.primary, volumes.placement.replicas) == (target, before.replicas)


def test_former_primary_becomes_a_replica_after_move(volumes: SimulatedVolume) -> None:
    for _ in range(2):
        before = volumes.placement
        target = max({f"node{number}" for number in range(4)} - {before.primary})
        volumes.cluster.commit(PutObject(request_volume_move(volumes.cluster.view, before, target)))
        for _ in range(4):
            volumes.run_round()
        assert volumes.placement.primary == target
    assert before.primary == "node3"
    assert "node3" in volumes.placement.replicas


def test_volumes_move_off_a_drained_node(volumes: SimulatedVolume) -> None:
    before = volumes.placement
    volumes.cluster.set_node(before.primary, availability="drain")
    volumes.cluster.advance(1)
    assert volumes.placement.move_target in before.replicas
    for _ in range(4):
        volumes.run_round()
    assert volumes.placement.primary in before.replicas
    assert volumes.writers() == {volumes.placement.primary}


def test_source_resumes_writing_while_move_target_is_down(volumes: SimulatedVolume) -> None:
    before = volumes.placement
    target = before.replicas[0]
    volumes.cluster.commit(PutObject(request_volume_move(volumes.cluster.view, before, target)))
    volumes.report_state()
    volumes.run_until_idle()
    assert volumes.placement.closed
    volumes.cluster.set_node(target, state="down")
    volumes.cluster.advance(5)
    assert not volumes.placement.closed
    assert volumes.writers() == {before.primary}
    volumes.cluster.set_node(target, state="ready")
    for _ in range(4):
        volumes.run_round()
    assert volumes.writers() == {target}


def test_move_is_aborted_after_timeout(volumes: SimulatedVolume) -> None:
    before = volumes.placement
    volumes.cluster.commit(PutObject(request_volume_move(volumes.cluster.view, before, before.replicas[0])))
    volumes.report_state()
    volumes.run_until_idle()
    assert volumes.placement.closed
    volumes.cluster.advance(301)
    assert (volumes.placement.closed, volumes.placement.move_target) == (False, "")
    assert (
        volumes.placement.abort_reason == f"the move to node {before.replicas[0]} was aborted: the final sync timed out"
    )
    assert volumes.writers() == {before.primary}


def test_placement_is_recorded_for_volume_that_predates_upgrade(volumes: SimulatedVolume) -> None:
    volumes.cluster.commit(DeleteObject(volumes.placement))
    volumes.cluster.update("db", volume_service_spec(copies="1"))
    assert volumes.placement.spec.copies == 1
    assert {volumes.placement.primary} == volumes.writers()


def test_removing_volume_deletes_its_replicas_and_placement(volumes: SimulatedVolume) -> None:
    removal = Volume(id="wish", spec=VolumeSpec(name="data"))
    volumes.cluster.remove("db")
    volumes.cluster.commit(PutObject(removal))
    volumes.run_until_idle()
    assert volumes.placement.replicas == []
    (stored,) = volumes.cluster.view.all(Volume)
    volumes.cluster.commit(DeleteObject(stored))
    volumes.cluster.settle()
    assert volumes.cluster.view.count(VolumePlacement) == 1, (
        "the placement must remain until the nodes have removed their replicas"
    )
    volumes.replicate()
    volumes.report_state()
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
    volumes.run_round()
    for _ in range(60):
        before, data = volumes.placement, dict(volumes.data)
        id = random.choice(nodes)
        match random.randrange(8):
            case 0 | 1:
                cluster.set_node(id, state=random.choice(("down", "ready")))
            case 2:
                cluster.set_node(id, availability=random.choice(("drain", "active", "active")))
            case 3:
                cluster.commit(PutObject(request_volume_move(cluster.view, before, id)))
            case 4:
                cluster.queue.start(cluster.view)
            case 5:
                cluster.advance(random.choice((1, 20, 40, 400, 2000)))
            case _:
                volumes.run_round()
        volumes.run_until_idle()
        _check_promoted_replica(volumes, before, data)
        volumes.write()
    for id in nodes:
        cluster.set_node(id, state="ready", availability="active")
    for _ in range(4):
        cluster.advance(700)
        volumes.run_round()
    assert volumes.writers() == {volumes.placement.primary}
    assert len([id for id, data in volumes.data.items() if data.taken_at]) == count


def _check_promoted_replica(
    volumes: SimulatedVolume, before: VolumePlacement, before_data: dict[str, NodeData]
) -> None:
    after = volumes.placement
    if after.primary == before.primary:
        return
    assert after.epoch > before.epoch
    replicas = (data for id, data in before_data.items() if data.taken_at and volumes.is_ready(id))
    newest = max(((replica.epoch, replica.version) for replica in replicas), default=(0, 0))
    assert volumes.data[after.primary].version >= newest[1]
