"""Tests placement by lineage and epoch on the simulated cluster, with the real volume code of the workers."""

from collections.abc import Iterator

import pytest

from common.errors import Conflict, NotFound
from common.model.volume_placement import OUTAGE_TIMEOUT_FACTOR
from manager.api.volumes.volume_choice import ChooseVolumeRequest, choose_volume
from manager.dispatcher.volume_placements import volume_placement_for_node
from manager.findings.finding import Kind
from manager.scheduling.scheduler.replicas import DOWN_NODE_GRACE_PERIOD
from tests.harness.findings import list_findings
from tests.simulation.data_safety.machine import VOLUME
from tests.simulation.data_safety.model import FAILOVER_AFTER, StackSettings
from tests.simulation.data_safety.world import SimulatedDatabaseCluster, simulated_database_cluster
from worker.volumes.epoch_record import VolumeHandover

pytestmark = pytest.mark.long

SETTLE_TIME = 40  # seconds
FAILOVER_TIME = FAILOVER_AFTER + SETTLE_TIME
CHOOSE = f"shoal volume choose {VOLUME} NODE"
World = SimulatedDatabaseCluster


@pytest.fixture
def world() -> Iterator[World]:
    with simulated_database_cluster(0) as cluster:
        yield cluster


def start_database(world: World, copies: int) -> list[str]:
    """Deploy the database, write row 1 and replicate it. Return the node names: the primary, then the replicas, then the rest."""
    world.up(StackSettings(copies=copies))
    world.wait(SETTLE_TIME)
    assert world.insert_row(1)
    world.wait(80)
    placement = world.placement
    assert placement is not None
    ids = {name: machine.node_id for name, machine in world.machines.items()}
    return sorted(ids, key=lambda name: (ids[name] != placement.primary, ids[name] not in placement.replicas))


def database(world: World) -> tuple[str, set[int] | None] | None:
    machine = world.find_database()
    return (machine.name, world.read_rows()) if machine else None


def create_volume(world: World, node: str, rows: str) -> None:
    world.run_container(node)
    if rows:
        world.machines[node].rows_path.write_text(rows)


def set_aside_volumes(world: World, node: str) -> list[str]:
    return sorted({*world.machines[node].volumes.names()} - {VOLUME})


@pytest.mark.parametrize("copies", [0, 1])
def test_newer_epoch_wins_over_restored_cluster_state(world: World, copies: int) -> None:
    _, _, target = start_database(world, copies)
    world.back_up_cluster()
    world.move(target)
    world.wait(SETTLE_TIME)
    world.insert_row(2)
    world.restore_cluster()
    world.wait(SETTLE_TIME)
    assert database(world) == (target, {1, 2})
    assert not world.list_losses()


def test_restored_state_waits_for_the_node_that_the_volume_moved_to(world: World) -> None:
    primary, _, target = start_database(world, copies=0)
    world.back_up_cluster()
    world.move(target)
    world.wait(SETTLE_TIME)
    world.crash(target)
    world.restore_cluster()
    world.wait(FAILOVER_TIME)
    assert database(world) is None
    assert f"no longer on node {world.machines[primary].node_id}" in world.waiting_reason()
    world.boot(target)
    world.wait(SETTLE_TIME)
    assert database(world) == (target, {1})


def test_restored_state_does_not_start_on_a_primary_that_had_failed_over(world: World) -> None:
    primary, replica, _ = start_database(world, copies=1)
    world.back_up_cluster()
    world.crash(primary)
    world.wait(FAILOVER_TIME)
    world.insert_row(2)
    world.crash(replica)
    world.restore_cluster()
    world.boot(primary)
    world.wait(DOWN_NODE_GRACE_PERIOD.total_seconds() + FAILOVER_TIME)  # the down replica node would now be replaced
    assert database(world) is None
    assert f"waiting for node {world.machines[replica].node_id} to connect" in world.waiting_reason()
    world.boot(replica)
    world.wait(SETTLE_TIME)
    assert database(world) == (replica, {1, 2})


def test_replica_takes_over_from_a_restored_manager_that_forgot_being_the_primary(world: World) -> None:
    _, manager, _ = start_database(world, copies=2)
    world.snapshot_disk(manager)
    world.move(manager)
    world.wait(SETTLE_TIME)
    world.insert_row(2)
    world.wait(80)

    world.restore_disk(manager, is_manager=True)
    world.wait(FAILOVER_TIME)
    assert world.read_rows() == {1, 2}
    assert world.list_losses()


def test_newer_replica_waits_for_a_down_node_that_may_be_its_primary(world: World) -> None:
    _, manager, target = start_database(world, copies=2)
    world.snapshot_disk(manager)
    world.move(target)
    world.wait(SETTLE_TIME + 80)
    world.insert_row(2)
    world.crash(target)

    world.restore_disk(manager, is_manager=True)
    world.wait(FAILOVER_TIME)
    assert database(world) is None
    world.boot(target)
    world.wait(SETTLE_TIME)
    assert database(world) == (target, {1, 2})


def test_restored_state_does_not_repeat_a_canceled_removal(world: World) -> None:
    primary, *_ = start_database(world, copies=0)
    world.crash(primary)
    world.down(volumes=True)
    world.back_up_cluster()
    world.up(StackSettings(copies=0))
    world.boot(primary)
    world.wait(SETTLE_TIME)
    world.restore_cluster()
    world.wait(SETTLE_TIME)
    world.up(StackSettings(copies=0))
    world.wait(SETTLE_TIME)
    assert database(world) == (primary, {1})


def test_replica_that_is_reported_after_placement_makes_the_task_wait(world: World) -> None:
    world.back_up_cluster()
    primary, replica, other = start_database(world, copies=1)
    world.crash(primary)
    world.restore_cluster()
    for node in (primary, other):
        world.set_availability(node, "pause")
    world.up(StackSettings())
    world.wait(SETTLE_TIME)
    assert database(world) is None
    assert CHOOSE in world.waiting_reason()
    assert world.choose(replica, empty=False)
    world.wait(SETTLE_TIME)
    assert database(world) == (replica, {1})


def test_restored_backup_wins_over_the_replica_on_its_node(world: World) -> None:
    primary, replica, _ = start_database(world, copies=1)
    world.insert_row(2)
    world.back_up()
    world.crash(primary)
    world.wait(12)
    assert world.restore(replica)
    world.up(StackSettings())
    world.wait(SETTLE_TIME)
    assert database(world) == (replica, {1, 2})
    assert len(set_aside_volumes(world, replica)) == 1


@pytest.mark.parametrize(("full", "empty"), [("a", "b"), ("b", "a")])
def test_volume_with_data_is_preferred_to_an_empty_one(world: World, full: str, empty: str) -> None:
    create_volume(world, full, "7\n")
    create_volume(world, empty, "")
    world.wait(SETTLE_TIME)
    world.up(StackSettings(copies=0))
    world.wait(SETTLE_TIME)
    assert database(world) == (full, {7})


def test_task_waits_until_the_user_chooses_between_unrelated_volumes(world: World) -> None:
    create_volume(world, "a", "7\n")
    create_volume(world, "b", "8\n")
    world.wait(SETTLE_TIME)
    world.up(StackSettings(copies=0))
    world.wait(SETTLE_TIME)
    assert database(world) is None
    assert CHOOSE in world.waiting_reason()
    assert [CHOOSE in finding.text for finding in list_findings(world.view, Kind.VOLUME_CONFLICT)] == [True]
    assert world.choose("b", empty=False)
    world.wait(SETTLE_TIME)
    assert database(world) == ("b", {8})
    assert world.machines["a"].rows_path.read_text() == "7\n"
    assert not list_findings(world.view, Kind.VOLUME_CONFLICT)


@pytest.mark.parametrize("is_recreated", [False, True])
def test_wiped_primary_starts_empty_only_on_request(world: World, is_recreated: bool) -> None:
    primary, *_ = start_database(world, copies=0)
    world.wipe(primary)
    world.boot(primary)
    if is_recreated:
        world.run_container(primary)
    world.wait(SETTLE_TIME)
    assert database(world) is None
    assert CHOOSE in world.waiting_reason()
    assert not world.choose(primary, empty=False)
    assert world.choose(primary, empty=True)
    world.wait(SETTLE_TIME)
    assert database(world) == (primary, set())
    assert len(world.list_losses()) == 1


def test_deleted_volume_starts_a_new_lineage(world: World) -> None:
    primary, *_ = start_database(world, copies=0)
    first = world.machines[primary].volumes.ensure_identity(VOLUME)
    world.down(volumes=False)
    world.wait(SETTLE_TIME)
    world.prune(primary)
    world.up(StackSettings(copies=0))
    world.wait(SETTLE_TIME)
    assert world.read_rows() == set()
    assert world.placement is not None
    assert world.placement.lineage not in ("", first.lineage)
    assert not world.list_losses()


def test_replica_of_another_lineage_is_set_aside_instead_of_overwritten(world: World) -> None:
    _, replica, _ = start_database(world, copies=1)
    world.crash(replica)
    world.down(volumes=True)
    world.wait(SETTLE_TIME)
    world.remove_node(replica)
    world.wait(SETTLE_TIME)
    world.up(StackSettings(copies=2))
    world.wait(SETTLE_TIME)
    world.boot(replica)
    world.wait(80)
    [aside] = set_aside_volumes(world, replica)
    assert (world.machines[replica].disk / "volumes" / aside / "_data" / "rows").read_text() == "1\n"
    assert world.read_rows() == set()


def test_node_that_rejoins_with_its_disk_resumes_as_the_primary(world: World) -> None:
    primary, *_ = start_database(world, copies=0)
    world.stop()
    world.remove_node(primary)
    world.boot(primary)
    world.up(StackSettings(copies=0))
    world.wait(SETTLE_TIME)
    assert database(world) == (primary, {1})
    assert not world.list_losses()


def test_move_after_the_volume_was_recreated_waits_for_its_final_sync(world: World) -> None:
    for row in (2, 3):
        primary, target, _ = start_database(world, copies=1)
        world.insert_row(row)
        world.move(target)
        world.wait(SETTLE_TIME)
        assert database(world) == (target, {1, row})
        assert world.machines[primary].volume_state().handoff_count == 0
        world.down(volumes=True)
        world.wait(SETTLE_TIME)


@pytest.mark.parametrize("primary_returns", [True, False])
def test_failover_waits_longer_after_a_cluster_wide_outage(world: World, primary_returns: bool) -> None:
    primary, replica, _ = start_database(world, copies=1)
    world.insert_row(2)
    world.outage()
    world.boot(replica)
    world.wait(FAILOVER_TIME)
    assert database(world) is None
    if primary_returns:
        world.boot(primary)
    world.wait(OUTAGE_TIMEOUT_FACTOR * FAILOVER_AFTER)
    assert database(world) == ((primary, {1, 2}) if primary_returns else (replica, {1}))


def test_failover_after_an_outage_does_not_wait_for_a_removed_primary(world: World) -> None:
    primary, replica, _ = start_database(world, copies=1)
    world.outage()
    world.boot(replica)
    world.wait(FAILOVER_TIME)
    assert database(world) is None

    assert world.remove_node(primary)
    world.wait(FAILOVER_TIME)
    assert database(world) == (replica, {1})


def test_restored_volume_is_removed_with_its_stack(world: World) -> None:
    primary, other, _ = start_database(world, copies=0)
    world.back_up()
    world.crash(primary)
    world.wait(SETTLE_TIME)
    assert world.restore(other)
    world.up(StackSettings(copies=0))
    world.wait(SETTLE_TIME)
    assert database(world) == (other, {1})
    world.down(volumes=True)
    world.wait(SETTLE_TIME)
    assert not world.machines[other].volumes.names()


def test_choose_rejects_requests_that_would_discard_data_needlessly(world: World) -> None:
    primary, replica, other = (world.machines[name].node_id for name in start_database(world, copies=1))
    assert choose_volume(world.view, VOLUME, ChooseVolumeRequest(node=primary)) == []
    for request, message in (
        (ChooseVolumeRequest(node=replica), "to keep its data, use `shoal volume move"),
        (ChooseVolumeRequest(node=other), f"has no data of volume {VOLUME}: choose nodes"),
        (ChooseVolumeRequest(node=other, empty=True), "is intact"),
        (ChooseVolumeRequest(node=primary, empty=True), "omit --empty"),
    ):
        with pytest.raises(Conflict, match=message):
            choose_volume(world.view, VOLUME, request)
    with pytest.raises(NotFound, match="no such volume: typo"):
        choose_volume(world.view, "typo", ChooseVolumeRequest(node=primary))


@pytest.mark.parametrize("is_manager", [False, True])
@pytest.mark.parametrize("copies", [1, 2])
def test_revert_recovers_the_writes_that_a_restored_primary_lacks(world: World, copies: int, is_manager: bool) -> None:
    primary, *_ = start_database(world, copies)
    world.snapshot_disk(primary)
    world.insert_row(2)
    world.wait(80)
    world.restore_disk(primary, is_manager=is_manager)
    world.wait(80)
    assert database(world) == (primary, {1})
    assert len(world.list_losses()) == 1

    world.insert_row(3)
    world.wait(80)
    assert world.revert()
    world.wait(80)
    assert world.read_rows() == {1, 2}
    assert world.read_stored_rows() == {1, 2, 3}
    assert not world.list_losses()


def test_restored_replica_is_not_promoted_over_a_newer_one(world: World) -> None:
    primary, restored, other = start_database(world, copies=2)
    world.snapshot_disk(restored)
    world.insert_row(2)
    world.wait(80)
    world.crash(other)
    world.wait(80)  # the replica that will be restored reports the newest snapshot
    world.crash(primary)
    world.wait(FAILOVER_AFTER / 2)
    world.crash(restored)
    world.boot(other)
    world.wait(FAILOVER_AFTER / 2)
    world.restore_disk(restored)
    world.wait(FAILOVER_TIME)
    assert database(world) == (other, {1, 2})


def test_manager_restored_during_a_removal_keeps_the_replica_of_a_later_volume(world: World) -> None:
    start_database(world, copies=2)
    assert world.down(volumes=True)
    for node in world.nodes:
        world.snapshot_disk(node)
    world.wait(80)
    primary, *_ = start_database(world, copies=2)
    assert world.insert_row(2)
    world.wait(80)

    world.restore_disk(primary, is_manager=True)
    world.wait(80)
    assert 2 in world.read_stored_rows()


def test_former_primary_learns_that_its_failover_lost_writes(world: World) -> None:
    primary, *_ = start_database(world, copies=1)
    world.crash(primary)
    world.wait(FAILOVER_TIME)

    assert world.placement is not None
    sent = volume_placement_for_node(world.view, world.placement.id, world.machines[primary].node_id)
    assert sent is not None
    handover = VolumeHandover(sent.primary, sent.epoch, world.view.now, failover_nodes=(sent.primary,))
    assert not handover.has_led_to(sent)
