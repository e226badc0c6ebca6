"""Tests that the tasks which resume after a boot wait for their dependencies, and when they stop waiting."""

import pytest
from msgspec.structs import replace

from common.compose.names import COMPOSE_MODE_LABEL, READY_TIMEOUT_LABEL
from common.model import Cluster, ClusterSpec, ServiceMode, ServiceSpec, Task, TaskState, TaskStatus
from common.model.node import Orchestration
from common.model.service import Dependency, Global, Placement, ReplicatedJob, TaskRestartPolicy
from common.reasons import Reason
from manager.api.task_messages import task_status_message
from manager.store.base import PutObject
from tests.simulation.cluster import Simulation, template
from tests.simulation.worker import Behavior, Fault

READY_TIMEOUT = 60  # seconds
START_TIME = 20  # seconds, of the database
HEALTHY_DB = Dependency(service="db", condition="healthy")
SHUT_DOWN = TaskStatus(state=TaskState.SHUTDOWN, message="stopped").with_reason(Reason.NODE_SHUT_DOWN)
BOOT_STATUSES = {
    "shutdown": SHUT_DOWN,
    "shutdown of version 0.4.0": TaskStatus(state=TaskState.SHUTDOWN, message="node was shut down"),
    "power failure": TaskStatus(state=TaskState.FAILED, err="failed").with_reason(Reason.NODE_FAILED),
}
CRASHED = TaskStatus(state=TaskState.FAILED, err="task: non-zero exit (1)")


class Site(Simulation):
    """Runs a slow database on node "a", and a site that depends on it."""

    def __init__(self, web_node: str = "a", dependency: Dependency = HEALTHY_DB) -> None:
        super().__init__()
        self.db_behavior = Behavior(start_time=START_TIME)
        self.add_node("a")
        self.add_node("b")
        self.create("db", self._build_spec("db", "a"))
        if dependency.service == "migrate":
            job = ServiceMode(replicated_job=ReplicatedJob())
            self.create("migrate", replace(self._build_spec("migrate", "a", HEALTHY_DB), mode=job))
        self.create("web", self._build_spec("web", web_node, dependency))
        self.wait(START_TIME + 5)
        assert self.running("web")

    def _build_spec(self, name: str, node: str, *dependencies: Dependency) -> ServiceSpec:
        return ServiceSpec(
            name=name,
            labels={COMPOSE_MODE_LABEL: "", READY_TIMEOUT_LABEL: str(READY_TIMEOUT)},
            task_template=template(placement=Placement(constraints=[f"node.id=={node}"])),
            depends_on=[*dependencies],
        )

    def behavior(self, task: Task) -> Behavior:
        if task.service_id == "migrate":
            return Behavior(fault=Fault(TaskState.RUNNING, result=TaskState.COMPLETE))
        return self.db_behavior if task.service_id == "db" else Behavior()

    def leader_age(self) -> float:
        return 1000.0

    def wait(self, seconds: int) -> None:
        for _ in range(seconds):
            self.advance(1)

    def end_tasks(self, status: TaskStatus, *services: str) -> None:
        tasks = [task for service in services for task in self.running(service)]
        self.commit(*(PutObject(replace(task, status=replace(status, timestamp=self.now))) for task in tasks))

    def require_start_after(self, seconds: int) -> None:
        self.wait(seconds - 2)
        assert not self.running("web")
        self.wait(6)
        assert self.running("web")


@pytest.mark.parametrize("cause", BOOT_STATUSES)
def test_task_waits_until_its_dependency_is_healthy(cause: str) -> None:
    site = Site()
    site.end_tasks(BOOT_STATUSES[cause], "db", "web")
    site.wait(3)
    assert (
        site.health().reason == task_status_message(site.view, site.tasks("web")[-1]) == "waiting for db to be healthy"
    )
    site.require_start_after(START_TIME - 3)


@pytest.mark.parametrize("limit", [0, 1])
def test_task_waits_without_task_history(limit: int) -> None:
    site = Site()
    spec = ClusterSpec(orchestration=Orchestration(task_history_retention_limit=limit))
    site.commit(PutObject(replace(site.view.get(Cluster, "cluster"), spec=spec)))
    site.end_tasks(SHUT_DOWN, "db", "web")
    site.require_start_after(START_TIME)
    assert len(site.tasks("web")) == 1


def test_dependency_that_only_has_to_start_need_not_be_healthy() -> None:
    site = Site(dependency=Dependency(service="db"))
    site.end_tasks(SHUT_DOWN, "db", "web")
    site.wait(2)
    assert site.running("web")
    assert not site.running("db")


def test_completed_job_does_not_run_again_but_its_dependency_is_awaited() -> None:
    site = Site(dependency=Dependency(service="migrate", condition="completed"))
    completed = site.tasks("migrate")
    site.end_tasks(SHUT_DOWN, "db", "web")
    site.require_start_after(START_TIME)
    assert site.tasks("migrate") == completed


def test_wait_ends_after_the_ready_timeout() -> None:
    site = Site()
    site.db_behavior = Behavior(start_time=10 * READY_TIMEOUT)
    site.end_tasks(SHUT_DOWN, "db", "web")
    site.change_leader()
    site.require_start_after(READY_TIMEOUT)


@pytest.mark.parametrize("event", ["stop", "removal", "crash loop"])
def test_wait_ends_if_the_dependency_is_no_longer_starting(event: str) -> None:
    site = Site()
    if event == "crash loop":
        site.db_behavior = Behavior(fault=Fault(TaskState.STARTING))
    site.end_tasks(SHUT_DOWN, "db", "web")
    site.wait(1)
    assert not site.running("web")

    if event == "stop":
        site.commit(PutObject(replace(site.service("db"), stopped=True)))
    elif event == "removal":
        site.remove("db")
    site.wait(START_TIME - 2)
    assert site.running("web")


def test_status_of_a_dependency_from_before_the_boot_is_not_trusted() -> None:
    site = Site()
    site.end_tasks(SHUT_DOWN, "web")
    site.wait(3)
    site.end_tasks(SHUT_DOWN, "db")
    site.require_start_after(START_TIME)


def test_dependency_that_kept_running_on_another_node_delays_nothing() -> None:
    site = Site(web_node="b")
    site.end_tasks(SHUT_DOWN, "web")
    site.wait(1)
    assert site.running("web")


def test_server_that_boots_first_waits_for_a_dependency_on_the_other() -> None:
    site = Site(web_node="b")
    site.leader_age = lambda: 1.0
    site.change_leader()
    site.end_tasks(SHUT_DOWN, "web")
    site.wait(5)
    site.set_node("a", state="down")
    site.wait(15)
    site.set_node("a", state="ready")
    site.settle()
    site.end_tasks(SHUT_DOWN, "db")
    site.require_start_after(START_TIME)


def test_global_task_that_was_given_up_during_the_reboot_waits_too() -> None:
    site = Site()
    spec = site.service("web").spec
    no_restart = replace(spec.task_template, restart_policy=TaskRestartPolicy(condition="none"))
    site.remove("web")
    site.create("agent", replace(spec, task_template=no_restart, mode=ServiceMode(global_=Global())))
    site.wait(5)
    site.set_node("a", state="down")
    site.wait(30)
    [lost] = site.tasks("agent")

    site.set_node("a", state="ready")
    site.settle()
    site.commit(PutObject(replace(site.view.get(Task, lost.id), status=SHUT_DOWN)))
    site.end_tasks(SHUT_DOWN, "db")
    site.wait(START_TIME - 2)
    assert not site.running("agent")
    site.wait(6)
    assert site.running("agent")


def test_dependency_whose_node_has_long_been_down_delays_nothing() -> None:
    site = Site(web_node="b")
    site.set_node("a", state="down")
    site.advance(2 * READY_TIMEOUT)
    site.end_tasks(SHUT_DOWN, "web")
    site.wait(1)
    assert site.running("web")


@pytest.mark.parametrize("has_booted", [True, False])
def test_crashed_task_waits_only_for_a_dependency_that_has_booted(has_booted: bool) -> None:
    site = Site(web_node="b")
    site.end_tasks(SHUT_DOWN if has_booted else CRASHED, "db")
    site.end_tasks(CRASHED, "web")
    site.wait(START_TIME // 2)
    assert bool(site.running("web")) != has_booted


def test_optional_dependency_is_awaited_while_it_starts() -> None:
    site = Site(dependency=replace(HEALTHY_DB, required=False))
    site.end_tasks(SHUT_DOWN, "db", "web")
    site.require_start_after(START_TIME)


@pytest.mark.parametrize("is_required", [True, False])
@pytest.mark.parametrize("dependency", [HEALTHY_DB, Dependency(service="migrate", condition="completed")])
def test_unhealthy_dependency_is_awaited_only_if_it_is_required(dependency: Dependency, is_required: bool) -> None:
    site = Site(dependency=replace(dependency, required=is_required))
    site.end_tasks(SHUT_DOWN, "db", "web")
    site.wait(3)

    unhealthy = TaskStatus(timestamp=site.now, state=TaskState.RUNNING, err="unhealthy container", healthy=False)
    site.commit(PutObject(replace(site.tasks("db")[-1], status=unhealthy.with_reason(Reason.UNHEALTHY))))
    site.wait(3)
    assert bool(site.running("web")) != is_required
