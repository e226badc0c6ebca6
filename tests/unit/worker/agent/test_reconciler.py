"""Tests the task lifecycle event by event, and properties that must hold for any order of events."""

from datetime import UTC, datetime, timedelta

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from common.compose.names import COMPOSE_MODE_LABEL
from common.model import ContainerStatus, Task, TaskState, TaskStatus, Version
from common.model.service import CONTINUE, ConfigReference, SecretReference
from common.model.stop_reason import StopReason
from common.model.task import RESTARTING_MESSAGE
from common.protocol.wire import Assignments
from common.reasons import Reason
from tests.harness.tasks import make_assignments, network, observed_container, task
from worker.agent.base import ContainerPhase, ObservedContainer
from worker.agent.tasks.actions import TaskAction, TaskActionKind, TaskActionResult
from worker.agent.tasks.reconciler import TaskReconciler
from worker.agent.tasks.rules import TrackedTask, build_task_status, next_status

NOW = datetime(2024, 5, 1, tzinfo=UTC)
S = TaskState


class ReconcilerHarness:
    """A reconciler and its pending actions. `run` completes a task's next action."""

    def __init__(self, found: dict[str, ObservedContainer] | None = None) -> None:
        self.reconciler = TaskReconciler(found or {})
        self.pending: list[TaskAction] = []
        self.states: dict[str, list[TaskState]] = {}
        self.errors: dict[str, str] = {}
        self.stop_reasons: dict[str, str] = {}

    def assign(self, *tasks: Task, confirmed: bool = True, **others: dict[str, object]) -> None:
        self._record_actions(self.reconciler.assign(make_assignments(*tasks, **others), NOW))
        if confirmed:
            self._record_actions(self.reconciler.drop_orphans(NOW))

    def observe(self, id: str, container: ObservedContainer | None) -> None:
        self._record_actions(self.reconciler.on_container_change(id, container, NOW))

    def run(
        self, kind: TaskActionKind, result: ObservedContainer | None = None, *, error: str = "", id: str = "t1"
    ) -> None:
        action = next(a for a in self.pending if a.task_id == id)
        assert action.kind is kind
        self.pending.remove(action)
        self._record_actions(
            self.reconciler.finish_action(TaskActionResult(action=action, observed=result, error=error), NOW)
        )

    def start_task(self, assigned_task: Task | None = None, **health: str) -> None:
        self.assign(assigned_task or task())
        self.run(TaskActionKind.PREPARE, observed_container())
        self.run(TaskActionKind.START, observed_container(phase=ContainerPhase.RUNNING, pid=7, **health))

    def _record_actions(self, actions: list[TaskAction]) -> None:
        self.pending += actions
        check_invariants(self.reconciler)
        for id, status in self.reconciler.take_status_changes().items():
            self.states.setdefault(id, []).append(status.state)
            self.errors[id] = status.err
            self.stop_reasons[id] = status.stop_reason

    @property
    def kinds(self) -> list[TaskActionKind]:
        return [action.kind for action in self.pending]


def test_a_task_is_prepared_started_and_runs() -> None:
    harness = ReconcilerHarness()
    harness.start_task()
    assert harness.states["t1"] == [S.PREPARING, S.STARTING, S.RUNNING]
    assert harness.pending == []


@pytest.mark.parametrize(
    ("observation", "reason"),
    [
        ({"exit_code": 1}, ""),
        ({"exit_unknown": True}, ""),
        ({"fencing_reason": "managers are unreachable"}, StopReason.FENCED),
        ({"stopped_by_shutdown": True}, StopReason.NODE_SHUTDOWN),
        ({"manually_stopped": True}, StopReason.CONTAINER_STOPPED),
        ({"failure": "post_start command failed"}, StopReason.POST_START_FAILED),
        ({"has_lost_namespace": True}, StopReason.NAMESPACE_LOST),
    ],
)
def test_exit_has_a_stop_reason_only_if_something_stopped_the_task(observation: dict, reason: str) -> None:
    harness = ReconcilerHarness()
    harness.start_task()
    harness.observe("t1", observed_container(phase=ContainerPhase.EXITED, **observation))
    assert harness.stop_reasons["t1"] == reason


def test_failed_actions_have_a_stop_reason() -> None:
    rejected = ReconcilerHarness()
    rejected.assign(task())
    rejected.run(TaskActionKind.PREPARE, error="no such image")
    assert rejected.stop_reasons["t1"] == StopReason.REJECTED

    unstarted = ReconcilerHarness()
    unstarted.assign(task())
    unstarted.run(TaskActionKind.PREPARE, observed_container())
    unstarted.run(TaskActionKind.START, error="port is already allocated")
    assert unstarted.stop_reasons["t1"] == StopReason.START_FAILED


@pytest.mark.parametrize("own_reason", ["", "volume_not_local"])
def test_requested_stop_has_a_reason_only_if_the_node_requested_it(own_reason: str) -> None:
    harness = ReconcilerHarness()
    harness.start_task()
    harness.assign(msgspec.structs.replace(task(), desired_state=S.SHUTDOWN, stop_reason=own_reason))
    harness.run(TaskActionKind.STOP, observed_container(phase=ContainerPhase.EXITED, stopped_by_daemon=True))
    assert (harness.states["t1"][-1], harness.stop_reasons["t1"]) == (S.SHUTDOWN, own_reason)


def test_unhealthy_task_is_reported_as_such_if_the_daemon_restarts_during_its_stop() -> None:
    exited = observed_container(phase=ContainerPhase.EXITED, health="unhealthy", stopped_by_daemon=True)
    harness = ReconcilerHarness({"t1": exited})
    harness.assign(task())
    assert (harness.states["t1"][-1], harness.stop_reasons["t1"]) == (S.FAILED, StopReason.UNHEALTHY)


def test_task_stopped_by_its_node_is_reported_as_shutdown() -> None:
    """The task is then replaced regardless of its restart policy."""
    for exit_code in (0, 143):
        harness = ReconcilerHarness()
        harness.start_task()
        harness.observe(
            "t1",
            observed_container(
                phase=ContainerPhase.EXITED, exit_code=exit_code, fencing_reason="managers are unreachable"
            ),
        )
        assert (harness.states["t1"][-1], harness.errors["t1"]) == (S.SHUTDOWN, "managers are unreachable")


@pytest.mark.parametrize(
    ("assigned", "state"),
    [
        (task(), S.SHUTDOWN),
        (task(desired=S.SHUTDOWN), S.SHUTDOWN),
        (msgspec.structs.replace(task(desired=S.COMPLETE), job_iteration=Version(index=1)), S.FAILED),
    ],
    ids=["service", "replaced meanwhile", "job"],
)
def test_status_after_a_boot_records_the_shutdown_as_its_reason(assigned: Task, state: TaskState) -> None:
    container = observed_container(phase=ContainerPhase.EXITED, stopped_by_shutdown=True)
    reconciler = TaskReconciler({"t1": container})
    reconciler.assign(make_assignments(assigned), NOW)
    status = reconciler.take_status_changes()["t1"]
    assert (status.state, status.reason) == (state, Reason.NODE_SHUT_DOWN)


def test_desired_ready_prepares_the_container_without_starting_it() -> None:
    harness = ReconcilerHarness()
    harness.assign(task(desired=S.READY))
    harness.run(TaskActionKind.PREPARE, observed_container())
    assert harness.states["t1"][-1] is S.READY
    assert harness.pending == []
    harness.assign(task())
    assert harness.kinds == [TaskActionKind.START]


@pytest.mark.parametrize(
    ("code", "oom", "state", "error"),
    [
        (0, False, S.COMPLETE, ""),
        (1, False, S.FAILED, "task: non-zero exit (1)"),
        (
            137,
            True,
            S.FAILED,
            "task: non-zero exit (137): out of memory (the node ran out: `shoal status` names the largest consumer)",
        ),
    ],
)
def test_the_exit_code_decides_how_a_task_ends(code: int, oom: bool, state: TaskState, error: str) -> None:
    harness = ReconcilerHarness()
    harness.start_task()
    harness.observe("t1", observed_container(phase=ContainerPhase.EXITED, exit_code=code, oom_killed=oom))
    assert harness.states["t1"][-1] is state
    assert harness.errors["t1"] == error
    assert harness.pending == []


def test_shutdown_keeps_the_stopped_container_until_task_is_unassigned() -> None:
    harness = ReconcilerHarness()
    harness.start_task()
    harness.assign(task(desired=S.SHUTDOWN))
    harness.run(TaskActionKind.STOP, observed_container(phase=ContainerPhase.EXITED, exit_code=137))
    assert harness.states["t1"][-1] is S.SHUTDOWN
    assert harness.errors["t1"] == ""
    assert harness.pending == []
    harness.assign()
    harness.run(TaskActionKind.REMOVE)
    assert "t1" not in harness.reconciler


def test_unassigned_running_task_is_stopped_then_removed() -> None:
    harness = ReconcilerHarness()
    harness.start_task()
    harness.assign()
    harness.run(TaskActionKind.STOP, observed_container(phase=ContainerPhase.EXITED))
    harness.run(TaskActionKind.REMOVE)
    assert list(harness.states["t1"])[-1] is S.RUNNING
    assert "t1" not in harness.reconciler


def test_shutdown_while_preparing_waits_for_the_preparation() -> None:
    harness = ReconcilerHarness()
    harness.assign(task())
    harness.assign(task(desired=S.SHUTDOWN))
    assert harness.kinds == [TaskActionKind.PREPARE]
    harness.run(TaskActionKind.PREPARE, observed_container())
    assert harness.states["t1"][-1] is S.SHUTDOWN
    assert harness.pending == []


def test_task_assigned_as_shutdown_gets_no_container() -> None:
    harness = ReconcilerHarness()
    harness.assign(task(desired=S.SHUTDOWN))
    assert harness.states["t1"] == [S.SHUTDOWN]
    assert harness.pending == []


def test_a_failed_preparation_rejects_and_a_failed_start_fails() -> None:
    harness = ReconcilerHarness()
    harness.assign(task("a"), task("b"))
    harness.run(TaskActionKind.PREPARE, error="No such image: x", id="a")
    harness.run(TaskActionKind.PREPARE, observed_container("b"), id="b")
    harness.run(
        TaskActionKind.START,
        error="failed to create task for container: OCI runtime create failed: exec: not found",
        id="b",
    )
    assert harness.states["a"][-1] is S.REJECTED
    assert harness.errors["a"] == "No such image: x"
    assert harness.states["b"][-1] is S.FAILED
    assert harness.errors["b"] == "starting container failed: exec: not found"


def test_running_waits_for_health() -> None:
    harness = ReconcilerHarness()
    harness.start_task(health="starting")
    assert harness.states["t1"][-1] is S.STARTING
    harness.observe("t1", observed_container(phase=ContainerPhase.RUNNING, pid=7, health="healthy"))
    assert harness.states["t1"][-1] is S.RUNNING


@pytest.mark.parametrize("before", ["starting", "healthy"])
def test_an_unhealthy_container_is_stopped_and_its_task_fails(before: str) -> None:
    harness = ReconcilerHarness()
    harness.start_task(health=before)
    harness.observe("t1", observed_container(phase=ContainerPhase.RUNNING, pid=7, health="unhealthy"))
    harness.run(TaskActionKind.STOP, observed_container(phase=ContainerPhase.EXITED, exit_code=143))
    assert harness.states["t1"][-1] is S.FAILED
    assert harness.errors["t1"] == "task: non-zero exit (143): unhealthy container"


@pytest.mark.parametrize("before", ["starting", "healthy"])
def test_unhealthy_container_keeps_running_with_on_unhealthy_continue(before: str) -> None:
    """The task reports the failing check, clears it on recovery, and ends according to the exit code."""
    harness = ReconcilerHarness()
    harness.start_task(task(on_unhealthy=CONTINUE), health=before)
    harness.observe(
        "t1", observed_container(phase=ContainerPhase.RUNNING, pid=7, health="unhealthy", exit_message="no curl")
    )
    assert (harness.kinds, harness.states["t1"][-1]) == ([], S.RUNNING)
    assert harness.errors["t1"] == "unhealthy container: no curl"
    harness.observe("t1", observed_container(phase=ContainerPhase.RUNNING, pid=7, health="healthy"))
    assert harness.errors["t1"] == ""
    harness.observe("t1", observed_container(phase=ContainerPhase.RUNNING, pid=7, health="unhealthy"))
    harness.observe("t1", observed_container(phase=ContainerPhase.EXITED, health="unhealthy"))
    assert harness.states["t1"][-1] is S.COMPLETE


def test_in_place_restart_keeps_the_task_running() -> None:
    harness = ReconcilerHarness()
    harness.start_task(health="healthy")
    for health, pid, message in (("starting", 7, RESTARTING_MESSAGE), ("healthy", 8, "started")):
        harness.observe("t1", observed_container(phase=ContainerPhase.RUNNING, pid=pid, health=health))
        status = harness.reconciler.unreported_statuses()["t1"]
        assert (status.state, status.healthy, status.message, status.err) == (
            S.RUNNING,
            health == "healthy",
            message,
            "",
        )
        assert status.container_status is not None
        assert status.container_status.pid == pid
    assert harness.kinds == []


def test_health_change_during_start_is_not_lost() -> None:
    harness = ReconcilerHarness()
    harness.assign(task())
    harness.run(TaskActionKind.PREPARE, observed_container())
    harness.observe("t1", observed_container(phase=ContainerPhase.RUNNING, health="healthy"))
    harness.run(TaskActionKind.START, observed_container(phase=ContainerPhase.RUNNING, health="starting"))
    assert harness.states["t1"][-1] is S.RUNNING


def test_exit_during_start_is_not_lost() -> None:
    harness = ReconcilerHarness()
    harness.assign(task())
    harness.run(TaskActionKind.PREPARE, observed_container())
    harness.observe("t1", observed_container(phase=ContainerPhase.EXITED, exit_code=3))
    harness.run(TaskActionKind.START, observed_container(phase=ContainerPhase.RUNNING))
    assert harness.states["t1"][-1] is S.FAILED
    assert harness.pending == []


def test_start_error_after_exit_is_ignored() -> None:
    harness = ReconcilerHarness()
    harness.assign(task())
    harness.run(TaskActionKind.PREPARE, observed_container())
    harness.observe("t1", observed_container(phase=ContainerPhase.EXITED, exit_code=0))
    harness.run(TaskActionKind.START, error="no such process")
    assert harness.states["t1"][-1] is S.COMPLETE


def test_container_observed_during_prepare_is_ignored() -> None:
    harness = ReconcilerHarness()
    harness.assign(task())
    harness.observe("t1", observed_container())
    harness.run(TaskActionKind.PREPARE, error="no space")
    assert harness.states["t1"] == [S.PREPARING, S.REJECTED]
    assert harness.reconciler.started_container_id("t1") is None


def test_externally_removed_container_fails_its_task() -> None:
    harness = ReconcilerHarness()
    harness.start_task()
    harness.observe("t1", None)
    assert harness.states["t1"][-1] is S.FAILED
    assert harness.errors["t1"] == "the task's container no longer exists"


@pytest.mark.parametrize("found", [{}, {"t1": observed_container()}], ids=["missing", "never started"])
def test_restored_disk_reports_a_lost_container(found: dict[str, ObservedContainer]) -> None:
    reconciler = TaskReconciler(found)
    reconciler.assign(make_assignments(task(state=S.RUNNING)), NOW)

    status = reconciler.take_status_changes()["t1"]
    assert status.state is S.FAILED
    assert status.reason == Reason.CONTAINER_LOST


@pytest.mark.parametrize("reported_state", [S.ASSIGNED, S.RUNNING])
def test_a_new_daemon_adopts_running_containers(reported_state: TaskState) -> None:
    harness = ReconcilerHarness({"t1": observed_container(phase=ContainerPhase.RUNNING, pid=7)})
    harness.assign(task(state=reported_state), confirmed=False)
    assert harness.pending == []
    assert harness.reconciler.started_container_id("t1") == "container-of-t1"
    assert harness.states.get("t1", [S.RUNNING])[-1] is S.RUNNING


def test_a_new_daemon_reports_containers_that_ended_meanwhile() -> None:
    harness = ReconcilerHarness({"t1": observed_container(phase=ContainerPhase.EXITED, exit_code=2)})
    harness.assign(task(state=S.RUNNING))
    assert harness.states["t1"] == [S.FAILED]


def test_a_half_started_container_is_started_by_the_new_daemon() -> None:
    harness = ReconcilerHarness({"t1": observed_container()})
    harness.assign(task(state=S.STARTING))
    assert harness.kinds == [TaskActionKind.START]


def test_orphans_are_removed_once_a_manager_has_confirmed_the_tasks() -> None:
    harness = ReconcilerHarness(
        {
            "ghost": observed_container("ghost", ContainerPhase.RUNNING),
            "t1": observed_container(phase=ContainerPhase.RUNNING),
        }
    )
    harness.assign(task(), confirmed=False)
    assert harness.pending == []
    harness.assign(task(), confirmed=True)
    harness.run(TaskActionKind.STOP, observed_container("ghost", ContainerPhase.EXITED), id="ghost")
    harness.run(TaskActionKind.REMOVE, id="ghost")
    assert "ghost" not in harness.reconciler
    assert "t1" in harness.reconciler


def test_orphaned_task_is_stopped() -> None:
    harness = ReconcilerHarness()
    harness.start_task()
    harness.assign(task(state=S.ORPHANED, desired=S.SHUTDOWN))
    assert harness.kinds == [TaskActionKind.STOP]
    harness.run(TaskActionKind.STOP, observed_container(phase=ContainerPhase.EXITED))
    assert harness.pending == []


@pytest.mark.parametrize("kind", ["networks", "secrets", "configs", "accounts"])
def test_task_is_reevaluated_when_a_dependency_arrives(kind: str) -> None:
    """The other fields keep their object identity, as they do when an incremental message is merged."""
    reconciler = TaskReconciler({})
    dependent = {
        "networks": task(networks=("x",)),
        "secrets": task(secrets=[SecretReference(secret_id="x", secret_name="x")]),
        "configs": task(configs=[ConfigReference(config_id="x", config_name="x")]),
        "accounts": msgspec.structs.replace(task(), service_id="x", has_credentials=True),
    }[kind]
    before = make_assignments(dependent)
    assert reconciler.assign(before, NOW) == []
    after = msgspec.structs.replace(before, **{kind: {"x": object()}})
    assert [action.kind for action in reconciler.assign(after, NOW)] == [TaskActionKind.PREPARE]


def test_a_task_waits_for_its_secrets_and_networks() -> None:
    harness = ReconcilerHarness()
    dependent = task(networks=("n",), secrets=[SecretReference(secret_id="s", secret_name="s")])
    harness.assign(dependent, networks={"n": network("n")})
    assert harness.pending == []
    assert harness.states["t1"] == [S.ACCEPTED]


def test_status_records_when_the_task_started_running() -> None:
    later = NOW + timedelta(minutes=1)
    tracked = TrackedTask(
        task(), TaskStatus(state=S.STARTING, timestamp=NOW), observed_container(phase=ContainerPhase.RUNNING)
    )
    assert build_task_status(tracked, S.FAILED, "failed", later).up_since is None
    tracked.status = build_task_status(tracked, S.RUNNING, "started", NOW)
    assert build_task_status(tracked, S.FAILED, "failed", later).up_since == NOW
    tracked.status = TaskStatus(state=S.RUNNING, timestamp=NOW)  # reported by a daemon that did not set up_since
    assert build_task_status(tracked, S.FAILED, "failed", later).up_since == NOW


def test_statuses_that_the_manager_has_are_not_reported_again() -> None:
    harness = ReconcilerHarness()
    harness.start_task()
    status = harness.reconciler.unreported_statuses()["t1"]
    later = msgspec.structs.replace(status, timestamp=NOW - timedelta(seconds=9))
    harness.assign(msgspec.structs.replace(task(), status=later))
    assert harness.reconciler.unreported_statuses() == {}


IDS = ("a", "b", "c")
PHASES = st.sampled_from([None, *ContainerPhase])
EVENTS = st.lists(
    st.one_of(
        st.tuples(st.just("assign"), st.dictionaries(st.sampled_from(IDS), st.sampled_from([S.READY, S.RUNNING, S.SHUTDOWN, S.REMOVE]))),
        st.tuples(st.just("finish_action"), st.sampled_from(IDS), st.booleans()),
        st.tuples(st.just("observe"), st.sampled_from(IDS), PHASES, st.sampled_from(["", "starting", "healthy", "unhealthy"])),
    ),
    max_size=30,
)  # fmt: skip


class Simulation:
    """Drives a reconciler with actions that may fail, and checks its invariants after every event."""

    def __init__(self) -> None:
        self.reconciler = TaskReconciler({})
        self.containers: dict[str, ObservedContainer] = {}
        self.pending: dict[str, TaskAction] = {}
        self.order: dict[str, int] = {}

    def record_actions(self, actions: list[TaskAction]) -> None:
        check_invariants(self.reconciler)
        for action in actions:
            assert action.task_id in self.reconciler
            assert action.task_id not in self.pending, "two concurrent actions for one task"
            self.pending[action.task_id] = action
        for id, status in self.reconciler.take_status_changes().items():
            assert status.state.order >= self.order.get(id, 0), "a task state regressed"
            self.order[id] = status.state.order

    def assign(self, desired: dict[str, TaskState]) -> None:
        for id in set(self.order) - desired.keys():
            desired = {**desired, id: S.REMOVE} if id in self.reconciler and id in self.pending else desired
        self.record_actions(
            self.reconciler.assign(make_assignments(*(task(id, desired=state) for id, state in desired.items())), NOW)
        )
        for id in IDS:
            if id not in self.reconciler:
                self.order.pop(id, None)

    def finish_action(self, id: str, succeeds: bool) -> None:
        if (action := self.pending.pop(id, None)) is None:
            return
        succeeds = succeeds or action.kind in (TaskActionKind.STOP, TaskActionKind.REMOVE)
        if succeeds:
            self.apply_action(action)
        error = "" if succeeds else "action failed"
        self.record_actions(
            self.reconciler.finish_action(
                TaskActionResult(action=action, observed=self.containers.get(id) if succeeds else None, error=error),
                NOW,
            )
        )
        if id not in self.reconciler:
            self.order.pop(id, None)

    def apply_action(self, action: TaskAction) -> None:
        id = action.task_id
        if action.kind is TaskActionKind.REMOVE:
            self.containers.pop(id, None)
        elif action.kind is TaskActionKind.PREPARE:
            self.containers[id] = observed_container(id)
        elif id in self.containers:
            phase = ContainerPhase.RUNNING if action.kind is TaskActionKind.START else ContainerPhase.EXITED
            if self.containers[id].phase is not ContainerPhase.EXITED:
                self.containers[id] = observed_container(id, phase)

    def observe(self, id: str, phase: ContainerPhase | None, health: str) -> None:
        before = self.containers.get(id)
        if before is None or (
            phase is not None and list(ContainerPhase).index(phase) < list(ContainerPhase).index(before.phase)
        ):
            return
        if phase is None:
            del self.containers[id]
        else:
            self.containers[id] = observed_container(id, phase, health=health)
        self.record_actions(self.reconciler.on_container_change(id, self.containers.get(id), NOW))

    def finish_all_actions(self) -> None:
        for _ in range(20):
            for id in list(self.pending):
                self.finish_action(id, True)


@settings(deadline=None)
@given(EVENTS)
def test_states_are_monotonic_and_no_container_is_leaked(events: list[tuple[str, ...]]) -> None:
    harness = Simulation()
    for name, *arguments in events:
        getattr(harness, name)(*arguments)
    harness.record_actions(harness.reconciler.assign(Assignments(), NOW))
    harness.finish_all_actions()
    assert harness.pending == {}
    assert harness.containers == {}
    assert not any(id in harness.reconciler for id in IDS)


@settings(deadline=None)
@given(EVENTS)
def test_reconciler_converges_to_desired_state(events: list[tuple[str, ...]]) -> None:
    harness = Simulation()
    for name, *arguments in events:
        getattr(harness, name)(*arguments)
    harness.finish_all_actions()
    harness.record_actions(
        harness.reconciler.assign(make_assignments(task("fresh"), task("a", desired=S.SHUTDOWN)), NOW)
    )
    harness.finish_all_actions()
    assert harness.containers["fresh"].phase is ContainerPhase.RUNNING
    assert harness.containers.get("a", observed_container()).phase is not ContainerPhase.RUNNING


def test_running_task_with_on_change_gets_its_files_updated() -> None:
    def task_with_secret(id: str, signal: str = "SIGHUP") -> Task:
        return task(secrets=[SecretReference(secret_id=id, secret_name="key")], on_change=signal)

    harness = ReconcilerHarness()
    harness.assign(task_with_secret("1"), secrets={"1": object()})
    harness.run(TaskActionKind.PREPARE, observed_container())
    harness.run(TaskActionKind.START, observed_container(phase=ContainerPhase.RUNNING))
    assert harness.pending == []
    harness.assign(task_with_secret("2"))
    assert harness.pending == [], "the new secret has not arrived yet"
    harness.assign(task_with_secret("2"), secrets={"2": object()})
    harness.assign(task_with_secret("3"), secrets={"3": object()})
    harness.run(TaskActionKind.RENEW, observed_container(phase=ContainerPhase.RUNNING))
    harness.run(TaskActionKind.RENEW, observed_container(phase=ContainerPhase.RUNNING))
    assert harness.pending == []

    restarted = ReconcilerHarness({"t1": observed_container(phase=ContainerPhase.RUNNING)})
    restarted.assign(task_with_secret("3"), secrets={"3": object()})
    assert restarted.kinds == [TaskActionKind.RENEW], "the file contents are unknown after a daemon restart"
    restarted.run(TaskActionKind.RENEW, error="no space")
    assert (restarted.states["t1"][-1], restarted.kinds) == (S.RUNNING, [TaskActionKind.RENEW])
    assert restarted.pending[0].delay > 0
    assert restarted.reconciler.unreported_statuses()["t1"].reload_error == "no space"

    restarted.run(TaskActionKind.RENEW, observed_container(phase=ContainerPhase.RUNNING))
    assert (restarted.pending, restarted.reconciler.unreported_statuses()["t1"].reload_error) == ([], "")


def test_terminated_task_releases_its_networks() -> None:
    """The service may have moved to other networks, and a new network may need the subnet."""
    harness = ReconcilerHarness()
    dependencies = {"networks": {"n": network("n")}}
    harness.assign(task(networks=("n",)), **dependencies)
    harness.run(TaskActionKind.PREPARE, observed_container())
    harness.run(TaskActionKind.START, observed_container(phase=ContainerPhase.RUNNING, pid=7))
    harness.assign(task(networks=("n",), desired=S.SHUTDOWN), **dependencies)
    assert harness.reconciler.networks_in_use() == {"n"}
    harness.run(TaskActionKind.STOP, observed_container(phase=ContainerPhase.EXITED))
    assert harness.reconciler.networks_in_use() == set()


def check_invariants(reconciler) -> None:
    for task_id, tracked in reconciler._tasks.items():
        assert tracked.pending_action is None or tracked.pending_action.task_id == task_id
        assert tracked.task is None or tracked.task.id == task_id
        assert tracked.task is None or tracked.status.state.order >= tracked.task.status.state.order


@pytest.mark.parametrize(("code", "state"), [(0, S.COMPLETE), (137, S.FAILED)])
@pytest.mark.parametrize(
    ("mode", "command", "is_honored"),
    [
        ("true", "stop", True),
        ("true", "kill", False),
        ("development", "stop", True),
        ("development", "kill", True),
        ("", "stop", False),
    ],
)
def test_manual_stop_is_reported_if_the_policy_honors_it(
    mode: str, command: str, is_honored: bool, code: int, state: TaskState
) -> None:
    assigned = msgspec.structs.replace(task(), service_annotations={COMPOSE_MODE_LABEL: mode} if mode else {})
    is_held = command == "stop"
    exited = observed_container(phase=ContainerPhase.EXITED, exit_code=code, manually_stopped=True, is_held=is_held)
    status = next_status(TrackedTask(assigned, TaskStatus(state=S.RUNNING), exited), NOW)
    assert status.state is state
    assert (status.reason == Reason.STOPPED_BY_USER) == is_honored


def test_task_starts_only_when_the_owner_of_its_namespace_runs() -> None:
    harness = ReconcilerHarness()
    harness.assign(task())
    harness.run(TaskActionKind.PREPARE, observed_container(awaited_service="shop_db"))
    assert harness.kinds == []
    assert "waiting for service shop_db" in harness.errors["t1"]

    harness.observe("t1", observed_container())
    assert (harness.kinds, harness.errors["t1"]) == ([TaskActionKind.START], "")


def test_start_is_repeated_if_the_owner_stopped_just_before_it() -> None:
    harness = ReconcilerHarness()
    harness.assign(task())
    harness.run(TaskActionKind.PREPARE, observed_container())
    harness.run(TaskActionKind.START, observed_container(awaited_service="shop_vpn"))
    assert harness.kinds == []
    assert "waiting for service shop_vpn to run and be healthy" in harness.errors["t1"]

    harness.observe("t1", observed_container())
    harness.run(TaskActionKind.START, observed_container(phase=ContainerPhase.RUNNING, health="starting"))
    assert (harness.states["t1"][-1], harness.errors["t1"]) == (S.STARTING, "")


@pytest.mark.parametrize(("is_stopped", "state"), [(True, S.FAILED), (False, S.COMPLETE)])
def test_job_that_is_stopped_for_its_owner_has_not_completed(is_stopped: bool, state: TaskState) -> None:
    job = msgspec.structs.replace(task(), job_iteration=Version(index=1))
    exited = observed_container(phase=ContainerPhase.EXITED, has_lost_namespace=True, stopped_by_daemon=is_stopped)
    assert next_status(TrackedTask(job, TaskStatus(state=S.RUNNING), exited), NOW).state is state


def test_task_that_has_lost_its_namespace_is_replaced_even_if_the_new_owner_exits() -> None:
    harness = ReconcilerHarness()
    harness.start_task()
    harness.observe("t1", observed_container(phase=ContainerPhase.RUNNING, has_lost_namespace=True))
    harness.run(TaskActionKind.STOP, observed_container(phase=ContainerPhase.EXITED, exit_code=137))
    assert harness.states["t1"][-1] is S.SHUTDOWN


def test_task_of_an_earlier_release_reports_whether_it_writes_to_a_mount() -> None:
    status = TaskStatus(state=S.RUNNING, timestamp=NOW, container_status=ContainerStatus(container_id="c1"))
    tracked = TrackedTask(task(), status, observed_container(phase=ContainerPhase.RUNNING, stateless=True))
    tracked.status = next_status(tracked, NOW)
    assert tracked.status == msgspec.structs.replace(status, has_writable_mount=False)
    assert next_status(tracked, NOW) is None


@pytest.mark.parametrize("desired_state", [S.RUNNING, S.SHUTDOWN])
@pytest.mark.parametrize("health", ["", "starting", "healthy", "unhealthy"])
@pytest.mark.parametrize("has_pending_hooks", [False, True])
@pytest.mark.parametrize("reason", ["", Reason.POST_START, Reason.OWNER_WAIT])
def test_status_of_a_starting_task_settles(desired_state, health, has_pending_hooks, reason) -> None:
    """The reconciler applies the rules until none changes the status, so two that undo each other would hang the daemon."""
    labels = {COMPOSE_MODE_LABEL: "true"}
    tracked = TrackedTask(
        task=msgspec.structs.replace(task(), desired_state=desired_state, service_annotations=labels),
        status=TaskStatus(state=S.STARTING).with_reason(reason),
        observed=observed_container(
            phase=ContainerPhase.RUNNING, health=health, is_post_start_pending=has_pending_hooks
        ),
    )

    for _ in range(10):
        tracked.status = next_status(tracked, NOW) or tracked.status

    assert next_status(tracked, NOW) is None
