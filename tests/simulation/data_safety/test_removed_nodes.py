"""Tests that a volume waits for a user once a node is removed with its only copy."""

import re
from collections.abc import Iterator

import pytest
from msgspec.structs import replace

from common.model import Node
from manager.findings.finding import Kind
from manager.state.removal.node_data import describe_data_lost_with_node
from manager.store.base import PutObject
from tests.harness.findings import list_findings
from tests.simulation.data_safety.machine import VOLUME
from tests.simulation.data_safety.model import StackSettings
from tests.simulation.data_safety.world import SimulatedDatabaseCluster, simulated_database_cluster

pytestmark = pytest.mark.long

SETTLE_TIME = 80  # seconds
SCHEDULED = StackSettings(copies=0, has_backup_schedule=True)
PLAIN = StackSettings(copies=0)
World = SimulatedDatabaseCluster


@pytest.fixture
def world() -> Iterator[World]:
    with simulated_database_cluster(0) as cluster:
        yield cluster


def start_database(world: World, settings: StackSettings = SCHEDULED) -> str:
    """Deploy the database, write row 1, and return the name of its machine."""
    assert world.up(settings)
    world.wait(SETTLE_TIME)
    assert world.insert_row(1)
    world.wait(SETTLE_TIME)
    return world.find_database().name


def remove(world: World, machine: str) -> list[str]:
    """Remove the node, and return the warnings of that."""
    warnings = describe_data_lost_with_node(world.view, world.view.get(Node, world.machines[machine].node_id))
    world.remove_node(machine)
    world.wait(SETTLE_TIME)
    return warnings


def suggested_machine(world: World, pattern: str) -> str:
    node = re.search(pattern, world.waiting_reason())[1]
    return next(name for name, machine in world.machines.items() if machine.node_id == node)


def test_database_waits_for_the_restore_that_the_removal_names(world: World) -> None:
    primary = start_database(world)
    world.back_up()
    world.cluster.commit(PutObject(replace(world.placement, backed_up_at=world.cluster.now)))
    (warning,) = remove(world, primary)

    assert world.read_rows() is None
    assert not any(VOLUME in each.volumes.names() for each in world.machines.values() if each.is_on)
    findings = [*list_findings(world.view, Kind.VOLUME_CONFLICT), *list_findings(world.view, Kind.DATA_LOSS)]
    assert len(findings) == 2
    for text in (warning, world.waiting_reason(), *(f"{each.text} {each.remedy}" for each in findings)):
        assert f"its tasks wait until an admin runs `shoal volume restore {VOLUME} --on " in text

    assert world.restore(suggested_machine(world, r"--on (\w+)`"))
    world.up(SCHEDULED)
    world.wait(SETTLE_TIME)
    assert world.read_rows() == {1}


@pytest.mark.parametrize("settings", [SCHEDULED, PLAIN])
def test_database_without_a_known_backup_waits_for_an_empty_start(world: World, settings: StackSettings) -> None:
    (warning,) = remove(world, start_database(world, settings))
    assert f"its tasks wait until an admin runs `shoal volume choose {VOLUME} " in warning
    assert f"`shoal volume restore {VOLUME} --from TARGET --on " in world.waiting_reason()
    assert world.read_rows() is None
    assert world.choose(suggested_machine(world, rf"`shoal volume choose {VOLUME} (\w+) --empty`"), empty=True)
    world.wait(SETTLE_TIME)
    assert world.read_rows() == set()


def test_wait_survives_an_acknowledgment_a_redeploy_and_an_empty_namesake(world: World) -> None:
    remove(world, start_database(world))
    world.acknowledge_losses()
    world.down(volumes=False)
    for name in world.nodes:
        world.run_container(name)
    world.wait(SETTLE_TIME)
    world.up(SCHEDULED)
    world.wait(SETTLE_TIME)
    assert world.read_rows() is None
    assert "existed only on a removed node" in world.waiting_reason()


def test_wait_ends_when_the_node_rejoins_with_its_data(world: World) -> None:
    primary = start_database(world)
    remove(world, primary)
    world.boot(primary)
    world.wait(SETTLE_TIME)
    assert world.read_rows() == {1}


def test_wait_ends_when_the_volume_is_deleted(world: World) -> None:
    remove(world, start_database(world))
    world.down(volumes=True)
    world.wait(SETTLE_TIME)
    world.up(SCHEDULED)
    world.wait(SETTLE_TIME)
    assert world.read_rows() == set()


def test_wait_continues_when_the_schedule_is_dropped(world: World) -> None:
    remove(world, start_database(world))
    world.up(PLAIN)
    world.wait(SETTLE_TIME)
    assert world.read_rows() is None


def test_volume_with_a_replica_does_not_wait(world: World) -> None:
    (warning,) = remove(world, start_database(world, SCHEDULED._replace(copies=1)))
    assert "wait" not in warning
    assert world.read_rows() == {1}


def test_removal_of_the_last_replica_announces_the_wait(world: World) -> None:
    primary = start_database(world, SCHEDULED._replace(copies=1))
    replica = next(name for name, each in world.machines.items() if each.node_id in world.placement.replicas)
    ids = [world.machines[name].node_id for name in (primary, replica)]
    (together,) = describe_data_lost_with_node(world.view, world.view.get(Node, ids[0]), removed_with=ids)
    assert "its tasks wait" in together

    world.crash(primary)
    world.crash(replica)
    world.wait(SETTLE_TIME)
    remove(world, primary)
    (warning,) = remove(world, replica)
    assert "its tasks wait" in warning
    assert world.read_rows() is None


def restore_without_starting(world: World, settings: StackSettings) -> str:
    """Restore the deleted volume on a drained node, deploy the database, and return the name of that node's machine."""
    machine = start_database(world, settings)
    world.back_up()
    world.down(volumes=True)
    world.wait(SETTLE_TIME)
    assert world.restore(machine)
    world.set_availability(machine, "drain")
    world.wait(SETTLE_TIME)
    world.up(settings)
    world.wait(SETTLE_TIME)
    assert world.placement is None
    return machine


def test_restored_volume_that_no_task_has_used_waits_too(world: World) -> None:
    (warning,) = remove(world, restore_without_starting(world, SCHEDULED))
    assert "its tasks wait" in warning
    assert world.read_rows() is None

    assert world.restore(suggested_machine(world, r"(\w+) --empty`"))
    world.up(SCHEDULED)
    world.wait(SETTLE_TIME)
    assert world.read_rows() == {1}


def test_restored_volume_without_a_schedule_is_reported_lost(world: World) -> None:
    remove(world, restore_without_starting(world, PLAIN))
    assert world.read_rows() is None
    assert len(world.list_losses()) == 1


def test_restored_volume_is_used_when_its_node_rejoins(world: World) -> None:
    machine = restore_without_starting(world, SCHEDULED)
    remove(world, machine)
    world.boot(machine)
    world.wait(SETTLE_TIME)
    assert world.read_rows() == {1}
