"""Tests service dependencies at first start, during updates and across leader changes."""

from datetime import timedelta
from random import Random
from typing import Any

import msgspec
import pytest

from common.model import SECOND, Service, ServiceMode, ServiceSpec, Task, TaskState, TaskStatus, UpdateConfig
from common.model.service import Dependency, Replicated, ReplicatedJob, TaskRestartPolicy
from common.model.task import UNHEALTHY_ERROR, ContainerStatus
from manager.loops.all import create_control_loops
from manager.loops.workqueue import ReconcileQueue
from manager.state.services.dependencies import first_unmet_dependency
from manager.state.services.health import assess_health, describe_service_wait
from manager.state.tasks.slots import awaits_dependencies, should_task_run
from manager.state.tasks.specs import apply_service_spec
from manager.state.tasks.task_counts import FAILING_THRESHOLD
from manager.store.base import PutObject
from manager.store.view import LiveStoreView
from tests.simulation.cluster import Simulation, template

replace = msgspec.structs.replace
STACK_LABELS = {"com.docker.stack.namespace": "shop"}


@pytest.fixture
def cluster() -> Simulation:
    sim = Simulation()
    sim.add_node("node0")
    sim.add_node("node1")
    return sim


def spec(name: str, *needs: Dependency, image: str = "x:1", replicas: int = 2, condition: str = "any") -> ServiceSpec:
    return ServiceSpec(
        name=f"shop_{name}",
        labels=STACK_LABELS,
        task_template=template(image, restart_policy=TaskRestartPolicy(condition=condition, delay=SECOND)),
        mode=ServiceMode(replicated=Replicated(replicas=replicas)),
        update_config=UpdateConfig(monitor=SECOND, parallelism=0, failure_action="rollback"),
        depends_on=[*needs],
    )


def dependency(service: str, condition: str = "started", **options: Any) -> Dependency:
    return Dependency(service=service, condition=condition, **options)


def status_reason(cluster: Simulation, service: str) -> str:
    return describe_service_wait(cluster.view, cluster.service(service))


def task_states(cluster: Simulation, service: str) -> list[str]:
    return [task.status.state.value for task in cluster.tasks(service)]


def running_versions(cluster: Simulation, service: str) -> list[int]:
    return [task.spec_version.index for task in cluster.running(service)]


def update_services(cluster: Simulation, *specs: tuple[str, ServiceSpec]) -> None:
    """Update several services in one transaction, as a stack deploy does."""
    pairs = [(cluster.service(id), new_spec) for id, new_spec in specs]
    puts = [
        PutObject(replace(apply_service_spec(old, new_spec), previous_spec=old.spec, update_status=None))
        for old, new_spec in pairs
    ]
    cluster.commit(*puts)
    cluster.settle()


def test_tasks_are_prepared_and_wait_for_missing_dependency(cluster: Simulation) -> None:
    cluster.create("web", spec("web", dependency("db")))
    cluster.work()
    assert task_states(cluster, "web") == ["ready"] * 2
    assert status_reason(cluster, "web") == "waiting for db, which does not exist: create it"
    cluster.create("db", spec("db"))
    assert status_reason(cluster, "web") == "waiting for db to start"
    cluster.commit(PutObject(replace(cluster.service("db"), stopped=True)))
    cluster.work()
    assert status_reason(cluster, "web") == "waiting for db to start, which is stopped: start it"
    cluster.commit(PutObject(replace(cluster.service("db"), stopped=False)))
    cluster.settle()
    cluster.work()
    assert (sorted(task_states(cluster, "db")), task_states(cluster, "web"), status_reason(cluster, "web")) == (
        ["running", "running", "shutdown", "shutdown"],
        ["running"] * 2,
        "",
    )


def test_dependency_that_exited_before_becoming_healthy_counts_as_started(cluster: Simulation) -> None:
    cluster.create("db", spec("db", replicas=1, condition="none"))
    cluster.create("web", spec("web", dependency("db")))
    cluster.settle()
    (task,) = cluster.tasks("db")
    exited = TaskStatus(state=TaskState.FAILED, container_status=ContainerStatus(exit_code=3))
    cluster.commit(PutObject(replace(task, status=exited)))
    cluster.work()
    assert (task_states(cluster, "web"), assess_health(cluster.view, cluster.service("db")).started) == (
        ["running"] * 2,
        True,
    )


def test_optional_dependency_may_be_missing(cluster: Simulation) -> None:
    cluster.create("web", spec("web", dependency("cache", required=False)))
    cluster.work()
    assert task_states(cluster, "web") == ["running"] * 2


FAILURES = {
    "rejected": ("started", TaskStatus(state=TaskState.REJECTED, err="no such image"), "no such image"),
    "exit code": ("completed", TaskStatus(state=TaskState.FAILED, err="exit 3"), "exit 3"),
    "exited early": ("healthy", TaskStatus(state=TaskState.COMPLETE), "it has exited"),
    "unhealthy": ("healthy", TaskStatus(state=TaskState.RUNNING, healthy=False, err=UNHEALTHY_ERROR), UNHEALTHY_ERROR),
}


@pytest.mark.parametrize(("condition", "status", "reason"), FAILURES.values(), ids=FAILURES)
def test_failed_dependency_blocks_only_services_that_require_it(
    cluster: Simulation, condition: str, status: TaskStatus, reason: str
) -> None:
    cluster.create("cache", spec("cache", replicas=1, condition="none"))
    cluster.create("optional", spec("optional", dependency("cache", condition, required=False)))
    cluster.create("required", spec("required", dependency("cache", condition)))
    cluster.create("indirect", spec("indirect", dependency("required")))
    cluster.settle()
    assert first_unmet_dependency(cluster.view, cluster.service("optional"))
    assert not assess_health(cluster.view, cluster.service("required")).dependency_failed
    cluster.commit(PutObject(replace(cluster.tasks("cache")[0], status=status)))
    cluster.work()
    assert task_states(cluster, "optional") == ["running"] * 2
    for name in ("required", "indirect"):
        health = assess_health(cluster.view, cluster.service(name))
        assert (health.state, health.dependency_failed, health.started) == ("troubled", True, False)
        assert health.reason.endswith(f": {reason}")


def test_optional_dependency_is_skipped_once_it_keeps_failing(cluster: Simulation) -> None:
    cluster.create("cache", spec("cache", replicas=1))
    cluster.create("web", spec("web", dependency("cache", "healthy", required=False)))
    for _ in range(FAILING_THRESHOLD):
        cluster.settle()
        cluster.now += timedelta(minutes=1)  # skip the restart delay without running the task
        cluster.settle()
        assert awaits_dependencies(cluster.service("web"))
        (task,) = filter(should_task_run, cluster.tasks("cache"))
        cluster.commit(PutObject(replace(task, status=TaskStatus(state=TaskState.REJECTED, timestamp=cluster.now))))
    cluster.settle()
    assert not awaits_dependencies(cluster.service("web"))


def test_started_condition_is_met_before_healthy_condition(cluster: Simulation) -> None:
    cluster.create("db", spec("db", replicas=1))
    cluster.create("early", spec("early", dependency("db")))
    cluster.create("late", spec("late", dependency("db", "healthy")))
    [db] = cluster.tasks("db")
    while db.status.state is not TaskState.STARTING:
        cluster.step(db)
        [db] = cluster.tasks("db")
    not_yet_healthy = TaskStatus(state=TaskState.STARTING, timestamp=cluster.now, healthy=False)
    cluster.commit(PutObject(replace(db, status=not_yet_healthy)))
    cluster.settle()
    for _ in range(10):
        for task in (*cluster.tasks("early"), *cluster.tasks("late")):
            cluster.step(task)
        cluster.settle()
    assert (task_states(cluster, "early"), task_states(cluster, "late")) == (["running"] * 2, ["ready"] * 2)
    assert status_reason(cluster, "late") == "waiting for db to be healthy"
    cluster.work()
    assert task_states(cluster, "late") == ["running"] * 2


@pytest.mark.parametrize("job", [True, False])
def test_completed_condition_waits_for_migration_to_succeed(cluster: Simulation, job: bool) -> None:
    migrate = spec("migrate", replicas=1, condition="on-failure")
    if job:
        mode = ServiceMode(replicated_job=ReplicatedJob(max_concurrent=1, total_completions=3))
        migrate = replace(migrate, mode=mode, update_config=None)
    broken = True
    cluster.fails = lambda task: task.service_id == "migrate" and broken
    cluster.create("migrate", migrate)
    cluster.create("web", spec("web", dependency("migrate", "completed")))
    cluster.work()
    assert task_states(cluster, "web") == ["ready"] * 2
    assert status_reason(cluster, "web") == "waiting for migrate to complete: unknown error"
    broken = False
    for _ in range(20):
        cluster.advance(2)
        for task in cluster.running("migrate"):
            cluster.report(task, TaskState.COMPLETE)
            cluster.settle()
    completed = [task for task in cluster.tasks("migrate") if task.status.state is TaskState.COMPLETE]
    assert len(completed) == (3 if job else 1)
    assert task_states(cluster, "web") == ["running"] * 2


def test_update_waits_for_update_of_dependency(cluster: Simulation) -> None:
    cluster.create("db", spec("db"))
    cluster.create("web", spec("web", dependency("db", "healthy")))
    cluster.work()
    update_services(
        cluster, ("web", spec("web", dependency("db", "healthy"), image="x:2")), ("db", spec("db", image="x:2"))
    )
    cluster.work()
    assert (running_versions(cluster, "db"), running_versions(cluster, "web")) == ([2, 2], [1, 1])
    assert status_reason(cluster, "web") == "waiting for db to be healthy"
    cluster.advance(5)
    assert running_versions(cluster, "web") == [2, 2]
    status = cluster.service("web").update_status
    assert status is not None
    assert status.state == "completed"


def test_old_version_keeps_running_while_update_waits_for_dependency(cluster: Simulation) -> None:
    cluster.create("db", spec("db"))
    cluster.create("web", spec("web", dependency("db", "healthy")))
    cluster.work()
    cluster.fails = lambda task: task.service_id == "db" and task.spec_version.index > 1
    paused = replace(spec("db", image="x:2"), update_config=UpdateConfig(monitor=SECOND, failure_action="pause"))
    update_services(cluster, ("web", spec("web", dependency("db", "healthy"), image="x:2")), ("db", paused))
    cluster.work(rounds=20)
    cluster.report(cluster.running("web")[0], TaskState.FAILED)
    cluster.settle()
    cluster.advance(5)
    assert running_versions(cluster, "web") == [1, 1]


def test_rollback_does_not_wait_for_dependencies(cluster: Simulation) -> None:
    cluster.create("db", spec("db"))
    cluster.create("web", spec("web", dependency("db", "healthy")))
    cluster.work()
    cluster.fails = lambda task: task.service_id == "web" and task.spec_version.index == 2
    update_services(cluster, ("web", spec("web", dependency("db", "healthy"), image="x:2")))
    cluster.work(rounds=1)
    cluster.commit(PutObject(apply_service_spec(cluster.service("db"), spec("db", image="x:2"))))
    cluster.advance(30)
    status = cluster.service("web").update_status
    assert status is not None
    assert (status.state, running_versions(cluster, "web")) == ("rollback_completed", [1, 1])


def test_dependency_scaled_to_zero_does_not_block(cluster: Simulation) -> None:
    cluster.create("web", spec("web", dependency("db", "healthy"), dependency("init", "completed")))
    cluster.create("db", spec("db", replicas=0))
    cluster.create("init", spec("init", replicas=0))
    cluster.work()
    assert task_states(cluster, "web") == ["running"] * 2


@pytest.mark.parametrize("restart", [True, False])
def test_dependency_update_restarts_dependents_only_with_restart_flag(cluster: Simulation, restart: bool) -> None:
    cluster.create("db", spec("db"))
    cluster.create("web", spec("web", dependency("db", "healthy", restart=restart)))
    cluster.work()
    before = {task.id for task in cluster.running("web")}
    update_services(cluster, ("db", replace(spec("db"), labels={**STACK_LABELS, "a": "b"})))
    cluster.advance(10)
    assert {task.id for task in cluster.running("web")} == before, "no task of db was replaced"
    update_services(cluster, ("db", spec("db", image="x:2")))
    cluster.advance(20)
    after = {task.id for task in cluster.running("web")}
    assert (len(after), before.isdisjoint(after), before == after) == (2, restart, not restart)
    cluster.advance(20)
    assert {task.id for task in cluster.running("web")} == after


@pytest.mark.parametrize("seed", range(20))
def test_dependency_order_holds_across_leader_changes(seed: int) -> None:
    cluster, rng = Simulation(seed), Random(seed)
    cluster.add_node("node0")
    order = ["web", "api", "db"]
    specs = {
        "db": spec("db"),
        "api": spec("api", dependency("db", "healthy", restart=True)),
        "web": spec("web", dependency("api"), dependency("db")),
    }
    rng.shuffle(order)

    def maybe_replace_leader() -> None:
        if rng.random() < 0.3:
            cluster.queue = ReconcileQueue(create_control_loops(cluster.new_id))
            cluster.queue.start(cluster.view)

    cluster.interrupt = maybe_replace_leader
    started: list[str] = []
    for name in order:
        cluster.create(name, specs[name])
    for _ in range(100):
        for task in list(cluster.view.all(Task)):
            cluster.step(task)
            if (current := cluster.view.get(Task, task.id)) and current.status.state is TaskState.RUNNING:
                started.append(current.service_id)
        cluster.settle()
    assert list(dict.fromkeys(started)) == ["db", "api", "web"]
    update_services(
        cluster, *((name, replace(new_spec, task_template=template("x:2"))) for name, new_spec in specs.items())
    )
    cluster.advance(60)
    for name in specs:
        [version] = set(running_versions(cluster, name))
        assert version == cluster.service(name).spec_version.index


class CountingView(LiveStoreView):
    objects_read = 0

    def find(self, kind: Any, index: str, key: str) -> Any:
        objects = super().find(kind, index, key)
        type(self).objects_read += len(objects)
        return objects


def test_dependency_check_cost_is_independent_of_task_count(cluster: Simulation) -> None:
    cluster.create("db", spec("db", replicas=100))
    cluster.create("web", spec("web", dependency("db", "healthy")))
    view = CountingView(cluster.view._tables, cluster.now)
    web = view.get(Service, "web")
    assert web is not None
    assert first_unmet_dependency(view, web) == dependency("db", "healthy")
    assert CountingView.objects_read == 1, "only the service db may be read, not its tasks"
    assert assess_health(view, cluster.service("db")).desired == 100
    assert CountingView.objects_read == 1


def run_migration(cluster: Simulation, result: TaskState) -> None:
    cluster.advance(10)
    (task,) = cluster.running("migrate")
    cluster.report(task, result)
    cluster.advance(10)


@pytest.mark.parametrize("condition", ["none", "on-failure"])
def test_restored_version_counts_only_its_latest_completion(cluster: Simulation, condition: str) -> None:
    first, second = (spec("migrate", image=image, replicas=1, condition=condition) for image in ("x:1", "x:2"))
    cluster.create("migrate", first)
    run_migration(cluster, TaskState.COMPLETE)
    for version in (second, first, second, first):
        cluster.update("migrate", version)
        assert assess_health(cluster.view, cluster.service("migrate")).done == 0
        run_migration(cluster, TaskState.COMPLETE)
        status = assess_health(cluster.view, cluster.service("migrate"))
        assert (status.state, status.done, status.ready, status.desired) == ("well", 1, 1, 1)


def test_earlier_completion_of_restored_version_does_not_release_dependents(cluster: Simulation) -> None:
    first, second = (spec("migrate", image=image, replicas=1, condition="none") for image in ("x:1", "x:2"))
    cluster.create("migrate", first)
    run_migration(cluster, TaskState.COMPLETE)
    cluster.update("migrate", second)
    run_migration(cluster, TaskState.COMPLETE)
    cluster.update("migrate", first)
    run_migration(cluster, TaskState.FAILED)
    cluster.create("web", spec("web", dependency("migrate", "completed")))
    cluster.advance(10)
    assert assess_health(cluster.view, cluster.service("migrate")).state == "failed"
    assert cluster.running("web") == []
