"""Tests that a task which can run nowhere else survives an outage of its node, in virtual time."""

import pytest
from msgspec.structs import replace

from common.model import ServiceSpec, Task, TaskState
from common.model.service import TaskRestartPolicy
from manager.api.serializers import task_json
from manager.state.health import DEGRADED, HEALTHY, assess_health
from manager.state.problems import find_task_problem
from tests.simulation.cluster import Simulation
from tests.simulation.test_slot_pins import LOOPBACK, bind, deploy, nodes_of, service, update
from tests.simulation.volumes import SimulatedVolume, volume_service_spec

SPECS = {
    "volume": volume_service_spec(),
    "host path": service(bind("/srv/db")),
    "port": service(port=LOOPBACK),
    "constraint": service(constraints=["node.id!=node1"]),
}


@pytest.fixture
def cluster() -> Simulation:
    simulation = Simulation()
    simulation.add_node("node0")
    simulation.add_node("node1")
    return simulation


def lose_node(cluster: Simulation, spec: ServiceSpec) -> Task:
    """Start the service, mark the node of its first slot as down, and return that slot's task."""
    deploy(cluster, spec)
    task = min(cluster.running("db"), key=lambda task: task.slot)
    cluster.set_node(task.node_id, state="down")
    cluster.advance(120)
    return task


@pytest.mark.parametrize("kind", SPECS)
def test_task_is_reported_as_waiting_and_survives(cluster: Simulation, kind: str) -> None:
    task = lose_node(cluster, SPECS[kind])
    health = assess_health(cluster.view, cluster.service("db"))
    assert (health.state, health.running, health.ready) == (DEGRADED, 0, 0)
    status = task_json(cluster.view, cluster.tasks("db")[0])["Status"]
    assert status["State"] == "pending"
    assert f"node {task.node_id}, which is down" in status["Err"]
    assert status["Err"] in health.reason

    cluster.set_node(task.node_id, state="ready")
    cluster.change_leader()
    cluster.advance(1)
    assert [each.id for each in cluster.tasks("db")] == [task.id]
    assert assess_health(cluster.view, cluster.service("db")).state == HEALTHY


@pytest.mark.parametrize(("outage", "survives"), [(10, True), (120, False)])
def test_task_of_a_replicated_volume_waits_until_the_failover(cluster: Simulation, outage: int, survives: bool) -> None:
    deploy(cluster, volume_service_spec(copies="1"))
    volume = SimulatedVolume(cluster)
    volume.run_round()
    (before,) = cluster.running("db")

    cluster.set_node(before.node_id, state="down")
    cluster.advance(outage)
    cluster.set_node(before.node_id, state="ready")
    cluster.advance(10)
    (after,) = cluster.running("db")
    assert (after.id == before.id) is survives
    assert volume.writers() == {volume.placement.primary}


@pytest.mark.parametrize("state", [TaskState.FAILED, TaskState.COMPLETE])
@pytest.mark.parametrize(("delay", "running"), [(1, 1), (60, 0)])
def test_only_an_exit_in_the_outage_overrides_the_restart_policy(
    cluster: Simulation, state: TaskState, delay: int, running: int
) -> None:
    spec = SPECS["host path"]
    template = replace(spec.task_template, restart_policy=TaskRestartPolicy(condition="none"))
    task = lose_node(cluster, replace(spec, task_template=template))
    cluster.set_node(task.node_id, state="ready")
    cluster.advance(delay)

    cluster.report(cluster.tasks("db")[0], state)
    cluster.advance(60)
    assert len(cluster.running("db")) == running


@pytest.mark.parametrize("is_replaced", [False, True])
@pytest.mark.parametrize(("copies", "advice"), [("1", "wait for the failover"), ("0", "bring the node back")])
def test_advice_names_the_outage(cluster: Simulation, copies: str, advice: str, is_replaced: bool) -> None:
    deploy(cluster, volume_service_spec(copies=copies))
    SimulatedVolume(cluster).run_round()
    cluster.set_node(cluster.running("db")[0].node_id, state="down")
    if is_replaced:
        update(cluster)
    cluster.advance(5)

    db = cluster.service("db")
    assert find_task_problem(db, assess_health(cluster.view, db)).remedy.startswith(advice)


def test_wait_ends_when_an_eligible_node_joins(cluster: Simulation) -> None:
    lose_node(cluster, SPECS["constraint"])
    cluster.add_node("node2")
    cluster.advance(30)
    assert nodes_of(cluster) == {"node2"}


def test_update_replaces_a_waiting_task(cluster: Simulation) -> None:
    task = lose_node(cluster, SPECS["host path"])
    update(cluster)
    cluster.set_node(task.node_id, state="ready")
    cluster.advance(60)
    assert [each.spec_version.index for each in cluster.running("db")] == [2]


def test_scaling_down_removes_the_waiting_replica(cluster: Simulation) -> None:
    lose_node(cluster, service(port=LOOPBACK, count=2))
    cluster.update("db", service(port=LOOPBACK))
    cluster.advance(10)
    assert [task.slot for task in cluster.running("db")] == [2]
