"""Tests that a task which can run nowhere else survives an outage of its node, in virtual time."""

import pytest
from msgspec.structs import replace

from common.model import Autoscale, ServiceSpec, Task, TaskState
from common.model.service import Schedule, TaskRestartPolicy
from common.model.stop_reason import StopReason
from manager.api.serializers import task_json
from manager.stacks.services.one_off import OneOffOptions, derive_one_off_spec
from manager.state.services.health import DEGRADED, HEALTHY, assess_health
from manager.state.status.problems import find_task_problem
from manager.state.tasks.runs import COMPLETE, FAILED
from manager.state.tasks.slots import is_waiting_for_node
from manager.store.base import PutObject
from manager.validation.admission import admit_new_service
from tests.simulation.cluster import Simulation
from tests.simulation.test_autoscale import AutoscaleWorld
from tests.simulation.test_ordered_replicas import scale, slots
from tests.simulation.test_schedules import JOB, JobSimulation, utc_time
from tests.simulation.test_slot_pins import LOOPBACK, bind, deploy, nodes_of, service, update
from tests.simulation.volumes import SimulatedVolume, volume_service_spec
from tests.simulation.worker import Behavior

SPECS = {
    "volume": volume_service_spec(),
    "host path": service(bind("/srv/db")),
    "port": service(port=LOOPBACK),
    "constraint": service(constraints=["node.id!=node1"]),
    "autoscaled": replace(service(bind("/srv/db")), autoscale=Autoscale(min=1, max=3, cpu=50)),
    "ordered": replace(volume_service_spec(), one_by_one=True),
}
ORDERED_PAIR = replace(service(port=LOOPBACK, count=2), one_by_one=True)
MIGRATION = replace(volume_service_spec(), mode=JOB)
JOBS = {"job": MIGRATION, "one-off": derive_one_off_spec(MIGRATION, OneOffOptions(id="1", detach=True))}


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


def test_autoscaler_scales_without_measuring_the_waiting_task() -> None:
    world = AutoscaleWorld(lambda time: 0.6, Autoscale(min=2, max=3, cpu=30))
    cluster = world.cluster
    pinned = service(port=LOOPBACK)
    spec = cluster.service("web").spec
    cluster.update("web", replace(spec, labels=pinned.labels, endpoint_spec=pinned.endpoint_spec))
    world.advance(120)
    task, _ = cluster.running("web")

    cluster.set_node(task.node_id, state="down")
    world.unreporting_nodes.add(task.node_id)
    world.curve = lambda time: 1
    world.advance(120)
    assert task.node_id not in world.tracker.build_requests(cluster.view)
    assert world.replicas == 3
    assert not cluster.service("web").scaling.error

    cluster.set_node(task.node_id, state="ready")
    cluster.advance(1)
    assert task.id in world.tracker.build_requests(cluster.view)[task.node_id].tasks


def test_ordered_start_resumes_once_the_waiting_task_has_survived(cluster: Simulation) -> None:
    task = lose_node(cluster, ORDERED_PAIR)
    scale(cluster, 3)
    assert slots(cluster) == [1, 2]

    cluster.set_node(task.node_id, state="ready")
    cluster.advance(1)
    assert slots(cluster) == [1, 2]

    cluster.advance(31)
    assert slots(cluster) == [1, 2, 3]
    assert cluster.running("db")[0].id == task.id


@pytest.mark.parametrize("disruption", ["drain", "update"])
def test_ordered_sibling_runs_until_the_waiting_task_has_survived(cluster: Simulation, disruption: str) -> None:
    deploy(cluster, ORDERED_PAIR)
    sibling, task = cluster.running("db")
    cluster.set_node(task.node_id, state="down")
    cluster.advance(60)

    cluster.set_node(task.node_id, state="ready")
    cluster.settle()
    if disruption == "drain":
        cluster.set_node(sibling.node_id, availability="drain")
    else:
        update(cluster)
    cluster.advance(1)
    assert sibling.id in [each.id for each in cluster.running("db")]
    assert "failing" not in assess_health(cluster.view, cluster.service("db")).reason

    cluster.advance(60)
    assert sibling.id not in [each.id for each in cluster.running("db")]


def interrupt_job(spec: ServiceSpec) -> JobSimulation:
    """Start a long job on node0, and mark that node as down while another one is available."""
    begin = utc_time("2026-01-01 00:59")
    cluster = JobSimulation(spec.schedule, begin, labels=spec.labels, task_template=spec.task_template)
    cluster.busy = True
    cluster.advance(90)

    cluster.add_node("node1")
    cluster.set_node("node0", state="down")
    cluster.advance(120)
    return cluster


def hourly_job(restart_condition: str) -> ServiceSpec:
    template = replace(MIGRATION.task_template, restart_policy=TaskRestartPolicy(condition=restart_condition))
    return replace(MIGRATION, task_template=template, schedule=Schedule(cron="@hourly"))


@pytest.mark.parametrize("kind", JOBS)
@pytest.mark.parametrize("remaining_time", [0, 60])
def test_pinned_job_waits_and_runs_once(kind: str, remaining_time: int) -> None:
    cluster = interrupt_job(JOBS[kind])
    (task,) = cluster.tasks("job")
    health = assess_health(cluster.view, cluster.service("job"))
    assert (health.state, health.running, health.done) == (DEGRADED, 0, 0)

    cluster.set_node("node0", state="ready")
    if remaining_time:
        cluster.advance(remaining_time)
    cluster.report(cluster.tasks("job")[0], TaskState.COMPLETE)
    cluster.change_leader()
    cluster.advance(60)
    assert [each.id for each in cluster.tasks("job")] == [task.id]
    health = assess_health(cluster.view, cluster.service("job"))
    assert (health.state, health.running, health.done) == (HEALTHY, 0, 1)


@pytest.mark.parametrize("state", [TaskState.FAILED, TaskState.SHUTDOWN])
def test_job_that_did_not_survive_the_outage_is_retried(state: TaskState) -> None:
    cluster = interrupt_job(MIGRATION)
    (task,) = cluster.tasks("job")

    cluster.set_node("node0", state="ready")
    cluster.report(task, state)
    cluster.busy = False
    cluster.advance(60)
    assert [each.status.state for each in cluster.tasks("job")] == [state, TaskState.COMPLETE]
    assert assess_health(cluster.view, cluster.service("job")).done == 1


def test_job_that_can_run_elsewhere_does_not_wait() -> None:
    cluster = interrupt_job(service())
    assert [task.node_id for task in cluster.tasks("job")] == ["node0", "node1"]


def test_scheduled_run_with_retries_waits_across_an_update() -> None:
    spec = hourly_job("on-failure")
    cluster = interrupt_job(spec)
    cluster.update_job(task_template=replace(spec.task_template, force_update=1))
    cluster.advance(30)
    assert assess_health(cluster.view, cluster.service("job")).state == DEGRADED

    cluster.set_node("node0", state="ready")
    cluster.busy = False
    cluster.advance(60)
    assert len(cluster.tasks("job")) == 1
    assert cluster.states() == [COMPLETE]


RUNS = {
    "scheduled": replace(service(), mode=JOB, schedule=Schedule(cron="@hourly")),
    "pinned scheduled": hourly_job("none"),
    "one-off": derive_one_off_spec(service(), OneOffOptions(id="1", detach=True)),
    "pinned one-off": JOBS["one-off"],
}


@pytest.mark.parametrize("kind", RUNS)
@pytest.mark.parametrize("state", [TaskState.COMPLETE, TaskState.FAILED, TaskState.SHUTDOWN])
def test_run_without_retries_waits_five_minutes_and_never_starts_again(kind: str, state: TaskState) -> None:
    cluster = interrupt_job(RUNS[kind])
    cluster.change_leader()
    cluster.advance(179)
    (task,) = cluster.tasks("job")
    assert is_waiting_for_node(task)

    cluster.set_node("node0", state="ready")
    cluster.report(task, state)
    cluster.advance(60)
    assert [(each.id, each.status.state) for each in cluster.tasks("job")] == [(task.id, state)]


@pytest.mark.parametrize("kind", ["scheduled", "pinned scheduled", "one-off"])
def test_run_without_retries_is_given_up_after_five_minutes(kind: str) -> None:
    cluster = interrupt_job(RUNS[kind])
    cluster.set_node("node0", availability="pause")  # a change to the node does not restart the wait
    cluster.advance(200)
    (task,) = cluster.tasks("job")
    assert task.stop_reason == StopReason.NODE_DOWN
    assert kind == "one-off" or cluster.states() == [FAILED]

    cluster.set_node("node0", state="ready", availability="active")
    cluster.advance(60)
    assert [each.id for each in cluster.tasks("job")] == [task.id]


def test_one_off_run_finishes_on_its_drained_node() -> None:
    cluster = interrupt_job(RUNS["one-off"])
    cluster.set_node("node0", state="ready", availability="drain")
    cluster.advance(60)
    assert [(task.node_id, task.stop_reason) for task in cluster.tasks("job")] == [("node0", "")]


@pytest.mark.parametrize("is_scheduled", [True, False])
def test_waiting_run_delays_no_failover(cluster: Simulation, is_scheduled: bool) -> None:
    database = volume_service_spec(copies="1")
    deploy(cluster, database)
    volume = SimulatedVolume(cluster)
    volume.run_round()
    primary = volume.placement.primary
    cluster.behavior = lambda task: Behavior(is_busy=True)
    if is_scheduled:
        job = replace(database, name="job", mode=JOB, schedule=Schedule(cron="1 0 * * *"))
    else:
        job = derive_one_off_spec(database, OneOffOptions(id="1", detach=True))
    cluster.commit(PutObject(admit_new_service(cluster.view, "job", job)))
    cluster.advance(70)

    cluster.set_node(primary, state="down")
    cluster.advance(59)
    assert [is_waiting_for_node(task) for task in cluster.tasks("job")] == [True]

    cluster.advance(3)
    assert volume.placement.primary != primary
    assert [task.stop_reason for task in cluster.tasks("job")] == [StopReason.VOLUME_FAILOVER]
