"""Tests which reason is recorded when a task is stopped, and what `status` and the API make of it."""

from collections.abc import Callable

import msgspec
import pytest
from msgspec.structs import replace

from common.model import ContainerSpec, Node, ServiceMode, ServiceSpec, Task, TaskSpec, TaskState, TaskStatus
from common.model.service import Global, Placement, Replicated
from common.model.stop_reason import StopReason
from common.reasons import Reason
from manager.api.serializers import task_json
from manager.api.status.summaries import summarize_task
from manager.state.status.interruptions import find_last_interruption
from manager.store.base import DeleteObject, PutObject
from tests.simulation.cluster import Simulation

DAY = 86400


def spec(replicas: int = 1, image: str = "web:1") -> ServiceSpec:
    placement = Placement(constraints=["node.labels.zone==a"])
    template = TaskSpec(container_spec=ContainerSpec(image=image), placement=placement)
    return ServiceSpec(name="web", task_template=template, mode=ServiceMode(replicated=Replicated(replicas=replicas)))


def start_cluster(service: ServiceSpec) -> tuple[Simulation, Task]:
    cluster = Simulation()
    cluster.add_node("node0", labels={"zone": "a"})
    cluster.create("web", service)
    cluster.advance(10)
    (task,) = cluster.running("web")
    return cluster, task


def stop_reason(cluster: Simulation, task: Task) -> str | None:
    cluster.settle()
    return task_json(cluster.view, cluster.view.get(Task, task.id)).get("StopReason")


def remove_label(cluster: Simulation) -> None:
    node = cluster.view.get(Node, "node0")
    cluster.commit(PutObject(replace(node, spec=replace(node.spec, labels={}))))


def update_image(cluster: Simulation) -> None:
    cluster.update("web", spec(image="web:2"))
    cluster.advance(30)


def lose_node(cluster: Simulation) -> None:
    cluster.add_node("node1", labels={"zone": "a"})
    cluster.set_node("node0", state="down")
    cluster.advance(1)


ACTIONS: dict[StopReason, Callable[[Simulation], None]] = {
    StopReason.UPDATE: update_image,
    StopReason.SCALE_DOWN: lambda cluster: cluster.update("web", spec(replicas=0)),
    StopReason.SERVICE_STOPPED: lambda cluster: cluster.commit(
        PutObject(replace(cluster.service("web"), stopped=True))
    ),
    StopReason.SERVICE_REMOVED: lambda cluster: cluster.remove("web"),
    StopReason.NODE_DRAINED: lambda cluster: cluster.set_node("node0", availability="drain"),
    StopReason.NODE_REMOVED: lambda cluster: cluster.commit(DeleteObject(cluster.view.get(Node, "node0"))),
    StopReason.NODE_DOWN: lose_node,
    StopReason.CONSTRAINT_VIOLATED: remove_label,
}


@pytest.mark.parametrize("reason", ACTIONS)
def test_manager_records_its_reason(reason: StopReason) -> None:
    cluster, task = start_cluster(spec())
    assert stop_reason(cluster, task) is None

    ACTIONS[reason](cluster)
    assert stop_reason(cluster, task) == reason
    is_reported = find_last_interruption(cluster.view, cluster.service("web")) if cluster.tasks("web")[1:] else None
    assert bool(is_reported) == (reason in (StopReason.NODE_DOWN, StopReason.CONSTRAINT_VIOLATED))


def test_first_reason_is_kept() -> None:
    cluster, task = start_cluster(spec())
    cluster.set_node("node0", availability="drain")
    cluster.settle()
    cluster.remove("web")
    assert stop_reason(cluster, task) == StopReason.NODE_DRAINED


@pytest.mark.parametrize(
    ("status", "expected"),
    [
        (TaskStatus(state=TaskState.SHUTDOWN, stop_reason="fenced"), "fenced"),
        (TaskStatus(state=TaskState.FAILED, stop_reason="of_a_later_release"), "of_a_later_release"),
        (TaskStatus(state=TaskState.FAILED), "exited"),
        # Workers of earlier releases send these.
        (TaskStatus(state=TaskState.FAILED, err="unhealthy").with_reason(Reason.UNHEALTHY), "unhealthy"),
        (TaskStatus(state=TaskState.SHUTDOWN), "unknown"),
    ],
)
def test_reason_of_a_worker_reaches_the_same_field(status: TaskStatus, expected: str) -> None:
    cluster, task = start_cluster(spec())
    received = msgspec.msgpack.decode(msgspec.msgpack.encode(status), type=TaskStatus)
    cluster.commit(PutObject(replace(task, status=received)))
    assert stop_reason(cluster, task) == expected

    summary = summarize_task(cluster.view.get(Task, task.id))
    assert (summary.stopped_because is msgspec.UNSET) == (expected == "exited")


def test_task_that_waited_a_day_for_its_node_is_orphaned() -> None:
    cluster, task = start_cluster(replace(spec(), mode=ServiceMode(global_=Global())))
    cluster.set_node("node0", state="down")
    cluster.advance(DAY + 1)
    assert stop_reason(cluster, task) == StopReason.ORPHANED


def test_interruption_is_reported_for_a_day() -> None:
    cluster, _ = start_cluster(spec())
    remove_label(cluster)
    cluster.advance(60)
    interruption = find_last_interruption(cluster.view, cluster.service("web"))
    assert interruption is not None
    assert (interruption.reason, interruption.node) == (StopReason.CONSTRAINT_VIOLATED, "node0")

    cluster.advance(DAY)
    assert find_last_interruption(cluster.view, cluster.service("web")) is None
