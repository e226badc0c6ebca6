"""Tests restart backoff for crash-looping tasks, and the status that users see during it, in virtual time."""

from datetime import timedelta
from itertools import groupby, pairwise

import pytest
from msgspec.structs import replace

from common.compose.names import COMPOSE_MODE_LABEL, STACK_LABEL
from common.model import SECOND, Cluster, ServiceMode, ServiceSpec, Task, TaskState
from common.model.node import ClusterSpec, Orchestration
from common.model.service import Dependency, Replicated, TaskRestartPolicy
from common.reasons import Reason
from manager.api import serializers
from manager.state.status.problems import find_task_problem
from manager.store.base import PutObject
from tests.simulation.cluster import Simulation, template
from tests.simulation.volumes import volume_service_spec

MINUTE, HOUR = 60, 3600


@pytest.fixture
def cluster() -> Simulation:
    sim = Simulation()
    sim.add_node("node0")
    return sim


def spec(image: str = "web:1", delay: int = 5) -> ServiceSpec:
    task = template(image, restart_policy=TaskRestartPolicy(delay=delay * SECOND))
    return ServiceSpec(name="web", task_template=task, mode=ServiceMode(replicated=Replicated(replicas=1)))


def restart_intervals(cluster: Simulation, seconds: float) -> list[float]:
    """Advance by `seconds` and return the intervals in seconds between consecutive task exits."""
    exit_times = {}
    end = cluster.now.timestamp() + seconds
    while cluster.now.timestamp() < end:
        cluster.advance(1)
        exited = [task for task in cluster.tasks("web") if task.status.state.terminal]
        exit_times |= {task.id: task.status.timestamp.timestamp() for task in exited}
    timestamps = [exit_times[id] for id in sorted(exit_times)]
    return [round(after - before) for before, after in pairwise(timestamps)]


@pytest.mark.parametrize("state", [TaskState.REJECTED, TaskState.FAILED])
def test_tasks_that_never_start_back_off_exponentially(cluster: Simulation, state: TaskState) -> None:
    cluster.rejects = lambda task: state == TaskState.REJECTED
    cluster.fails = lambda task: True
    cluster.create("web", spec())
    assert restart_intervals(cluster, 40 * MINUTE) == [5] * 8 + [10, 20, 40, 80, 160, *[300] * 6]


def test_project_tasks_restart_immediately_then_back_off(cluster: Simulation) -> None:
    """This matches Docker Compose. The service is reported as failing only after a grace period."""
    cluster.fails = lambda task: True
    cluster.create("web", replace(spec(), task_template=template(), labels={COMPOSE_MODE_LABEL: "true"}))
    cluster.advance(3)
    assert cluster.health().state == "troubled"
    assert restart_intervals(cluster, 30)[-4:] == [2, 4, 8, 16]
    assert cluster.health().state == "failing"


def test_briefly_running_tasks_do_not_make_service_healthy(cluster: Simulation) -> None:
    cluster.create("web", spec(delay=1))
    cluster.work()
    history = []
    for _ in range(4):
        cluster.report(cluster.running("web")[0], TaskState.FAILED)
        for _ in range(5):
            cluster.advance(1)
            history.append(cluster.health())
    assert any(health.running for health in history)
    assert [state for state, _ in groupby(health.state for health in history)] == ["troubled", "failing"]
    cluster.advance(10)
    assert cluster.health().state == "well"


def test_clock_set_back_only_restarts_the_restart_delay(cluster: Simulation) -> None:
    cluster.create("web", spec(delay=20))
    cluster.work()
    cluster.report(cluster.running("web")[0], TaskState.FAILED)
    cluster.advance(1)
    assert not cluster.running("web")
    cluster.now -= timedelta(hours=1)
    cluster.advance(21)
    assert cluster.running("web")


def test_delay_above_backoff_cap_is_unchanged(cluster: Simulation) -> None:
    cluster.rejects = lambda task: True
    cluster.create("web", spec(delay=HOUR))
    cluster.advance(12 * HOUR - 1)
    assert cluster.tasks("web")[-1].consecutive_restarts == 12


def test_backoff_applies_with_zero_delay(cluster: Simulation) -> None:
    cluster.rejects = lambda task: True
    cluster.create("web", spec(delay=0))
    cluster.advance(10 * MINUTE)
    assert cluster.tasks("web")[-1].consecutive_restarts < 20


def test_stable_task_resets_attempt_count(cluster: Simulation) -> None:
    cluster.fails = lambda task: True
    cluster.create("web", spec(delay=0))
    cluster.advance(MINUTE)
    cluster.fails = lambda task: False
    cluster.advance(5 * MINUTE)
    [running] = cluster.running("web")
    cluster.report(running, TaskState.FAILED)
    cluster.settle()
    assert cluster.tasks("web")[-1].consecutive_restarts == 1


def test_restart_delay_applies_without_task_history(cluster: Simulation) -> None:
    record = cluster.view.get(Cluster, "cluster")
    assert record is not None
    cluster.commit(
        PutObject(replace(record, spec=ClusterSpec(orchestration=Orchestration(task_history_retention_limit=0))))
    )
    cluster.create("web", spec(delay=HOUR))
    cluster.work()
    cluster.report(cluster.running("web")[0], TaskState.FAILED)
    cluster.advance(HOUR - 1)
    assert cluster.running("web") == []
    cluster.advance(2)
    assert len(cluster.running("web")) == 1


def test_a_window_shorter_than_the_delay_counts_attempts(cluster: Simulation) -> None:
    policy = TaskRestartPolicy(delay=SECOND, max_attempts=2, window=SECOND // 2)
    cluster.fails = lambda task: True
    cluster.create("web", replace(spec(), task_template=template(restart_policy=policy)))
    cluster.advance(MINUTE)
    assert len(cluster.tasks("web")) == 3


def test_spec_update_skips_restart_delay(cluster: Simulation) -> None:
    cluster.rejects = lambda task: task.spec_version.index == 1
    cluster.create("web", spec("wbe:1", delay=HOUR))
    cluster.advance(HOUR / 2)
    cluster.update("web", spec("web:1", delay=HOUR))
    cluster.advance(1)
    assert len(cluster.running("web")) == 1


def test_waiting_task_reports_previous_error_and_next_attempt_time(cluster: Simulation) -> None:
    cluster.create("web", spec(delay=MINUTE))
    first = cluster.tasks("web")[0]
    status = replace(first.status, state=TaskState.REJECTED, err="No such image: web:1", timestamp=cluster.now)
    cluster.commit(PutObject(replace(first, status=status)))
    cluster.settle()
    waiting = cluster.tasks("web")[-1]
    task_json = serializers.task_json(cluster.view, waiting)
    assert (task_json["DesiredState"], task_json["Status"]["State"]) == ("pending", "pending")
    assert task_json["Status"]["Err"] == "No such image: web:1; retrying at 00:01:00 UTC"
    cluster.advance(2 * MINUTE)
    [running] = cluster.running("web")
    assert "Err" not in serializers.task_json(cluster.view, running)["Status"]


def test_task_without_attempt_count_keeps_its_restart_delay(cluster: Simulation) -> None:
    """Versions before 0.2.0 did not count attempts. A task that they left waiting must keep its delay."""
    cluster.create("web", spec(delay=HOUR))
    cluster.work()
    cluster.report(cluster.running("web")[0], TaskState.FAILED)
    cluster.settle()
    waiting = cluster.tasks("web")[-1]
    assert isinstance(waiting, Task)
    cluster.commit(PutObject(replace(waiting, consecutive_restarts=0)))
    cluster.advance(HOUR / 2)
    assert cluster.running("web") == []


@pytest.mark.parametrize("is_declared", [True, False])
@pytest.mark.parametrize("startup_time", [0, 10])
def test_backoff_ends_when_the_database_is_back(cluster: Simulation, is_declared: bool, startup_time: int) -> None:
    labels = {STACK_LABEL: "shop"}
    database = spec() if is_declared else volume_service_spec(copies="0")
    cluster.create("db", replace(database, name="shop_db", labels=labels))
    depends_on = [Dependency(service="db")] if is_declared else []
    cluster.create("web", replace(spec(delay=0), labels=labels, depends_on=depends_on))
    cluster.advance(MINUTE)
    cluster.commit(PutObject(replace(cluster.service("db"), stopped=True)))
    cluster.fails = lambda task: task.service_id == "web"
    cluster.advance(10 * MINUTE)
    assert cluster.tasks("web")[-1].consecutive_restarts < 20

    cluster.commit(PutObject(replace(cluster.service("db"), stopped=False)))
    cluster.advance(startup_time)
    cluster.fails = lambda task: False
    cluster.advance(3)
    assert cluster.running("web")


def complete_tasks(cluster: Simulation, seconds: int) -> int:
    """Let every task of `web` exit with 0 as soon as it runs, and return the number of starts."""
    starts = 0
    for _ in range(seconds):
        cluster.advance(1)
        for task in cluster.running("web"):
            cluster.report(task, TaskState.COMPLETE)
            starts += 1
    cluster.settle()
    return starts


def project_spec(**policy: int) -> ServiceSpec:
    task = template(restart_policy=TaskRestartPolicy(condition="any", **policy))
    return replace(spec(), task_template=task, labels={COMPOSE_MODE_LABEL: "true"})


def test_project_service_that_keeps_exiting_with_zero_backs_off_to_a_minute(cluster: Simulation) -> None:
    cluster.create("web", project_spec())
    assert complete_tasks(cluster, 2 * MINUTE) <= 12
    assert complete_tasks(cluster, 10 * MINUTE) in (9, 10)
    assert (cluster.health().state, cluster.health().cause) == ("changing", Reason.KEEPS_COMPLETING)
    problem = find_task_problem(cluster.service("web"), cluster.health())
    assert problem is not None
    assert problem.level == "warning"
    assert "keeps exiting with 0" in problem.text

    cluster.advance(2 * MINUTE)
    assert cluster.health().state == "well"
    assert complete_tasks(cluster, 5) >= 4


@pytest.mark.parametrize("service_spec", [project_spec(delay=2 * SECOND), spec(delay=2)])
def test_declared_delay_does_not_grow_after_exits_with_zero(cluster: Simulation, service_spec: ServiceSpec) -> None:
    cluster.create("web", service_spec)
    assert complete_tasks(cluster, 2 * MINUTE) >= 40


def test_backoff_after_exits_with_zero_does_not_delay_dependents(cluster: Simulation) -> None:
    cluster.create("web", project_spec())
    complete_tasks(cluster, 3 * MINUTE)
    assert not cluster.running("web")
    cluster.create("app", replace(spec(), name="app", depends_on=[Dependency(service="web", condition="started")]))
    cluster.advance(1)
    assert cluster.running("app")
    assert not cluster.running("web")
