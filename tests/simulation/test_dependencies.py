"""Services that wait for others: at the first start, at updates, and whoever leads."""

from random import Random
from typing import Any

import msgspec
import pytest

from common.model import SECOND, Service, ServiceMode, ServiceSpec, Task, TaskState, TaskStatus, UpdateConfig
from common.model.service import Dependency, Replicated, ReplicatedJob, TaskRestartPolicy
from common.model.task import ContainerStatus
from manager.loops.all import all_loops
from manager.loops.workqueue import WorkQueue
from manager.state.dependencies import unmet
from manager.state.health import health, reason
from manager.state.specs import respecified
from manager.store.base import Put
from manager.store.view import LiveView
from tests.simulation.cluster import Simulation, template

replace = msgspec.structs.replace
STACK = {"com.docker.stack.namespace": "shop"}


@pytest.fixture
def cluster() -> Simulation:
    made = Simulation()
    made.add_node("node0")
    made.add_node("node1")
    return made


def spec(name: str, *needs: Dependency, image: str = "x:1", replicas: int = 2, condition: str = "any") -> ServiceSpec:
    return ServiceSpec(
        name=f"shop_{name}",
        labels=STACK,
        task_template=template(image, restart_policy=TaskRestartPolicy(condition=condition, delay=SECOND)),
        mode=ServiceMode(replicated=Replicated(replicas=replicas)),
        update_config=UpdateConfig(monitor=SECOND, parallelism=0, failure_action="rollback"),
        depends_on=[*needs],
    )


def on(service: str, condition: str = "started", **more: Any) -> Dependency:
    return Dependency(service=service, condition=condition, **more)


def why(cluster: Simulation, service: str) -> str:
    return reason(cluster.view, cluster.service(service))


def states(cluster: Simulation, service: str) -> list[str]:
    return [task.status.state.value for task in cluster.tasks(service)]


def images(cluster: Simulation, service: str) -> list[int]:
    return [task.spec_version.index for task in cluster.running(service)]


def change(cluster: Simulation, *specs: tuple[str, ServiceSpec]) -> None:
    """Several services in one transaction, as a stack does it."""
    known = [(cluster.service(id), given) for id, given in specs]
    puts = [Put(replace(respecified(old, given), previous_spec=old.spec, update_status=None)) for old, given in known]
    cluster.commit(*puts)
    cluster.settle()


def test_tasks_are_prepared_and_wait_for_a_service_that_comes_later(cluster: Simulation) -> None:
    cluster.create("web", spec("web", on("db")))
    cluster.work()
    assert states(cluster, "web") == ["ready"] * 2
    assert why(cluster, "web") == "waits for db, which does not exist: create it"
    cluster.create("db", spec("db"))
    assert why(cluster, "web") == "waits for db to start"
    cluster.commit(Put(replace(cluster.service("db"), stopped=True)))
    cluster.work()
    assert why(cluster, "web") == "waits for db to start, which is stopped: start it"
    cluster.commit(Put(replace(cluster.service("db"), stopped=False)))
    cluster.settle()
    cluster.work()
    assert (states(cluster, "db"), states(cluster, "web"), why(cluster, "web")) == (
        ["running"] * 2,
        ["running"] * 2,
        "",
    )


def test_a_program_that_ended_before_its_health_check_had_started(cluster: Simulation) -> None:
    cluster.create("db", spec("db", replicas=1, condition="none"))
    cluster.create("web", spec("web", on("db")))
    cluster.settle()
    (task,) = cluster.tasks("db")
    ended = TaskStatus(state=TaskState.FAILED, container_status=ContainerStatus(exit_code=3))
    cluster.commit(Put(replace(task, status=ended)))
    cluster.work()
    assert (states(cluster, "web"), health(cluster.view, cluster.service("db")).started) == (["running"] * 2, True)


def test_what_is_not_required_may_be_missing(cluster: Simulation) -> None:
    cluster.create("web", spec("web", on("cache", required=False)))
    cluster.work()
    assert states(cluster, "web") == ["running"] * 2


def test_started_is_earlier_than_healthy(cluster: Simulation) -> None:
    cluster.create("db", spec("db", replicas=1))
    cluster.create("early", spec("early", on("db")))
    cluster.create("late", spec("late", on("db", "healthy")))
    [db] = cluster.tasks("db")
    while db.status.state is not TaskState.STARTING:
        cluster.step(db)
        [db] = cluster.tasks("db")
    unsure = TaskStatus(state=TaskState.STARTING, timestamp=cluster.now, healthy=False)
    cluster.commit(Put(replace(db, status=unsure)))
    cluster.settle()
    for _ in range(10):
        for task in (*cluster.tasks("early"), *cluster.tasks("late")):
            cluster.step(task)
        cluster.settle()
    assert (states(cluster, "early"), states(cluster, "late")) == (["running"] * 2, ["ready"] * 2)
    assert why(cluster, "late") == "waits for db to be healthy"
    cluster.work()
    assert states(cluster, "late") == ["running"] * 2


@pytest.mark.parametrize("job", [True, False])
def test_a_migration_completes_first(cluster: Simulation, job: bool) -> None:
    migrate = spec("migrate", replicas=1, condition="on-failure")
    if job:
        mode = ServiceMode(replicated_job=ReplicatedJob(max_concurrent=1, total_completions=3))
        migrate = replace(migrate, mode=mode, update_config=None)
    broken = True
    cluster.fails = lambda task: task.service_id == "migrate" and broken
    cluster.create("migrate", migrate)
    cluster.create("web", spec("web", on("migrate", "completed")))
    cluster.work()
    assert states(cluster, "web") == ["ready"] * 2
    assert why(cluster, "web") == "waits for migrate to complete: no reason is known"
    broken = False
    for _ in range(20):
        cluster.advance(2)
        for task in cluster.running("migrate"):
            cluster.report(task, TaskState.COMPLETE)
            cluster.settle()
    done = [task for task in cluster.tasks("migrate") if task.status.state is TaskState.COMPLETE]
    assert len(done) == (3 if job else 1)
    assert states(cluster, "web") == ["running"] * 2


def test_an_update_waits_for_the_updates_of_others(cluster: Simulation) -> None:
    cluster.create("db", spec("db"))
    cluster.create("web", spec("web", on("db", "healthy")))
    cluster.work()
    change(cluster, ("web", spec("web", on("db", "healthy"), image="x:2")), ("db", spec("db", image="x:2")))
    cluster.work()
    assert (images(cluster, "db"), images(cluster, "web")) == ([2, 2], [1, 1])
    assert why(cluster, "web") == "waits for db to be healthy"
    cluster.advance(5)
    assert images(cluster, "web") == [2, 2]
    status = cluster.service("web").update_status
    assert status is not None
    assert status.state == "completed"


def test_the_old_version_serves_on_while_the_new_one_waits(cluster: Simulation) -> None:
    cluster.create("db", spec("db"))
    cluster.create("web", spec("web", on("db", "healthy")))
    cluster.work()
    cluster.fails = lambda task: task.service_id == "db" and task.spec_version.index > 1
    paused = replace(spec("db", image="x:2"), update_config=UpdateConfig(monitor=SECOND, failure_action="pause"))
    change(cluster, ("web", spec("web", on("db", "healthy"), image="x:2")), ("db", paused))
    cluster.work(rounds=20)
    cluster.report(cluster.running("web")[0], TaskState.FAILED)
    cluster.settle()
    cluster.advance(5)
    assert images(cluster, "web") == [1, 1]


def test_a_service_that_goes_back_waits_for_nobody(cluster: Simulation) -> None:
    cluster.create("db", spec("db"))
    cluster.create("web", spec("web", on("db", "healthy")))
    cluster.work()
    cluster.fails = lambda task: task.service_id == "web" and task.spec_version.index == 2
    change(cluster, ("web", spec("web", on("db", "healthy"), image="x:2")))
    cluster.work(rounds=1)
    cluster.commit(Put(respecified(cluster.service("db"), spec("db", image="x:2"))))
    cluster.advance(30)
    status = cluster.service("web").update_status
    assert status is not None
    assert (status.state, images(cluster, "web")) == ("rollback_completed", [1, 1])


def test_one_that_is_scaled_to_nothing_holds_nobody(cluster: Simulation) -> None:
    cluster.create("web", spec("web", on("db", "healthy"), on("init", "completed")))
    cluster.create("db", spec("db", replicas=0))
    cluster.create("init", spec("init", replicas=0))
    cluster.work()
    assert states(cluster, "web") == ["running"] * 2


@pytest.mark.parametrize("follows", [True, False])
def test_new_tasks_follow_an_update_where_that_is_wanted(cluster: Simulation, follows: bool) -> None:
    cluster.create("db", spec("db"))
    cluster.create("web", spec("web", on("db", "healthy", restart=follows)))
    cluster.work()
    before = {task.id for task in cluster.running("web")}
    change(cluster, ("db", replace(spec("db"), labels={**STACK, "a": "b"})))
    cluster.advance(10)
    assert {task.id for task in cluster.running("web")} == before, "no task of db was replaced"
    change(cluster, ("db", spec("db", image="x:2")))
    cluster.advance(20)
    after = {task.id for task in cluster.running("web")}
    assert (len(after), before.isdisjoint(after), before == after) == (2, follows, not follows)
    cluster.advance(20)
    assert {task.id for task in cluster.running("web")} == after


@pytest.mark.parametrize("seed", range(20))
def test_a_new_leader_goes_on_where_the_old_one_stopped(seed: int) -> None:
    cluster, chance = Simulation(seed), Random(seed)
    cluster.add_node("node0")
    order = ["web", "api", "db"]
    specs = {
        "db": spec("db"),
        "api": spec("api", on("db", "healthy", restart=True)),
        "web": spec("web", on("api"), on("db")),
    }
    chance.shuffle(order)

    def kill() -> None:
        if chance.random() < 0.3:
            cluster.queue = WorkQueue(all_loops(cluster.new_id))
            cluster.queue.start(cluster.view)

    cluster.interrupt = kill
    started: list[str] = []
    for name in order:
        cluster.create(name, specs[name])
    for _ in range(100):
        for task in list(cluster.view.all(Task)):
            cluster.step(task)
            if (present := cluster.view.get(Task, task.id)) and present.status.state is TaskState.RUNNING:
                started.append(present.service_id)
        cluster.settle()
    assert list(dict.fromkeys(started)) == ["db", "api", "web"]
    change(cluster, *((name, replace(given, task_template=template("x:2"))) for name, given in specs.items()))
    cluster.advance(60)
    for name in specs:
        [version] = set(images(cluster, name))
        assert version == cluster.service(name).spec_version.index


class Counting(LiveView):
    looked = 0

    def find(self, kind: Any, index: str, key: str) -> Any:
        found = super().find(kind, index, key)
        type(self).looked += len(found)
        return found


def test_a_look_costs_the_same_however_many_tasks_there_are(cluster: Simulation) -> None:
    cluster.create("db", spec("db", replicas=100))
    cluster.create("web", spec("web", on("db", "healthy")))
    view = Counting(cluster.view._tables, cluster.now)
    web = view.get(Service, "web")
    assert web is not None
    assert unmet(view, web) == on("db", "healthy")
    assert Counting.looked == 1, "the service db, and none of its tasks"
    assert health(view, cluster.service("db")).wanted == 100
    assert Counting.looked == 1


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
        assert health(cluster.view, cluster.service("migrate")).done == 0
        run_migration(cluster, TaskState.COMPLETE)
        status = health(cluster.view, cluster.service("migrate"))
        assert (status.state, status.done, status.ready, status.wanted) == ("well", 1, 1, 1)


def test_earlier_completion_of_restored_version_does_not_release_dependents(cluster: Simulation) -> None:
    first, second = (spec("migrate", image=image, replicas=1, condition="none") for image in ("x:1", "x:2"))
    cluster.create("migrate", first)
    run_migration(cluster, TaskState.COMPLETE)
    cluster.update("migrate", second)
    run_migration(cluster, TaskState.COMPLETE)
    cluster.update("migrate", first)
    run_migration(cluster, TaskState.FAILED)
    cluster.create("web", spec("web", on("migrate", "completed")))
    cluster.advance(10)
    assert health(cluster.view, cluster.service("migrate")).state == "failed"
    assert cluster.running("web") == []
