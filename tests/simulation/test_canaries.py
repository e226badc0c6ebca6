"""Tests canary updates step by step in virtual time."""

from datetime import timedelta

import msgspec
import pytest

from common.compose.runtime_policy import COMPOSE_MODE_LABEL
from common.model import SECOND, ServiceMode, ServiceSpec, Task, TaskState, UpdateConfig
from common.model.service import Autoscale, Canary, Dependency, Global, Placement, Replicated, TaskRestartPolicy
from manager.loops.updates.rollback import roll_back_service
from manager.state.services.health import assess_health
from manager.state.services.stable_version import rollback_spec
from manager.state.tasks.canary import promote_canary
from manager.store.base import PutObject
from tests.simulation.cluster import Simulation, template

replace = msgspec.structs.replace
QUIET_PERIOD = 300 * SECOND


@pytest.fixture
def cluster() -> Simulation:
    sim = Simulation()
    for number in range(3):
        sim.add_node(f"node{number}")
    return sim


def spec(image: str, replicas: int = 3, quiet: int = 0, tasks: int = 1, **update: object) -> ServiceSpec:
    return ServiceSpec(
        name="web",
        task_template=template(image, restart_policy=TaskRestartPolicy(delay=SECOND)),
        mode=ServiceMode(replicated=Replicated(replicas=replicas)),
        update_config=replace(UpdateConfig(monitor=SECOND), **update),
        rollback_config=UpdateConfig(monitor=SECOND),
        canary=Canary(tasks=tasks, quiet_period=quiet) if tasks else None,
    )


def deploy_versions(cluster: Simulation, before: ServiceSpec, *later: ServiceSpec) -> None:
    """Create the service, then apply each later spec after the previous one has settled."""
    cluster.create("web", before)
    for after in later:
        cluster.advance(30)
        cluster.update("web", after)
    cluster.advance(30)


def running_images(cluster: Simulation) -> list[str]:
    """Return the sorted images of the running tasks."""
    service = cluster.service("web")
    templates = {**service.past_templates, service.spec_version.index: service.spec.task_template}
    containers = (templates[task.spec_version.index].container_spec for task in cluster.running("web"))
    return sorted(container.image for container in containers if container)


def update_state(cluster: Simulation) -> str:
    status = cluster.service("web").update_status
    return status.state if status else ""


def update_message(cluster: Simulation) -> str:
    status = cluster.service("web").update_status
    return status.message if status else ""


def approve(cluster: Simulation) -> None:
    cluster.commit(PutObject(promote_canary(cluster.service("web"), cluster.now)))
    cluster.advance(30)


def roll_back(cluster: Simulation) -> None:
    cluster.commit(*roll_back_service(cluster.view, cluster.service("web")).changes)
    cluster.advance(30)


def canary_task(cluster: Simulation) -> Task:
    [task] = [task for task in cluster.running("web") if task.spec_version == cluster.service("web").spec_version]
    return task


@pytest.mark.parametrize("order", ["stop-first", "start-first"])
def test_an_update_waits_for_approval_after_its_canary(cluster: Simulation, order: str) -> None:
    deploy_versions(cluster, spec("web:1"), spec("web:2", order=order))
    cluster.advance(86400)
    assert running_images(cluster) == ["web:1", "web:1", "web:2"]
    assert (update_state(cluster), update_message(cluster)) == (
        "paused",
        "1 of 3 tasks has the new version; the rest are waiting for approval: shoal service approve web",
    )
    assert (cluster.health().state, cluster.health().ready, cluster.health().reason) == (
        "well",
        3,
        update_message(cluster),
    )
    approve(cluster)
    assert (running_images(cluster), update_state(cluster)) == (["web:2"] * 3, "completed")
    assert cluster.service("web").canary_state is None


def test_update_continues_automatically_after_quiet_period(cluster: Simulation) -> None:
    deploy_versions(cluster, spec("web:1"), spec("web:2", quiet=QUIET_PERIOD))
    assert "the rest will be updated at " in update_message(cluster)
    assert (update_state(cluster), cluster.health().state, cluster.health().reason) == (
        "updating",
        "changing",
        update_message(cluster),
    )
    cluster.advance(260)
    assert running_images(cluster) == ["web:1", "web:1", "web:2"]
    cluster.advance(30)
    assert (running_images(cluster), update_state(cluster)) == (["web:2"] * 3, "completed")


def test_task_failure_restarts_quiet_period(cluster: Simulation) -> None:
    """The failure ratio tolerates this failure, so the update continues and the quiet period restarts."""
    deploy_versions(cluster, spec("web:1"), spec("web:2", quiet=QUIET_PERIOD, max_failure_ratio=0.5))
    cluster.advance(200)
    cluster.report(canary_task(cluster), TaskState.FAILED)
    cluster.advance(200)
    assert running_images(cluster) == ["web:1", "web:1", "web:2"]
    cluster.advance(110)
    assert running_images(cluster) == ["web:2"] * 3


def test_unhealthy_task_restarts_quiet_period(cluster: Simulation) -> None:
    deploy_versions(cluster, spec("web:1"), spec("web:2", quiet=QUIET_PERIOD, failure_action="continue"))
    cluster.advance(200)
    task = canary_task(cluster)
    cluster.commit(PutObject(replace(task, status=replace(task.status, healthy=False))))
    cluster.advance(200)
    assert update_message(cluster) == "update in progress"
    cluster.commit(PutObject(replace(canary_task(cluster), status=task.status)))
    cluster.advance(290)
    assert running_images(cluster) == ["web:1", "web:1", "web:2"]
    cluster.advance(30)
    assert running_images(cluster) == ["web:2"] * 3


@pytest.mark.parametrize("quiet", [0, QUIET_PERIOD])
@pytest.mark.parametrize(("action", "expected_state"), [("pause", "paused"), ("rollback", "rollback_completed")])
def test_canary_failure_triggers_failure_action(
    cluster: Simulation, quiet: int, action: str, expected_state: str
) -> None:
    deploy_versions(cluster, spec("web:1"), spec("web:2", quiet=quiet, failure_action=action))
    cluster.advance(100)
    cluster.report(canary_task(cluster), TaskState.FAILED)
    cluster.advance(600)
    assert update_state(cluster) == expected_state
    assert "due to failure" in update_message(cluster) or "rolled back" in update_message(cluster)
    assert running_images(cluster) == ["web:1", "web:1", "web:2" if action == "pause" else "web:1"]
    assert cluster.health().state == ("failed" if action == "pause" else "well")


def test_new_leader_keeps_quiet_period_deadline(cluster: Simulation) -> None:
    deploy_versions(cluster, spec("web:1"), spec("web:2", quiet=QUIET_PERIOD))
    cluster.advance(200)
    cluster.queue.start(cluster.view)
    cluster.advance(60)
    assert running_images(cluster) == ["web:1", "web:1", "web:2"]
    cluster.advance(30)
    assert running_images(cluster) == ["web:2"] * 3


def test_clock_set_back_delays_update_by_at_most_one_quiet_period(cluster: Simulation) -> None:
    cluster.now += timedelta(days=365)
    deploy_versions(cluster, spec("web:1"), spec("web:2", quiet=QUIET_PERIOD))
    cluster.now -= timedelta(days=365)
    cluster.queue.start(cluster.view)
    cluster.advance(290)
    assert running_images(cluster) == ["web:1", "web:1", "web:2"]
    cluster.advance(30)
    assert running_images(cluster) == ["web:2"] * 3


def test_tasks_created_during_canary_use_stable_version(cluster: Simulation) -> None:
    """Covers tasks created by scaling, by a task failure and by the loss of a node."""
    deploy_versions(cluster, spec("web:1"), spec("web:2"), spec("web:2", replicas=6))
    assert running_images(cluster) == ["web:1"] * 5 + ["web:2"]
    assert update_message(cluster).startswith("1 of 6 tasks has the new version; the rest are waiting for approval")
    old = next(task for task in cluster.running("web") if task.spec_version != cluster.service("web").spec_version)
    cluster.report(old, TaskState.FAILED)
    cluster.advance(30)
    assert running_images(cluster) == ["web:1"] * 5 + ["web:2"]
    cluster.set_node(canary_task(cluster).node_id, state="down")
    cluster.advance(30)
    assert (running_images(cluster), update_state(cluster)) == (["web:1"] * 5 + ["web:2"], "paused")
    approve(cluster)
    assert running_images(cluster) == ["web:2"] * 6


def test_canary_lost_with_its_node_does_not_count_as_failure(cluster: Simulation) -> None:
    deploy_versions(cluster, spec("web:1"), spec("web:2", quiet=QUIET_PERIOD, failure_action="rollback"))
    lost = canary_task(cluster)
    cluster.set_node(lost.node_id, state="down")
    cluster.advance(30)
    (current,) = (task for task in cluster.tasks("web") if task.id == lost.id)
    cluster.report(current, TaskState.FAILED)  # as a node reports after a power failure
    cluster.set_node(lost.node_id, state="ready")
    cluster.advance(330)
    assert (running_images(cluster), update_state(cluster)) == (["web:2"] * 3, "completed")


def test_scaling_up_does_not_extend_quiet_period(cluster: Simulation) -> None:
    deploy_versions(cluster, spec("web:1"), spec("web:2", quiet=QUIET_PERIOD))
    cluster.advance(200)
    cluster.update("web", spec("web:2", replicas=4, quiet=QUIET_PERIOD))
    cluster.advance(90)
    assert running_images(cluster) == ["web:2"] * 4


def test_removed_canary_is_replaced(cluster: Simulation) -> None:
    deploy_versions(cluster, spec("web:1", replicas=4), spec("web:2", replicas=4))
    cluster.commit(PutObject(replace(canary_task(cluster), desired_state=TaskState.REMOVE)))
    cluster.advance(30)
    assert (running_images(cluster), update_state(cluster)) == (["web:1"] * 3 + ["web:2"], "paused")


def test_new_update_supersedes_pending_canary(cluster: Simulation) -> None:
    deploy_versions(cluster, spec("web:1"), spec("web:2"), spec("web:3"))
    assert (running_images(cluster), update_state(cluster)) == (["web:1", "web:1", "web:3"], "paused")
    roll_back(cluster)
    assert (running_images(cluster), update_state(cluster)) == (["web:1"] * 3, "rollback_completed")


def test_update_back_to_stable_version_needs_no_approval(cluster: Simulation) -> None:
    deploy_versions(cluster, spec("web:1"), spec("web:2"), spec("web:1"))
    assert (running_images(cluster), update_state(cluster)) == (["web:1"] * 3, "completed")


def test_a_rollback_keeps_the_number_of_tasks(cluster: Simulation) -> None:
    deploy_versions(cluster, spec("web:1"), spec("web:2"), spec("web:2", replicas=5))
    roll_back(cluster)
    assert (running_images(cluster), update_state(cluster)) == (["web:1"] * 5, "rollback_completed")


def test_resumed_update_awaits_approval_again(cluster: Simulation) -> None:
    deploy_versions(cluster, spec("web:1"), spec("web:2"))
    cluster.report(canary_task(cluster), TaskState.FAILED)
    cluster.advance(30)
    assert "due to failure" in update_message(cluster)
    cluster.update("web", spec("web:2"))
    cluster.advance(30)
    assert (running_images(cluster), "waiting for approval" in update_message(cluster)) == (
        ["web:1", "web:1", "web:2"],
        True,
    )


def test_removing_canary_setting_completes_update(cluster: Simulation) -> None:
    deploy_versions(cluster, spec("web:1"), spec("web:2"), spec("web:2", tasks=0))
    assert (running_images(cluster), update_state(cluster)) == (["web:2"] * 3, "completed")


@pytest.mark.parametrize("tasks", [2, 3])
def test_service_no_larger_than_its_canary_keeps_one_task_until_approval(cluster: Simulation, tasks: int) -> None:
    deploy_versions(cluster, spec("web:1", replicas=2), spec("web:2", replicas=2, tasks=tasks))
    assert (running_images(cluster), update_state(cluster)) == (["web:1", "web:2"], "paused")
    approve(cluster)
    assert (running_images(cluster), update_state(cluster)) == (["web:2"] * 2, "completed")


def test_service_that_declares_one_replica_needs_no_approval(cluster: Simulation) -> None:
    deploy_versions(cluster, spec("web:1", replicas=1), spec("web:2", replicas=1))
    assert (running_images(cluster), update_state(cluster)) == (["web:2"], "completed")


def test_service_that_has_autoscaled_to_one_task_waits_for_approval(cluster: Simulation) -> None:
    autoscale = Autoscale(min=1, max=4, cpu=50)
    deploy_versions(cluster, *(replace(spec(image, replicas=1), autoscale=autoscale) for image in ("web:1", "web:2")))
    assert (running_images(cluster), update_state(cluster)) == (["web:1"], "paused")
    assert "no canary has tested the new one; waiting for approval" in update_message(cluster)
    approve(cluster)
    assert (running_images(cluster), update_state(cluster)) == (["web:2"], "completed")


def test_service_with_zero_replicas_updates_without_canary(cluster: Simulation) -> None:
    deploy_versions(cluster, spec("web:1", replicas=0), spec("web:2", replicas=0), spec("web:2", replicas=3))
    assert running_images(cluster) == ["web:2"] * 3


@pytest.mark.parametrize("quiet", [0, QUIET_PERIOD])
def test_canary_resumes_after_scale_to_zero_or_stop(cluster: Simulation, quiet: int) -> None:
    deploy_versions(cluster, spec("web:1"), spec("web:2", quiet=quiet), spec("web:2", replicas=0, quiet=quiet))
    assert (running_images(cluster), cluster.health().state) == ([], "well")
    cluster.update("web", spec("web:2", quiet=quiet))
    cluster.advance(30)
    assert running_images(cluster) == ["web:1", "web:1", "web:2"]
    cluster.commit(PutObject(replace(cluster.service("web"), stopped=True)))
    cluster.advance(30)
    assert (running_images(cluster), cluster.health().state) == ([], "well")
    cluster.commit(PutObject(replace(cluster.service("web"), stopped=False)))
    cluster.advance(30)
    assert running_images(cluster) == ["web:1", "web:1", "web:2"]


def test_global_service_keeps_one_canary_through_node_changes(cluster: Simulation) -> None:
    before, after = (replace(spec(image), mode=ServiceMode(global_=Global())) for image in ("web:1", "web:2"))
    deploy_versions(cluster, before, after)
    cluster.add_node("node3")
    cluster.advance(30)
    assert (running_images(cluster), update_state(cluster)) == (["web:1"] * 3 + ["web:2"], "paused")
    before = {task.id for task in cluster.running("web")} - {canary_task(cluster).id}
    for task in cluster.running("web"):
        cluster.set_node(task.node_id, state="down")
        cluster.advance(30)
        cluster.set_node(task.node_id, state="ready")
        cluster.advance(30)
    assert len(before & {task.id for task in cluster.running("web")}) >= 2  # all were kept except the next canary
    assert (running_images(cluster), update_state(cluster)) == (["web:1"] * 3 + ["web:2"], "paused")
    approve(cluster)
    assert running_images(cluster) == ["web:2"] * 4


@pytest.mark.parametrize(("tasks", "replicas"), [(1, 1), (2, 1), (2, 2)])
def test_scaling_down_does_not_approve_a_canary(cluster: Simulation, tasks: int, replicas: int) -> None:
    deploy_versions(cluster, spec("web:1"), spec("web:2", tasks=tasks), spec("web:2", replicas, tasks=tasks))
    assert running_images(cluster) == ["web:1"] + ["web:2"] * (replicas - 1)
    assert "waiting for approval" in update_message(cluster)
    assert cluster.health().state == "well"
    cluster.update("web", spec("web:2", 4, tasks=tasks))
    cluster.advance(30)
    assert (running_images(cluster), update_state(cluster)) == (["web:1"] * (4 - tasks) + ["web:2"] * tasks, "paused")


def test_scaling_to_zero_and_back_to_one_does_not_approve_a_canary(cluster: Simulation) -> None:
    deploy_versions(cluster, spec("web:1"), spec("web:2"), spec("web:2", replicas=0), spec("web:2", replicas=1))
    assert (running_images(cluster), update_state(cluster)) == (["web:1"], "paused")
    approve(cluster)
    assert (running_images(cluster), update_state(cluster)) == (["web:2"], "completed")


def test_scaling_down_does_not_shorten_the_quiet_period(cluster: Simulation) -> None:
    deploy_versions(
        cluster, spec("web:1"), spec("web:2", quiet=QUIET_PERIOD), spec("web:2", replicas=1, quiet=QUIET_PERIOD)
    )
    assert update_state(cluster) == "updating"
    cluster.advance(300)
    assert (running_images(cluster), update_state(cluster)) == (["web:2"], "completed")


def test_ordered_service_still_awaits_approval_when_only_the_canary_is_left(cluster: Simulation) -> None:
    specs = (spec("web:1"), spec("web:2"), spec("web:2", replicas=1))
    deploy_versions(cluster, *(replace(version, one_by_one=True) for version in specs))
    assert (running_images(cluster), update_state(cluster)) == (["web:2"], "paused")
    roll_back(cluster)
    assert running_images(cluster) == ["web:1"]


def test_draining_nodes_does_not_approve_the_canary_of_a_global_service(cluster: Simulation) -> None:
    deploy_versions(
        cluster, *(replace(spec(image), mode=ServiceMode(global_=Global())) for image in ("web:1", "web:2"))
    )
    others = {task.node_id for task in cluster.running("web")} - {canary_task(cluster).node_id}
    for availability in ("drain", "active"):
        for node in sorted(others):
            cluster.set_node(node, availability=availability)
        cluster.advance(30)
    assert (running_images(cluster), update_state(cluster)) == (["web:1", "web:1", "web:2"], "paused")


def test_global_service_no_larger_than_its_canary_keeps_one_task_until_approval(cluster: Simulation) -> None:
    specs = (replace(spec(image, tasks=3), mode=ServiceMode(global_=Global())) for image in ("web:1", "web:2"))
    deploy_versions(cluster, *specs)
    assert (running_images(cluster), update_state(cluster)) == (["web:1", "web:2", "web:2"], "paused")


def test_quiet_period_ends_if_the_canary_is_a_task_from_before_the_update(cluster: Simulation) -> None:
    deploy_versions(cluster, spec("web:1", replicas=2), spec("web:2", replicas=2, tasks=0, delay=3600 * SECOND))
    cluster.update("web", spec("web:1", replicas=2, quiet=QUIET_PERIOD))
    cluster.advance(330)
    assert (running_images(cluster), update_state(cluster)) == (["web:1"] * 2, "completed")


def test_dependent_service_reports_that_it_waits_for_the_approval(cluster: Simulation) -> None:
    deploy_versions(cluster, spec("web:1"), spec("web:2"))
    dependencies = [Dependency(service="web", condition="started")]
    cluster.create("mail", ServiceSpec(name="mail", task_template=template(), depends_on=dependencies))
    health = assess_health(cluster.view, cluster.service("mail"))
    assert (health.awaits_approval, health.reason) == (True, f"waiting for web to start: {update_message(cluster)}")


def test_failures_of_the_previous_version_are_reported_while_the_canary_waits(cluster: Simulation) -> None:
    cluster.rejects = lambda task: task.spec_version.index == 1
    deploy_versions(cluster, spec("web:1"), spec("web:2"))
    assert cluster.health().state == "failing"
    assert cluster.health().reason.startswith("tasks of the previous version cannot run")
    assert cluster.health().reason.endswith("shoal service approve web")


@pytest.mark.parametrize("tasks", [0, 1])
def test_global_update_without_an_eligible_node_is_reported(cluster: Simulation, tasks: int) -> None:
    before = replace(spec("web:1", quiet=QUIET_PERIOD, tasks=tasks), mode=ServiceMode(global_=Global()))
    nowhere = template("web:2", placement=Placement(constraints=["node.hostname==typo"]))
    deploy_versions(cluster, before, replace(before, task_template=nowhere))
    assert cluster.health().state == "troubled"
    assert cluster.health().reason.endswith("no available node satisfies its placement constraints")


def test_update_proceeds_if_a_slot_holds_two_older_versions(cluster: Simulation) -> None:
    """A start-first update that is interrupted by a canary update leaves two tasks in each slot."""
    deploy_versions(cluster, spec("web:1"))
    cluster.update("web", spec("web:2", tasks=0, order="start-first", parallelism=0))
    started = [task for task in cluster.tasks("web") if task.spec_version.index == 2]
    for task in started:
        cluster.report(task, TaskState.RUNNING)
    cluster.update("web", spec("web:3"))
    cluster.advance(30)
    assert running_images(cluster) == ["web:2", "web:2", "web:3"]


def test_canary_does_not_spread_to_the_tasks_that_a_rollback_has_not_replaced_yet(cluster: Simulation) -> None:
    deploy_versions(cluster, spec("web:1"), spec("web:2", tasks=0))
    cluster.commit(*roll_back_service(cluster.view, cluster.service("web")).changes)
    cluster.update("web", spec("web:3"))
    cluster.advance(30)
    assert (running_images(cluster).count("web:3"), update_state(cluster)) == (1, "paused")


def test_canary_that_the_previous_release_scaled_keeps_its_count(cluster: Simulation) -> None:
    labels = {COMPOSE_MODE_LABEL: ""}
    deploy_versions(cluster, replace(spec("v1"), labels=labels), replace(spec("v2"), labels=labels))
    service = cluster.service("web")
    larger = replace(service, spec=replace(service.spec, mode=ServiceMode(replicated=Replicated(replicas=10))))
    assert rollback_spec(larger).mode.replicated.replicas == 3, "this release records scaling, so the deploy set 10"

    stored = replace(larger, canary_state=replace(service.canary_state, records_scaling=False))
    assert rollback_spec(stored).mode.replicated.replicas == 10
