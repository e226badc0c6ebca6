"""Tests that tasks become orphaned if their node is removed or stays down for a day, but not if it returns in time."""

import pytest

from common.model import Node, ServiceMode, ServiceSpec, Task, TaskState
from common.model.service import Replicated
from manager.store.base import DeleteObject
from tests.simulation.cluster import Simulation, template

HOUR = 3600.0


@pytest.fixture
def cluster() -> Simulation:
    """Provide a cluster with two nodes that each run one task of a service."""
    sim = Simulation()
    for id in ("a", "b"):
        sim.add_node(id)
    mode = ServiceMode(replicated=Replicated(replicas=2))
    sim.create("web", ServiceSpec(name="web", task_template=template(), mode=mode))
    sim.advance(10)
    assert sorted(task.node_id for task in sim.running("web")) == ["a", "b"]
    return sim


def task_states_on(cluster: Simulation, node: str) -> list[TaskState]:
    return [task.status.state for task in cluster.view.find(Task, "node", node)]


def test_a_task_on_a_node_that_is_down_keeps_its_state_for_a_day(cluster: Simulation) -> None:
    cluster.set_node("b", state="down")
    cluster.advance(23.9 * HOUR)
    assert task_states_on(cluster, "b") == [TaskState.RUNNING]
    assert [task.node_id for task in cluster.running("web")] == ["a", "a"]
    cluster.advance(0.2 * HOUR)
    assert task_states_on(cluster, "b") == [TaskState.ORPHANED]


def test_returning_node_stops_only_replaced_tasks(cluster: Simulation) -> None:
    surviving = [task.id for task in cluster.running("web") if task.node_id == "a"]
    cluster.set_node("b", state="down")
    cluster.advance(HOUR)
    replaced = [task.id for task in cluster.running("web")]
    cluster.set_node("b", state="ready")
    cluster.advance(HOUR)
    assert task_states_on(cluster, "b") == [TaskState.SHUTDOWN]
    assert [task.id for task in cluster.running("web")] == replaced
    assert set(surviving) <= set(replaced)


def test_tasks_of_removed_node_are_orphaned_immediately(cluster: Simulation) -> None:
    cluster.set_node("b", state="down")
    node = cluster.view.get(Node, "b")
    assert node is not None
    cluster.commit(DeleteObject(node))
    cluster.advance(1)
    assert set(task_states_on(cluster, "b")) <= {TaskState.ORPHANED}
    assert len(cluster.running("web")) == 2
