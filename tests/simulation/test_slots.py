"""Tests replicated services, restarts, jobs and global services in virtual time."""

import msgspec
import pytest

from common.compose.names import COMPOSE_MODE_LABEL
from common.model import SECOND, Cluster, Node, NodeSpec, ServiceMode, ServiceSpec, Task, TaskState, TaskStatus
from common.model.node import ClusterSpec, Orchestration
from common.model.service import Global, GlobalJob, Placement, Replicated, ReplicatedJob, TaskRestartPolicy
from common.model.task import UNHEALTHY_ERROR
from manager.state.services.health import ServiceHealth
from manager.state.tasks.slots import new_task
from manager.store.base import PutObject
from tests.simulation.cluster import Simulation, template

replace = msgspec.structs.replace


@pytest.fixture
def cluster() -> Simulation:
    sim = Simulation()
    for name in ("node0", "node1", "node2"):
        sim.add_node(name)
    return sim


def spec(mode: ServiceMode | None = None, **policy: object) -> ServiceSpec:
    restart = replace(TaskRestartPolicy(delay=SECOND), **policy)
    return ServiceSpec(name="web", task_template=template(restart_policy=restart), mode=mode or replicated_mode(3))


def replicated_mode(count: int) -> ServiceMode:
    return ServiceMode(replicated=Replicated(replicas=count))


def scale(cluster: Simulation, count: int) -> None:
    cluster.update("web", replace(cluster.service("web").spec, mode=replicated_mode(count)))
    cluster.work()


def end_first_task(cluster: Simulation, state: TaskState = TaskState.FAILED) -> Task:
    task = cluster.running("web")[0]
    cluster.report(task, state)
    cluster.settle()
    return task


def test_scaling_up_and_down(cluster: Simulation) -> None:
    cluster.create("web", spec())
    cluster.work()
    scale(cluster, 7)
    assert sorted(task.slot for task in cluster.running("web")) == [1, 2, 3, 4, 5, 6, 7]
    scale(cluster, 2)
    assert len(cluster.running("web")) == 2
    assert len(cluster.tasks("web")) == 2, "the tasks of removed slots must be deleted"
    scale(cluster, 0)
    assert cluster.tasks("web") == []
    assert cluster.health().state == "well"


def test_scaling_down_removes_tasks_from_busiest_node(cluster: Simulation) -> None:
    cluster.set_node("node1", availability="pause")
    cluster.set_node("node2", availability="pause")
    cluster.create("web", spec(replicated_mode(3)))
    cluster.work()
    cluster.set_node("node1", availability="active")
    scale(cluster, 4)
    assert [task.node_id for task in cluster.running("web")] == ["node0", "node0", "node0", "node1"]
    scale(cluster, 2)
    assert sorted(task.node_id for task in cluster.running("web")) == ["node0", "node1"]


def test_a_failed_task_is_replaced_after_its_delay(cluster: Simulation) -> None:
    cluster.create("web", spec(delay=10 * SECOND))
    cluster.work()
    failed = end_first_task(cluster)
    cluster.advance(9)
    waiting = next(task for task in cluster.tasks("web") if task.slot == failed.slot and task.id != failed.id)
    assert (waiting.desired_state, waiting.status.state) == (TaskState.READY, TaskState.READY)
    cluster.advance(2)
    assert waiting.id in {task.id for task in cluster.running("web")}


@pytest.mark.parametrize(
    ("condition", "state", "running", "done"),
    [
        ("any", TaskState.COMPLETE, 3, 0),
        ("any", TaskState.FAILED, 3, 0),
        ("on-failure", TaskState.COMPLETE, 2, 1),
        ("on-failure", TaskState.FAILED, 3, 0),
        ("none", TaskState.COMPLETE, 2, 1),
        ("none", TaskState.FAILED, 2, 0),
    ],
)
def test_restart_conditions(cluster: Simulation, condition: str, state: TaskState, running: int, done: int) -> None:
    cluster.create("web", spec(condition=condition))
    cluster.work()
    end_first_task(cluster, state)
    cluster.advance(20)
    assert len(cluster.running("web")) == running
    expected_state, reason = ("well", "") if running + done == 3 else ("failed", "unknown error")
    assert cluster.health() == ServiceHealth(
        expected_state, reason, desired=3, running=running, ready=running + done, done=done
    )


@pytest.mark.parametrize(("labels", "running"), [({}, 2), ({COMPOSE_MODE_LABEL: "true"}, 3)])
def test_unhealthy_project_task_is_replaced_despite_condition_none(
    cluster: Simulation, labels: dict[str, str], running: int
) -> None:
    cluster.create("web", replace(spec(condition="none"), labels=labels))
    cluster.work()
    (task, *_) = cluster.running("web")
    status = TaskStatus(
        state=TaskState.FAILED, timestamp=cluster.now, err=f"task: non-zero exit (137): {UNHEALTHY_ERROR}"
    )
    cluster.commit(PutObject(replace(task, status=status)))
    cluster.advance(20)
    assert len(cluster.running("web")) == running


def test_exhausted_max_attempts_stops_restarts_permanently(cluster: Simulation) -> None:
    cluster.fails = lambda task: True
    cluster.create("web", spec(replicated_mode(1), max_attempts=7))
    cluster.advance(100)
    assert cluster.running("web") == []
    newest = max(cluster.tasks("web"), key=lambda task: task.created_at)
    assert len(newest.restarts) == 7
    assert cluster.health().state == "failed"
    cluster.fails = lambda task: False
    cluster.advance(100)
    assert cluster.running("web") == []


def test_attempts_outside_of_the_window_do_not_count(cluster: Simulation) -> None:
    cluster.create("web", spec(replicated_mode(1), max_attempts=2, window=30 * SECOND))
    cluster.work()
    for _ in range(6):
        end_first_task(cluster)
        cluster.advance(20)
        assert len(cluster.running("web")) == 1


def test_update_restarts_finished_slot(cluster: Simulation) -> None:
    cluster.create("web", spec(condition="none"))
    cluster.work()
    end_first_task(cluster)
    cluster.advance(20)
    changed = replace(cluster.service("web").spec.task_template, force_update=1)
    cluster.update("web", replace(cluster.service("web").spec, task_template=changed))
    cluster.advance(60)
    assert len(cluster.running("web")) == 3


@pytest.mark.parametrize(("state", "availability"), [("down", None), (None, "drain")])
def test_tasks_are_rescheduled_from_down_or_drained_node(
    cluster: Simulation, state: str | None, availability: str | None
) -> None:
    """This applies under any restart policy, because the tasks did not exit."""
    cluster.create("web", spec(condition="none"))
    cluster.work()
    cluster.set_node("node0", state=state, availability=availability)
    cluster.advance(20)
    assert len(cluster.running("web")) == 3
    assert "node0" not in {task.node_id for task in cluster.running("web")}
    cluster.set_node("node0", state="ready", availability="active")
    cluster.advance(20)
    stray = [t for t in cluster.view.find(Task, "node", "node0") if t.status.state == TaskState.RUNNING]
    assert stray == [], "a returning node must stop its replaced tasks"


def test_a_paused_node_keeps_its_tasks(cluster: Simulation) -> None:
    cluster.create("web", spec())
    cluster.work()
    before = {task.id for task in cluster.running("web")}
    cluster.set_node("node0", availability="pause")
    cluster.advance(20)
    assert {task.id for task in cluster.running("web")} == before


def test_global_service_tracks_added_and_drained_nodes(cluster: Simulation) -> None:
    cluster.create("web", spec(ServiceMode(global_=Global())))
    cluster.work()
    assert [task.node_id for task in cluster.running("web")] == ["node0", "node1", "node2"]
    cluster.add_node("node3")
    cluster.set_node("node0", availability="drain")
    cluster.advance(20)
    assert sorted(task.node_id for task in cluster.running("web")) == ["node1", "node2", "node3"]
    cluster.set_node("node0", availability="active")
    cluster.advance(20)
    assert sorted(task.node_id for task in cluster.running("web")) == ["node0", "node1", "node2", "node3"]


def test_global_service_keeps_its_task_when_down_node_returns(cluster: Simulation) -> None:
    cluster.create("web", spec(ServiceMode(global_=Global())))
    cluster.work()
    before = cluster.running("web")
    cluster.set_node("node1", state="down")
    cluster.advance(20)
    assert cluster.health() == ServiceHealth("well", "", desired=2, running=2, ready=2, done=0)
    cluster.set_node("node1", state="ready")
    cluster.advance(20)
    assert [task.id for task in cluster.running("web")] == [task.id for task in before]


def test_an_update_does_not_wait_for_a_node_that_is_down(cluster: Simulation) -> None:
    cluster.create("web", spec(ServiceMode(global_=Global())))
    cluster.work()
    before = {task.id for task in cluster.running("web")}
    cluster.set_node("node1", state="down")
    cluster.update("web", replace(cluster.service("web").spec, task_template=template("web:2")))
    cluster.advance(60)
    status = cluster.service("web").update_status
    assert status is not None
    assert status.state == "completed"
    cluster.set_node("node1", state="ready")
    cluster.advance(20)
    after = cluster.running("web")
    assert sorted(task.node_id for task in after) == ["node0", "node1", "node2"]
    assert not before & {task.id for task in after}


def test_global_service_respects_constraints(cluster: Simulation) -> None:
    constrained = replace(template(), placement=Placement(constraints=["node.labels.zone == a"]))
    cluster.create("web", ServiceSpec(name="web", task_template=constrained, mode=ServiceMode(global_=Global())))
    cluster.work()
    assert cluster.running("web") == []
    assert cluster.health().state == "changing"
    relabel(cluster, "node2", {"zone": "a"})
    assert [task.node_id for task in cluster.running("web")] == ["node2"]
    relabel(cluster, "node2", {})
    assert cluster.tasks("web") == []


def test_changed_labels_move_tasks(cluster: Simulation) -> None:
    for name in ("node0", "node1"):
        relabel(cluster, name, {"zone": "a"})
    constrained = replace(template(), placement=Placement(constraints=["node.labels.zone == a"]))
    cluster.create("web", ServiceSpec(name="web", task_template=constrained, mode=replicated_mode(4)))
    cluster.work()
    relabel(cluster, "node0", {"zone": "b"})
    cluster.advance(20)
    assert [task.node_id for task in cluster.running("web")] == ["node1"] * 4


def relabel(cluster: Simulation, name: str, labels: dict[str, str]) -> None:
    node = cluster.view.get(Node, name)
    assert node is not None
    cluster.commit(PutObject(replace(node, spec=NodeSpec(labels=labels))))
    cluster.settle()
    cluster.work()


def test_a_job_completes_with_limited_concurrency(cluster: Simulation) -> None:
    job = ServiceMode(replicated_job=ReplicatedJob(max_concurrent=2, total_completions=5))
    cluster.create("web", spec(job))
    assert cluster.health().state == "changing"
    peak = 0
    for _ in range(60):
        for task in list(cluster.view.all(Task)):
            cluster.step(task)
        cluster.settle()
        active = [task for task in cluster.tasks("web") if not task.status.state.terminal]
        peak = max(peak, len(active))
    assert [task.status.state for task in cluster.tasks("web")] == [TaskState.COMPLETE] * 5
    assert peak == 2
    assert cluster.health() == ServiceHealth("well", "", desired=5, running=0, ready=5, done=5)


def test_failed_job_task_is_retried(cluster: Simulation) -> None:
    failed: set[str] = set()

    def should_fail(task: Task) -> bool:
        if len(failed) < 2:
            failed.add(task.id)
        return task.id in failed

    cluster.fails = should_fail
    cluster.create("web", spec(ServiceMode(replicated_job=ReplicatedJob(max_concurrent=1, total_completions=2))))
    cluster.advance(60)
    states = [task.status.state for task in cluster.tasks("web")]
    assert states.count(TaskState.COMPLETE) == 2
    assert states.count(TaskState.FAILED) == 2


def test_service_is_healthy_after_completed_task_is_replaced(cluster: Simulation) -> None:
    cluster.create("web", spec(replicated_mode(1)))
    cluster.work()
    cluster.report(cluster.running("web")[0], TaskState.COMPLETE)
    cluster.advance(1.5)
    assert (len(cluster.tasks("web")), cluster.health().state) == (2, "well")


def test_global_job_that_failed_on_one_node_is_reported_failed(cluster: Simulation) -> None:
    cluster.fails = lambda task: task.node_id == "node0"
    cluster.create("web", spec(ServiceMode(global_job=GlobalJob()), condition="none"))
    cluster.work()
    assert cluster.health() == ServiceHealth("failed", "unknown error", desired=3, running=0, ready=2, done=2)
    cluster.advance(1)
    cluster.commit(PutObject(new_task(cluster.service("web"), "again", node_id="node0")))
    assert cluster.health().desired == 3


def test_a_global_job_runs_once_on_each_node(cluster: Simulation) -> None:
    cluster.create("web", spec(ServiceMode(global_job=GlobalJob())))
    cluster.advance(60)
    assert [(t.node_id, t.status.state) for t in sorted(cluster.tasks("web"), key=lambda t: t.node_id)] == [
        (f"node{number}", TaskState.COMPLETE) for number in range(3)
    ]
    assert cluster.health() == ServiceHealth("well", "", desired=3, running=0, ready=3, done=3)


def test_history_is_kept_up_to_the_limit(cluster: Simulation) -> None:
    record = cluster.view.get(Cluster, "cluster")
    assert record is not None
    limit = ClusterSpec(orchestration=Orchestration(task_history_retention_limit=3))
    cluster.commit(PutObject(replace(record, spec=limit)))
    cluster.create("web", spec(replicated_mode(1)))
    cluster.work()
    for _ in range(8):
        end_first_task(cluster)
        cluster.advance(2)
    assert len(cluster.tasks("web")) == 3


def test_a_removed_service_leaves_nothing(cluster: Simulation) -> None:
    cluster.create("web", spec())
    cluster.work()
    cluster.set_node("node0", state="down")
    cluster.remove("web")
    cluster.work()
    assert list(cluster.view.all(Task)) == []
