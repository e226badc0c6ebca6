"""Tests the health summary that is reported for a service."""

from itertools import groupby

import msgspec
import pytest

from common.model import SECOND, ServiceMode, ServiceSpec, Task, TaskState, TaskStatus, UpdateConfig
from common.model.service import Global, GlobalJob, Placement, Replicated, ReplicatedJob, TaskRestartPolicy
from manager.stacks.services.rerun import start_service
from manager.state.services.health import ServiceHealth
from manager.store.base import PutObject
from tests.simulation.cluster import Simulation, template

replace = msgspec.structs.replace
TWO_REPLICAS, ZERO_REPLICAS = (ServiceMode(replicated=Replicated(replicas=number)) for number in (2, 0))
JOB = ServiceMode(replicated_job=ReplicatedJob(max_concurrent=1, total_completions=2))
GLOBAL, GLOBAL_JOB = ServiceMode(global_=Global()), ServiceMode(global_job=GlobalJob())
NOWHERE, EVERYWHERE = (Placement(constraints=[f"node.labels.zone {how} b"]) for how in ("==", "!="))


def spec(
    mode: ServiceMode = TWO_REPLICAS, condition: str = "any", image: str = "web:1", **options: object
) -> ServiceSpec:
    policy = TaskRestartPolicy(condition=condition, delay=5 * SECOND)
    update = UpdateConfig(monitor=SECOND) if mode in (TWO_REPLICAS, GLOBAL) else None
    return ServiceSpec(
        name="web", task_template=template(image, restart_policy=policy, **options), mode=mode, update_config=update
    )


def apply_event(cluster: Simulation, event: str) -> None:
    """Apply one named event to the service. After `updated`, the control loops have not run yet."""
    live = [task for task in cluster.tasks("web") if not task.status.state.terminal]
    match event:
        case "starts":
            for _ in range(5):
                cluster.step(live[0])
        case "completes" | "fails":
            finish_task(cluster, live[0], TaskState.COMPLETE if event == "completes" else TaskState.FAILED)
        case "runs":
            cluster.work()
        case "waits":
            cluster.advance(20)
        case "cut":
            cluster.set_node("node1", state="down")
        case "stopped":
            cluster.commit(PutObject(replace(cluster.service("web"), stopped=True)))
            cluster.settle()
        case "started":
            cluster.commit(*start_service(cluster.view, cluster.service("web"), cluster.new_id))
            cluster.settle()
        case "updated":
            cluster.respecify("web", spec(image="web:2"))
        case "moved":
            cluster.update("web", spec(placement=EVERYWHERE))


def finish_task(cluster: Simulation, task: Task, state: TaskState) -> None:
    err = "exit 1" if state is TaskState.FAILED else ""
    status = TaskStatus(state=state, timestamp=cluster.now, up_since=task.status.up_since, err=err)
    cluster.commit(PutObject(replace(task, status=status)))
    cluster.settle()


@pytest.fixture
def cluster() -> Simulation:
    sim = Simulation()
    for number in range(3):
        sim.add_node(f"node{number}")
    return sim


@pytest.mark.parametrize(
    ("service_spec", "events", "expected"),
    [
        (spec(), "", ServiceHealth("changing", "", desired=2, running=0, ready=0, done=0)),
        (spec(), "runs", ServiceHealth("well", "", desired=2, running=2, ready=2, done=0)),
        (spec(ZERO_REPLICAS), "", ServiceHealth("well", "", desired=0, running=0, ready=0, done=0)),
        (
            spec(placement=NOWHERE),
            "",
            ServiceHealth(
                "troubled", "no suitable node", desired=2, running=0, ready=0, done=0, cause="no_suitable_node"
            ),
        ),
        (spec(), "runs updated", ServiceHealth("changing", "", desired=2, running=2, ready=0, done=0, outdated=2)),
        (spec(), "runs moved", ServiceHealth("well", "", desired=2, running=2, ready=2, done=0)),
        (spec(), "runs fails", ServiceHealth("troubled", "exit 1", desired=2, running=1, ready=1, done=0)),
        (
            spec(),
            "runs completes",
            ServiceHealth(
                "changing", "last task exited, starting a replacement", desired=2, running=1, ready=1, done=0
            ),
        ),
        (spec(), "runs fails waits", ServiceHealth("well", "", desired=2, running=2, ready=2, done=0)),
        (
            spec(condition="none"),
            "runs fails",
            ServiceHealth("failed", "exit 1", desired=2, running=1, ready=1, done=0),
        ),
        (
            spec(condition="none"),
            "runs completes completes",
            ServiceHealth("well", "", desired=2, running=0, ready=2, done=2),
        ),
        (spec(JOB), "starts", ServiceHealth("changing", "", desired=2, running=1, ready=0, done=0)),
        (spec(JOB), "starts completes", ServiceHealth("changing", "", desired=2, running=0, ready=1, done=1)),
        (spec(JOB), "runs", ServiceHealth("well", "", desired=2, running=0, ready=2, done=2)),
        (
            spec(JOB, "none"),
            "starts fails runs",
            ServiceHealth("failed", "exit 1", desired=2, running=0, ready=1, done=1),
        ),
        (spec(GLOBAL_JOB), "runs", ServiceHealth("well", "", desired=3, running=0, ready=3, done=3)),
        (spec(GLOBAL), "runs", ServiceHealth("well", "", desired=3, running=3, ready=3, done=0)),
        (spec(GLOBAL), "runs cut waits", ServiceHealth("well", "", desired=2, running=2, ready=2, done=0)),
        (spec(), "runs stopped", ServiceHealth("changing", "stopping", desired=0, running=0, ready=0, done=0)),
        (spec(), "runs stopped runs", ServiceHealth("well", "", desired=0, running=0, ready=0, done=0)),
        (spec(), "runs stopped runs started runs", ServiceHealth("well", "", desired=2, running=2, ready=2, done=0)),
        (spec(), "runs stopped updated runs", ServiceHealth("well", "", desired=2, running=2, ready=2, done=0)),
        (
            spec(),
            "runs updated stopped runs started runs",
            ServiceHealth("well", "", desired=2, running=2, ready=2, done=0),
        ),
        (spec(GLOBAL), "runs stopped runs waits", ServiceHealth("well", "", desired=0, running=0, ready=0, done=0)),
        (spec(GLOBAL), "runs stopped started runs", ServiceHealth("well", "", desired=3, running=3, ready=3, done=0)),
        (spec(JOB), "starts completes stopped runs", ServiceHealth("well", "", desired=0, running=0, ready=1, done=1)),
        (
            spec(JOB),
            "starts completes stopped started runs",
            ServiceHealth("well", "", desired=2, running=0, ready=2, done=2),
        ),
        (
            spec(condition="none"),
            "runs fails started runs",
            ServiceHealth("well", "", desired=2, running=2, ready=2, done=0),
        ),
        (spec(GLOBAL, placement=NOWHERE), "", ServiceHealth("changing", "", desired=0, running=0, ready=0, done=0)),
    ],
)
def test_health_after_event_sequence(
    cluster: Simulation, service_spec: ServiceSpec, events: str, expected: ServiceHealth
) -> None:
    cluster.create("web", service_spec)
    for event in events.split():
        apply_event(cluster, event)
    health = cluster.health()
    assert replace(health, reason=health.reason.partition(" (")[0]) == expected


def test_crash_looping_service_is_not_reported_healthy(cluster: Simulation) -> None:
    cluster.create("web", spec())
    cluster.work()
    history = []
    for _ in range(4):
        apply_event(cluster, "fails")
        for _ in range(10):
            history.append(cluster.health())
            cluster.advance(1)
    assert any(health.running == 2 for health in history)
    assert [state for state, _ in groupby(health.state for health in history)] == ["troubled", "failing"]
    assert history[-1].reason == "its tasks keep failing: exit 1"
    cluster.advance(10)
    assert cluster.health().state == "well"
