"""Tests rolling updates step by step in virtual time."""

from collections.abc import Iterator
from datetime import timedelta

import msgspec
import pytest

from common.model import (
    SECOND,
    EndpointSpec,
    PortConfig,
    ServiceMode,
    ServiceSpec,
    Task,
    TaskState,
    TaskStatus,
    UpdateConfig,
)
from common.model.service import ContainerSpec, Placement, Replicated, TaskRestartPolicy
from common.model.shared import BindOptions, Mount
from common.model.task import UNHEALTHY_ERROR
from manager.store.base import PutObject
from tests.simulation.cluster import Simulation, template

replace = msgspec.structs.replace


@pytest.fixture
def cluster() -> Simulation:
    sim = Simulation()
    sim.add_node("node0")
    sim.add_node("node1")
    return sim


def spec(image: str = "web:1", replicas: int = 4, **update: object) -> ServiceSpec:
    config = replace(UpdateConfig(monitor=SECOND), **update)
    return ServiceSpec(
        name="web",
        task_template=template(image, restart_policy=TaskRestartPolicy(delay=SECOND)),
        mode=ServiceMode(replicated=Replicated(replicas=replicas)),
        update_config=config,
        rollback_config=UpdateConfig(monitor=SECOND, parallelism=0),
    )


def running_images(cluster: Simulation) -> list[str]:
    service = cluster.service("web")
    new = service.spec_version
    return ["new" if task.spec_version == new else "old" for task in cluster.running("web")]


def update_state(cluster: Simulation) -> str:
    status = cluster.service("web").update_status
    return status.state if status else ""


def start_update(cluster: Simulation, before: ServiceSpec, after: ServiceSpec) -> None:
    cluster.create("web", before)
    cluster.work()
    assert len(cluster.running("web")) == 4
    cluster.update("web", after)


def step_rounds(cluster: Simulation) -> Iterator[list[str]]:
    """Step all workers one round at a time, and yield the running images after each round."""
    for _ in range(100):
        progressed = [cluster.step(task) for task in list(cluster.view.all(Task))]
        cluster.settle()
        yield running_images(cluster)
        if not any(progressed):
            return


def test_stop_first_stops_at_most_parallelism_tasks(cluster: Simulation) -> None:
    start_update(cluster, spec(), spec("web:2", parallelism=2))
    counts = [len(images) for images in step_rounds(cluster)]
    assert min(counts) == 2
    assert running_images(cluster) == ["new"] * 4


def test_start_first_never_drops_below_desired_replicas(cluster: Simulation) -> None:
    start_update(cluster, spec(), spec("web:2", order="start-first"))
    counts = [len(images) for images in step_rounds(cluster)]
    assert min(counts) == 4
    assert running_images(cluster) == ["new"] * 4


def test_update_completes_after_monitor_period_of_last_task(cluster: Simulation) -> None:
    start_update(cluster, spec(), spec("web:2", parallelism=0))
    cluster.work()
    assert (update_state(cluster), cluster.health().state) == ("updating", "changing")
    cluster.advance(1.1)
    assert (update_state(cluster), cluster.health().state) == ("completed", "well")
    cluster.respecify("web", spec("web:3"))
    assert (cluster.health().state, cluster.health().running, cluster.health().ready) == ("changing", 4, 0)


def test_update_delay_separates_batches(cluster: Simulation) -> None:
    start_update(cluster, spec(), spec("web:2", parallelism=2, delay=10 * SECOND))
    cluster.work()
    assert running_images(cluster).count("new") == 2
    cluster.advance(9)
    assert running_images(cluster).count("new") == 2
    cluster.advance(2)
    assert running_images(cluster).count("new") == 4


def test_update_is_not_delayed_by_node_clock_skew(cluster: Simulation) -> None:
    """The failure timestamp comes from the node, whose clock is an hour ahead."""
    start_update(cluster, spec(), spec("web:2", delay=SECOND, failure_action="continue"))
    version = cluster.service("web").spec_version
    [first] = [task for task in cluster.tasks("web") if task.spec_version == version]
    cluster.now += timedelta(hours=1)
    cluster.report(first, TaskState.REJECTED)
    cluster.now -= timedelta(hours=1)
    cluster.advance(30)
    assert update_state(cluster) == "completed"


def test_update_waits_for_new_task_to_become_healthy(cluster: Simulation) -> None:
    start_update(cluster, spec(), spec("web:2"))
    task = drive_first_new(cluster)
    cluster.commit(
        PutObject(replace(task, status=TaskStatus(state=TaskState.RUNNING, timestamp=cluster.now, healthy=False)))
    )
    cluster.settle()
    cluster.advance(60)
    assert running_images(cluster).count("old") == 3
    current = cluster.view.get(Task, task.id)
    assert current is not None
    cluster.report(current, TaskState.RUNNING)
    cluster.settle()
    cluster.work()
    assert running_images(cluster) == ["new"] * 4


@pytest.mark.parametrize(
    ("config", "new", "final_state"),
    [
        (None, 4, "completed"),
        (UpdateConfig(monitor=SECOND, failure_action="continue", order="start-first"), 4, "completed"),
        (UpdateConfig(monitor=SECOND), 1, "paused"),
        (UpdateConfig(monitor=SECOND, order="start-first"), 1, "paused"),
        (UpdateConfig(monitor=SECOND, failure_action="rollback"), 4, "rollback_completed"),
    ],
)
def test_update_config_decides_outcome_if_new_task_stays_unhealthy(
    cluster: Simulation, config: UpdateConfig | None, new: int, final_state: str
) -> None:
    """The update accepts the task unless update_config is set. After a rollback, the old spec counts as "new"."""
    start_update(cluster, replace(spec(), update_config=config), replace(spec("web:2"), update_config=config))
    task = drive_first_new(cluster)
    unhealthy = TaskStatus(state=TaskState.RUNNING, timestamp=cluster.now, healthy=False, err=UNHEALTHY_ERROR)
    cluster.commit(PutObject(replace(task, status=unhealthy)))
    cluster.settle()
    cluster.advance(30)
    assert (running_images(cluster).count("new"), update_state(cluster)) == (new, final_state)
    assert cluster.health().state == ("well" if final_state == "rollback_completed" else "failed")


def drive_first_new(cluster: Simulation) -> Task:
    """Advance the first new task to STARTING and return it."""
    version = cluster.service("web").spec_version
    for _ in range(20):
        for task in cluster.tasks("web"):
            if task.spec_version == version and task.status.state == TaskState.STARTING:
                return task
            cluster.step(task)
        cluster.settle()
    raise AssertionError("no new task started")


def test_a_failing_update_pauses(cluster: Simulation) -> None:
    cluster.fails = lambda task: task.spec_version.index == 2
    start_update(cluster, spec(), spec("web:2", failure_action="pause"))
    cluster.work(rounds=60)
    assert update_state(cluster) == "paused"
    assert running_images(cluster).count("old") >= 2, "the update continued after the first failure"
    status = cluster.service("web").update_status
    assert status is not None
    assert "update paused due to failure or early termination of task" in status.message
    assert (cluster.health().state, cluster.health().reason) == ("failed", "a task exited early (update paused)")


def test_a_failing_update_rolls_back_to_the_old_version(cluster: Simulation) -> None:
    cluster.fails = lambda task: task.spec_version.index == 2
    start_update(cluster, spec(), spec("web:2", failure_action="rollback"))
    before = {task.id for task in cluster.tasks("web")}
    cluster.advance(30)
    service = cluster.service("web")
    assert service.spec.task_template == spec().task_template
    assert service.spec_version.index == 1
    assert service.previous_spec is None
    assert update_state(cluster) == "rollback_completed"
    assert len(cluster.running("web")) == 4
    assert sum(task.id in before for task in cluster.running("web")) >= 2


def test_failures_below_the_ratio_do_not_stop_an_update(cluster: Simulation) -> None:
    first: list[str] = []

    def fails(task: Task) -> bool:
        if task.spec_version.index == 2 and not first:
            first.append(task.id)
        return task.id in first

    cluster.fails = fails
    start_update(cluster, spec(), spec("web:2", max_failure_ratio=0.3))
    cluster.advance(30)
    assert update_state(cluster) == "completed"
    assert running_images(cluster) == ["new"] * 4


@pytest.mark.parametrize(
    "change",
    [
        lambda s: replace(s, labels={"a": "b"}),
        lambda s: replace(s, update_config=UpdateConfig(parallelism=3)),
        lambda s: replace(s, mode=ServiceMode(replicated=Replicated(replicas=5))),
        lambda s: replace(
            s, task_template=replace(s.task_template, restart_policy=TaskRestartPolicy(condition="none"))
        ),
        lambda s: replace(s, task_template=replace(s.task_template, placement=Placement(constraints=["node.id != x"]))),
    ],
)
def test_changes_that_do_not_affect_containers_keep_tasks_running(cluster: Simulation, change: object) -> None:
    cluster.create("web", spec())
    cluster.work()
    before = {task.id for task in cluster.running("web")}
    assert callable(change)
    cluster.update("web", change(spec()))
    cluster.advance(30)
    assert before <= {task.id for task in cluster.running("web")}
    assert cluster.health().state == "well"


def test_new_constraint_moves_tasks_off_nonmatching_nodes(cluster: Simulation) -> None:
    cluster.create("web", spec())
    cluster.work()
    constrained = replace(spec().task_template, placement=Placement(constraints=["node.id == node1"]))
    cluster.update("web", replace(spec(), task_template=constrained))
    cluster.advance(60)
    assert {task.node_id for task in cluster.running("web")} == {"node1"}


def spec_with_max_replicas(count: int, image: str = "web:1", **update: object) -> ServiceSpec:
    base = spec(image, **update)
    return replace(base, task_template=replace(base.task_template, placement=Placement(max_replicas=count)))


def test_unschedulable_tasks_do_not_block_update(cluster: Simulation) -> None:
    cluster.create("web", spec_with_max_replicas(1))
    cluster.work()
    assert len(cluster.running("web")) == 2
    cluster.update("web", spec_with_max_replicas(1, "web:2"))
    cluster.advance(10)
    assert running_images(cluster) == ["new"] * 2
    status = cluster.service("web").update_status
    assert status is not None
    assert (status.state, status.message) == (
        "completed",
        "update completed; unschedulable tasks: 2: no suitable node (max replicas per node limit reached: 2 nodes have 1 task)",
    )


@pytest.mark.parametrize("order", ["stop-first", "start-first"])
@pytest.mark.parametrize("condition", ["any", "none"])
def test_update_with_continue_action_completes_and_reports_failures(
    cluster: Simulation, order: str, condition: str
) -> None:
    cluster.rejects = lambda task: task.spec_version.index == 2
    before, after = spec(), spec("wbe:2", failure_action="continue", order=order)
    policy = TaskRestartPolicy(condition=condition, delay=SECOND)
    start_update(cluster, before, replace(after, task_template=template("wbe:2", restart_policy=policy)))
    cluster.advance(60)
    status = cluster.service("web").update_status
    assert status is not None
    assert status.state == "completed"
    assert status.message.startswith("update completed; failed tasks: 4: ")


def spec_with_host_port(image: str, **update: object) -> ServiceSpec:
    port = PortConfig(target_port=80, published_port=8080, publish_mode="host")
    return replace(spec(image, 2, **update), endpoint_spec=EndpointSpec(ports=[port]))


@pytest.mark.parametrize(
    ("action", "final_state", "images"),
    [
        ("pause", "paused", ["old"] * 2),
        ("rollback", "rollback_completed", ["new"] * 2),
        ("continue", "completed", ["new"] * 2),
    ],
)
def test_start_first_update_terminates_if_old_task_holds_host_port(
    cluster: Simulation, action: str, final_state: str, images: list[str]
) -> None:
    cluster.create("web", spec_with_host_port("web:1"))
    cluster.work()
    cluster.update("web", spec_with_host_port("web:2", order="start-first", failure_action=action))
    cluster.advance(60)
    assert (update_state(cluster), running_images(cluster)) == (final_state, images)
    status = cluster.service("web").update_status
    assert status is not None
    assert action == "continue" or "no suitable node (host-mode port 8080/tcp already in use on" in status.message


def test_paused_update_message_includes_task_error(cluster: Simulation) -> None:
    start_update(cluster, spec(), spec("web:2"))
    task = drive_first_new(cluster)
    error = "task: non-zero exit (1): no such table: users"
    cluster.commit(
        PutObject(replace(task, status=TaskStatus(state=TaskState.FAILED, timestamp=cluster.now, err=error)))
    )
    cluster.settle()
    status = cluster.service("web").update_status
    assert status is not None
    assert status.message == f"update paused due to failure or early termination of task {task.id}: {error}"


def test_second_update_supersedes_the_first(cluster: Simulation) -> None:
    start_update(cluster, spec(), spec("web:2", delay=100 * SECOND))
    cluster.work()
    cluster.update("web", spec("web:3", parallelism=0))
    cluster.advance(10)
    assert running_images(cluster) == ["new"] * 4
    assert update_state(cluster) == "completed"


def test_past_templates_are_dropped_with_their_last_task(cluster: Simulation) -> None:
    for number in range(2, 9):
        if number == 2:
            start_update(cluster, spec(), spec("web:2", parallelism=0))
        else:
            cluster.update("web", spec(f"web:{number}", parallelism=0))
        cluster.advance(10)
    versions_in_use = {task.spec_version.index for task in cluster.tasks("web")}
    assert set(cluster.service("web").past_templates) <= versions_in_use


@pytest.mark.parametrize("order", ["stop-first", "start-first"])
def test_new_task_that_completes_quickly_does_not_fail_update(cluster: Simulation, order: str) -> None:
    once = TaskRestartPolicy(condition="none")
    before, after = (
        replace(version, task_template=replace(version.task_template, restart_policy=once))
        for version in (spec(order=order), spec("web:2", order=order))
    )
    start_update(cluster, before, after)
    for _ in range(100):
        for task in cluster.tasks("web"):
            starting = (
                task.status.state is TaskState.STARTING and task.spec_version == cluster.service("web").spec_version
            )
            _ = cluster.report(task, TaskState.COMPLETE) if starting else cluster.step(task)
        cluster.settle()
    cluster.advance(5)
    states = [task.status.state for task in cluster.tasks("web")]
    assert (update_state(cluster), states.count(TaskState.COMPLETE), len(states)) == ("completed", 4, 8)


def test_change_invisible_to_running_tasks_starts_no_update(cluster: Simulation) -> None:
    def spec_with_bind_mount(*, create: bool, condition: str) -> ServiceSpec:
        options = BindOptions(create_mountpoint=True) if create else None
        mounts = [Mount(type="bind", source="/data", target="/data", bind_options=options)]
        policy = TaskRestartPolicy(condition=condition)
        container = ContainerSpec(image="web:1", mounts=mounts)
        return replace(spec(), task_template=template(restart_policy=policy, container_spec=container))

    start_update(
        cluster,
        spec_with_bind_mount(create=False, condition="any"),
        spec_with_bind_mount(create=True, condition="none"),
    )
    cluster.advance(60)
    assert (running_images(cluster), len(cluster.tasks("web")), update_state(cluster)) == (["new"] * 4, 4, "")
