"""Tests that a slot's hostname reaches its later tasks, through the worker's rules, the store and the assignments."""

from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from common.model import Task
from manager.dispatcher.node_assignments import NodeAssignments
from manager.store.base import PutObject
from tests.simulation.cluster import Simulation
from tests.simulation.test_slot_pins import bind, deploy, scale_to_zero_and_back, service, update, with_container
from worker.agent.base import ContainerPhase, ObservedContainer
from worker.agent.containers.slot_hostname import derive_slot_hostname, hostname_to_report
from worker.agent.tasks.rules import TrackedTask, next_status

RANDOM_HOSTNAME = "0123456789ab"


@pytest.fixture
def cluster() -> Simulation:
    simulation = Simulation()
    simulation.add_node("node0")
    deploy(simulation, service(bind("/srv/db"), count=2))
    return simulation


def assigned_tasks(cluster: Simulation) -> list[Task]:
    subscriptions = Mock(route_ports=Mock(return_value=()))
    subscriptions.standby.find_groups.return_value = ()
    sent = NodeAssignments("node0", subscriptions, Mock(), Mock()).take_snapshot(cluster.view).tasks
    return sorted((sent[task.id] for task in cluster.running("db")), key=lambda task: task.slot)


def test_derived_hostname_differs_by_slot_and_survives_an_update(cluster: Simulation) -> None:
    before = [*map(derive_slot_hostname, assigned_tasks(cluster))]
    update(cluster)
    cluster.advance(60)
    assert len(set(before)) == 2
    assert [*map(derive_slot_hostname, assigned_tasks(cluster))] == before
    assert hostname_to_report(assigned_tasks(cluster)[0], before[0]) == ""


def test_task_that_predates_an_upgrade_passes_on_its_hostname(cluster: Simulation) -> None:
    task = assigned_tasks(cluster)[0]
    observed = ObservedContainer(container_id="c", phase=ContainerPhase.RUNNING, hostname=RANDOM_HOSTNAME)
    status = next_status(TrackedTask(task, task.status, observed), cluster.now)
    stored = cluster.view.get(Task, task.id)
    assert status
    assert stored
    cluster.commit(PutObject(replace(stored, status=status)))
    cluster.settle()

    scale_to_zero_and_back(cluster)
    cluster.advance(60)
    assert [task.inherited_hostname for task in assigned_tasks(cluster)] == [RANDOM_HOSTNAME, ""]


def test_configured_hostname_is_not_passed_on(cluster: Simulation) -> None:
    cluster.update("db", with_container(cluster.service("db").spec, hostname="queue"))
    cluster.advance(60)
    assert hostname_to_report(assigned_tasks(cluster)[0], "queue") == ""
