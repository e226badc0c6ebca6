"""Updates that begin with a canary, step by step, in virtual time."""

from datetime import timedelta

import msgspec
import pytest

from common.model import SECOND, ServiceMode, ServiceSpec, Task, TaskState, UpdateConfig
from common.model.service import Canary, Global, Replicated, TaskRestartPolicy
from manager.api.services import rolled_back
from manager.state.trials import approved
from manager.store.base import Put
from tests.simulation.cluster import Simulation, template

replace = msgspec.structs.replace
QUIET = 300 * SECOND


@pytest.fixture
def cluster() -> Simulation:
    made = Simulation()
    for number in range(3):
        made.add_node(f"node{number}")
    return made


def spec(image: str, replicas: int = 3, quiet: int = 0, tasks: int = 1, **update: object) -> ServiceSpec:
    return ServiceSpec(
        name="web",
        task_template=template(image, restart_policy=TaskRestartPolicy(delay=SECOND)),
        mode=ServiceMode(replicated=Replicated(replicas=replicas)),
        update_config=replace(UpdateConfig(monitor=SECOND), **update),
        rollback_config=UpdateConfig(monitor=SECOND),
        canary=Canary(tasks=tasks, quiet=quiet) if tasks else None,
    )


def started(cluster: Simulation, before: ServiceSpec, *later: ServiceSpec) -> None:
    """Each later spec comes once nothing more happens by itself."""
    cluster.create("web", before)
    for after in later:
        cluster.advance(30)
        cluster.update("web", after)
    cluster.advance(30)


def images(cluster: Simulation) -> list[str]:
    """Of what runs."""
    service = cluster.service("web")
    known = {**service.past_templates, service.spec_version.index: service.spec.task_template}
    containers = (known[task.spec_version.index].container_spec for task in cluster.running("web"))
    return sorted(container.image for container in containers if container)


def state(cluster: Simulation) -> str:
    status = cluster.service("web").update_status
    return status.state if status else ""


def message(cluster: Simulation) -> str:
    status = cluster.service("web").update_status
    return status.message if status else ""


def approve(cluster: Simulation) -> None:
    cluster.commit(Put(approved(cluster.service("web"), cluster.now)))
    cluster.advance(30)


def roll_back(cluster: Simulation) -> None:
    cluster.commit(Put(rolled_back(cluster.view, cluster.service("web"))))
    cluster.advance(30)


def canary(cluster: Simulation) -> Task:
    [task] = [task for task in cluster.running("web") if task.spec_version == cluster.service("web").spec_version]
    return task


@pytest.mark.parametrize("order", ["stop-first", "start-first"])
def test_an_update_waits_for_approval_after_its_canary(cluster: Simulation, order: str) -> None:
    started(cluster, spec("web:1"), spec("web:2", order=order))
    cluster.advance(86400)
    assert images(cluster) == ["web:1", "web:1", "web:2"]
    assert (state(cluster), message(cluster)) == (
        "paused",
        "1 of 3 tasks has the new version, the others wait for approval: shoal service approve web",
    )
    assert (cluster.health().state, cluster.health().ready, cluster.health().why) == ("well", 3, message(cluster))
    approve(cluster)
    assert (images(cluster), state(cluster)) == (["web:2"] * 3, "completed")
    assert cluster.service("web").trial is None


def test_an_update_follows_a_quiet_while_by_itself(cluster: Simulation) -> None:
    started(cluster, spec("web:1"), spec("web:2", quiet=QUIET))
    assert "the others follow at " in message(cluster)
    assert (state(cluster), cluster.health().state, cluster.health().why) == ("updating", "changing", message(cluster))
    cluster.advance(260)
    assert images(cluster) == ["web:1", "web:1", "web:2"]
    cluster.advance(30)
    assert (images(cluster), state(cluster)) == (["web:2"] * 3, "completed")


def test_a_while_is_not_quiet_in_which_a_task_failed(cluster: Simulation) -> None:
    """It may fail once in a while by these rules, and then begins anew."""
    started(cluster, spec("web:1"), spec("web:2", quiet=QUIET, max_failure_ratio=0.5))
    cluster.advance(200)
    cluster.report(canary(cluster), TaskState.FAILED)
    cluster.advance(200)
    assert images(cluster) == ["web:1", "web:1", "web:2"]
    cluster.advance(110)
    assert images(cluster) == ["web:2"] * 3


def test_a_while_is_not_quiet_in_which_a_task_was_unhealthy(cluster: Simulation) -> None:
    started(cluster, spec("web:1"), spec("web:2", quiet=QUIET, failure_action="continue"))
    cluster.advance(200)
    task = canary(cluster)
    cluster.commit(Put(replace(task, status=replace(task.status, healthy=False))))
    cluster.advance(200)
    assert message(cluster) == "update in progress"
    cluster.commit(Put(replace(canary(cluster), status=task.status)))
    cluster.advance(290)
    assert images(cluster) == ["web:1", "web:1", "web:2"]
    cluster.advance(30)
    assert images(cluster) == ["web:2"] * 3


@pytest.mark.parametrize("quiet", [0, QUIET])
@pytest.mark.parametrize(("action", "left"), [("pause", "paused"), ("rollback", "rollback_completed")])
def test_a_canary_that_fails_while_others_wait_fails_the_update(
    cluster: Simulation, quiet: int, action: str, left: str
) -> None:
    started(cluster, spec("web:1"), spec("web:2", quiet=quiet, failure_action=action))
    cluster.advance(100)
    cluster.report(canary(cluster), TaskState.FAILED)
    cluster.advance(600)
    assert state(cluster) == left
    assert "due to failure" in message(cluster) or "rolled back" in message(cluster)
    assert images(cluster) == ["web:1", "web:1", "web:2" if action == "pause" else "web:1"]
    assert cluster.health().state == ("failed" if action == "pause" else "well")


def test_another_leader_waits_for_the_same_moment(cluster: Simulation) -> None:
    started(cluster, spec("web:1"), spec("web:2", quiet=QUIET))
    cluster.advance(200)
    cluster.queue.start(cluster.view)
    cluster.advance(60)
    assert images(cluster) == ["web:1", "web:1", "web:2"]
    cluster.advance(30)
    assert images(cluster) == ["web:2"] * 3


def test_nobody_waits_until_a_wrong_clock_is_right(cluster: Simulation) -> None:
    cluster.now += timedelta(days=365)
    started(cluster, spec("web:1"), spec("web:2", quiet=QUIET))
    cluster.now -= timedelta(days=365)
    cluster.queue.start(cluster.view)
    cluster.advance(290)
    assert images(cluster) == ["web:1", "web:1", "web:2"]
    cluster.advance(30)
    assert images(cluster) == ["web:2"] * 3


def test_tasks_that_come_meanwhile_have_the_old_version(cluster: Simulation) -> None:
    """After a scale, a failure and the loss of a node."""
    started(cluster, spec("web:1"), spec("web:2"), spec("web:2", replicas=6))
    assert images(cluster) == ["web:1"] * 5 + ["web:2"]
    assert message(cluster).startswith("1 of 6 tasks has the new version, the others wait for approval")
    old = next(task for task in cluster.running("web") if task.spec_version != cluster.service("web").spec_version)
    cluster.report(old, TaskState.FAILED)
    cluster.advance(30)
    assert images(cluster) == ["web:1"] * 5 + ["web:2"]
    cluster.set_node(canary(cluster).node_id, state="down")
    cluster.advance(30)
    assert (images(cluster), state(cluster)) == (["web:1"] * 5 + ["web:2"], "paused")
    approve(cluster)
    assert images(cluster) == ["web:2"] * 6


def test_a_canary_that_was_lost_with_its_node_is_no_failure_when_the_node_is_back(cluster: Simulation) -> None:
    started(cluster, spec("web:1"), spec("web:2", quiet=QUIET, failure_action="rollback"))
    lost = canary(cluster)
    cluster.set_node(lost.node_id, state="down")
    cluster.advance(30)
    (known,) = (task for task in cluster.tasks("web") if task.id == lost.id)
    cluster.report(known, TaskState.FAILED)  # as a node does after a power cut
    cluster.set_node(lost.node_id, state="ready")
    cluster.advance(330)
    assert (images(cluster), state(cluster)) == (["web:2"] * 3, "completed")


def test_a_scale_makes_no_while_longer(cluster: Simulation) -> None:
    started(cluster, spec("web:1"), spec("web:2", quiet=QUIET))
    cluster.advance(200)
    cluster.update("web", spec("web:2", replicas=4, quiet=QUIET))
    cluster.advance(90)
    assert images(cluster) == ["web:2"] * 4


def test_a_canary_that_was_scaled_away_is_followed_by_another(cluster: Simulation) -> None:
    started(cluster, spec("web:1", replicas=4), spec("web:2", replicas=4))
    cluster.commit(Put(replace(canary(cluster), desired_state=TaskState.REMOVE)))
    cluster.advance(30)
    assert (images(cluster), state(cluster)) == (["web:1"] * 3 + ["web:2"], "paused")


def test_a_new_update_takes_the_place_of_one_that_waits(cluster: Simulation) -> None:
    started(cluster, spec("web:1"), spec("web:2"), spec("web:3"))
    assert (images(cluster), state(cluster)) == (["web:1", "web:1", "web:3"], "paused")
    roll_back(cluster)
    assert (images(cluster), state(cluster)) == (["web:1"] * 3, "rollback_completed")


def test_going_back_to_what_the_others_have_asks_nobody(cluster: Simulation) -> None:
    started(cluster, spec("web:1"), spec("web:2"), spec("web:1"))
    assert (images(cluster), state(cluster)) == (["web:1"] * 3, "completed")


def test_a_rollback_keeps_the_number_of_tasks(cluster: Simulation) -> None:
    started(cluster, spec("web:1"), spec("web:2"), spec("web:2", replicas=5))
    roll_back(cluster)
    assert (images(cluster), state(cluster)) == (["web:1"] * 5, "rollback_completed")


def test_an_update_that_was_paused_goes_on_with_its_canary(cluster: Simulation) -> None:
    started(cluster, spec("web:1"), spec("web:2"))
    cluster.report(canary(cluster), TaskState.FAILED)
    cluster.advance(30)
    assert "due to failure" in message(cluster)
    cluster.update("web", spec("web:2"))
    cluster.advance(30)
    assert (images(cluster), "wait for approval" in message(cluster)) == (["web:1", "web:1", "web:2"], True)


def test_without_its_canary_an_update_goes_on(cluster: Simulation) -> None:
    started(cluster, spec("web:1"), spec("web:2"), spec("web:2", tasks=0))
    assert (images(cluster), state(cluster)) == (["web:2"] * 3, "completed")


@pytest.mark.parametrize("tasks", [2, 3])
def test_a_service_with_no_more_tasks_than_its_canary_has_nothing_to_wait_for(cluster: Simulation, tasks: int) -> None:
    started(cluster, spec("web:1", replicas=2), spec("web:2", replicas=2, tasks=tasks))
    assert (images(cluster), state(cluster)) == (["web:2"] * 2, "completed")
    assert cluster.service("web").trial is None


def test_a_service_without_tasks_gets_the_new_version_at_once(cluster: Simulation) -> None:
    started(cluster, spec("web:1", replicas=0), spec("web:2", replicas=0), spec("web:2", replicas=3))
    assert images(cluster) == ["web:2"] * 3


@pytest.mark.parametrize("quiet", [0, QUIET])
def test_a_service_without_tasks_for_a_while_goes_on_as_before(cluster: Simulation, quiet: int) -> None:
    started(cluster, spec("web:1"), spec("web:2", quiet=quiet), spec("web:2", replicas=0, quiet=quiet))
    assert (images(cluster), cluster.health().state) == ([], "well")
    cluster.update("web", spec("web:2", quiet=quiet))
    cluster.advance(30)
    assert images(cluster) == ["web:1", "web:1", "web:2"]
    cluster.commit(Put(replace(cluster.service("web"), stopped=True)))
    cluster.advance(30)
    assert (images(cluster), cluster.health().state) == ([], "well")
    cluster.commit(Put(replace(cluster.service("web"), stopped=False)))
    cluster.advance(30)
    assert images(cluster) == ["web:1", "web:1", "web:2"]


def test_a_canary_of_a_global_service(cluster: Simulation) -> None:
    before, after = (replace(spec(image), mode=ServiceMode(global_=Global())) for image in ("web:1", "web:2"))
    started(cluster, before, after)
    cluster.add_node("node3")
    cluster.advance(30)
    assert (images(cluster), state(cluster)) == (["web:1"] * 3 + ["web:2"], "paused")
    before = {task.id for task in cluster.running("web")} - {canary(cluster).id}
    for task in cluster.running("web"):
        cluster.set_node(task.node_id, state="down")
        cluster.advance(30)
        cluster.set_node(task.node_id, state="ready")
        cluster.advance(30)
    assert len(before & {task.id for task in cluster.running("web")}) >= 2  # but for the next canary, they were kept
    assert (images(cluster), state(cluster)) == (["web:1"] * 3 + ["web:2"], "paused")
    approve(cluster)
    assert images(cluster) == ["web:2"] * 4


@pytest.mark.parametrize(("tasks", "replicas"), [(1, 1), (2, 1), (2, 2)])
def test_scaling_down_does_not_approve_a_canary(cluster: Simulation, tasks: int, replicas: int) -> None:
    started(cluster, spec("web:1"), spec("web:2", tasks=tasks), spec("web:2", replicas, tasks=tasks))
    assert images(cluster) == ["web:1"] + ["web:2"] * (replicas - 1)
    assert "wait for approval" in message(cluster)
    assert cluster.health().state == "well"
    cluster.update("web", spec("web:2", 4, tasks=tasks))
    cluster.advance(30)
    assert (images(cluster), state(cluster)) == (["web:1"] * (4 - tasks) + ["web:2"] * tasks, "paused")


def test_scaling_to_zero_and_back_to_one_does_not_approve_a_canary(cluster: Simulation) -> None:
    started(cluster, spec("web:1"), spec("web:2"), spec("web:2", replicas=0), spec("web:2", replicas=1))
    assert (images(cluster), state(cluster)) == (["web:1"], "paused")
    approve(cluster)
    assert (images(cluster), state(cluster)) == (["web:2"], "completed")


def test_scaling_down_does_not_shorten_the_quiet_period(cluster: Simulation) -> None:
    started(cluster, spec("web:1"), spec("web:2", quiet=QUIET), spec("web:2", replicas=1, quiet=QUIET))
    assert state(cluster) == "updating"
    cluster.advance(300)
    assert (images(cluster), state(cluster)) == (["web:2"], "completed")


def test_ordered_service_still_awaits_approval_when_only_the_canary_is_left(cluster: Simulation) -> None:
    specs = (spec("web:1"), spec("web:2"), spec("web:2", replicas=1))
    started(cluster, *(replace(one, one_by_one=True) for one in specs))
    assert (images(cluster), state(cluster)) == (["web:2"], "paused")
    roll_back(cluster)
    assert images(cluster) == ["web:1"]


def test_draining_nodes_does_not_approve_the_canary_of_a_global_service(cluster: Simulation) -> None:
    started(cluster, *(replace(spec(image), mode=ServiceMode(global_=Global())) for image in ("web:1", "web:2")))
    others = {task.node_id for task in cluster.running("web")} - {canary(cluster).node_id}
    for availability in ("drain", "active"):
        for node in sorted(others):
            cluster.set_node(node, availability=availability)
        cluster.advance(30)
    assert (images(cluster), state(cluster)) == (["web:1", "web:1", "web:2"], "paused")


def test_global_service_no_larger_than_its_canary_needs_no_approval(cluster: Simulation) -> None:
    specs = (replace(spec(image, tasks=3), mode=ServiceMode(global_=Global())) for image in ("web:1", "web:2"))
    started(cluster, *specs)
    assert (images(cluster), state(cluster)) == (["web:2"] * 3, "completed")
