"""Tests waiting for a service to converge, and the conditions under which waiting fails."""

import time
from types import SimpleNamespace
from typing import Any

import pytest

from cli.api.errors import CliError
from cli.commands.service.ls import format_replicas
from cli.service.health import ServiceHealth, fetch_service_health
from cli.service.progress import current_tasks, format_task_progress_bars
from cli.service.watch import wait_for_service

ONE_REPLICA = {"Replicated": {"Replicas": 1}}
PollResult = tuple[str, dict[str, Any]]


class ScriptedClient:
    """Returns one (health state, update status) pair per poll, and repeats the last one."""

    clock = time

    def __init__(self, *looks: PollResult) -> None:
        self._results = list(looks)

    def get(self, path: str, **_: Any) -> Any:
        state, update = self._results.pop(0) if len(self._results) > 1 else self._results[0]
        health = {
            "State": state,
            "Why": "" if state == "well" else "exit 1",
            "Wanted": 1,
            "Ready": int(state == "well"),
        }
        return [
            {
                "Spec": {"Name": "web", "Mode": ONE_REPLICA},
                "UpdateStatus": update,
                "Health": {**health, "Done": 0, "Running": 0},
            }
        ]


@pytest.fixture(autouse=True)
def clock(monkeypatch: pytest.MonkeyPatch) -> None:
    """Advance a fake clock by one second per sleep, and require tasks to stay up for three."""
    monkeypatch.setenv("SHOAL_SERVICE_MONITOR", "3")
    now = [100.0]
    monkeypatch.setattr(time, "monotonic", lambda: now[0])
    monkeypatch.setattr(time, "sleep", lambda _: now.__setitem__(0, now[0] + 1))


def run_watcher(*results: PollResult, **options: Any) -> None:
    wait_for_service(ScriptedClient(*results), "svc", detach=False, **options)  # type: ignore[arg-type]


def test_stability_countdown_restarts_if_service_becomes_unhealthy(capsys: pytest.CaptureFixture[str]) -> None:
    run_watcher(("changing", {}), ("well", {}), ("troubled", {}), ("well", {}))
    assert capsys.readouterr().out.splitlines() == [
        "overall progress: 0 out of 1 tasks",
        "exit 1",
        "overall progress: 1 out of 1 tasks",
        "verify: Waiting 3 seconds to verify that tasks are stable...",
        "overall progress: 0 out of 1 tasks",
        "exit 1",
        "overall progress: 1 out of 1 tasks",
        "verify: Waiting 3 seconds to verify that tasks are stable...",
        "verify: Waiting 2 seconds to verify that tasks are stable...",
        "verify: Waiting 1 seconds to verify that tasks are stable...",
        "verify: Service svc converged",
    ]


@pytest.mark.parametrize("update", [{}, {"State": "updating", "Message": "update in progress"}])
def test_zero_monitor_period_waits_until_service_is_healthy(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], update: dict[str, str]
) -> None:
    monkeypatch.setenv("SHOAL_SERVICE_MONITOR", "0")
    run_watcher(("changing", update), ("well", {}))
    assert capsys.readouterr().out.splitlines() == [
        "overall progress: 0 out of 1 tasks",
        "exit 1",
        "overall progress: 1 out of 1 tasks",
        "verify: Service svc converged",
    ]


def test_unschedulable_tasks_are_reported_after_update(capsys: pytest.CaptureFixture[str]) -> None:
    message = "update completed; unschedulable tasks: 1: no suitable node"
    run_watcher(("troubled", {"State": "completed", "Message": message}))
    assert capsys.readouterr().out.splitlines()[-1] == f"verify: {message}"


def test_update_awaiting_approval_is_reported(capsys: pytest.CaptureFixture[str]) -> None:
    """The wait ends only once all tasks are up, because the service may have been scaled in the meantime."""
    paused = {"State": "paused", "Message": "the other tasks are waiting for approval"}
    run_watcher(("changing", paused), ("well", paused))
    assert "exit 1" in capsys.readouterr().out
    run_watcher(("well", paused))
    assert capsys.readouterr().out.splitlines()[-1] == "verify: the other tasks are waiting for approval"


def test_scheduled_job_prints_next_run_without_waiting(capsys: pytest.CaptureFixture[str]) -> None:
    health = {"State": "well", "Why": "", "Wanted": 0, "Ready": 0, "Done": 0, "Running": 0}
    job = {"Spec": {"Name": "save"}, "JobStatus": {"NextRun": "2999-01-01T03:00:00Z"}, "Health": health}
    wait_for_service(SimpleNamespace(clock=time, get=lambda path, **_: [job]), "svc", detach=False)  # type: ignore[arg-type]
    assert capsys.readouterr().out.startswith("next run: in ")


def test_quiet_prints_nothing(capsys: pytest.CaptureFixture[str]) -> None:
    run_watcher(("well", {}), quiet=True)
    assert capsys.readouterr().out == ""


def test_paused_failing_or_rolled_back_update_raises() -> None:
    with pytest.raises(CliError, match="service web: exit 1"):
        run_watcher(
            ("changing", {"State": "updating"}), ("failing", {"State": "updating"}), ("failed", {"State": "paused"})
        )
    with pytest.raises(CliError, match="service web: exit 1"):
        run_watcher(("troubled", {}), ("failing", {}))
    rollback_results = [
        ("well", {"State": state, "Message": "why"}) for state in ("rollback_started", "rollback_completed")
    ]
    with pytest.raises(CliError, match="service web: why"):
        run_watcher(("changing", {"State": "updating"}), *rollback_results)
    run_watcher(*rollback_results, rollback=True)


def test_earlier_rollback_does_not_fail_a_command_that_changed_nothing(capsys: pytest.CaptureFixture[str]) -> None:
    run_watcher(("well", {"State": "rollback_completed", "Message": "why"}), changed=False)
    assert capsys.readouterr().out.splitlines()[-1] == "verify: Service svc converged"


def test_a_completed_update_ends_the_wait(capsys: pytest.CaptureFixture[str]) -> None:
    run_watcher(("changing", {"State": "updating"}), ("well", {"State": "completed"}))
    assert "Waiting" not in capsys.readouterr().out


def test_ctrl_c_leaves_operation_running_in_background(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def interrupt(_: float) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr(time, "sleep", interrupt)
    run_watcher(("changing", {}))
    assert "Operation continuing in background" in capsys.readouterr().out


def docker_manager(*tasks: str, mode: str = "Replicated", update: str = "") -> Any:
    """Return a client for one of Docker's managers, which reports counts but no health.

    `tasks` are "SLOT STATE DESIRED", oldest first.
    """
    task_list = [
        {"Slot": int(slot), "DesiredState": desired_state, "Status": {"State": state}, "CreatedAt": number}
        for number, (slot, state, desired_state) in enumerate(map(str.split, tasks))
    ]
    service = {
        "ID": "svc",
        "Spec": {"Mode": {mode: {"TotalCompletions": 2}}},
        "ServiceStatus": {"DesiredTasks": 2, "CompletedTasks": 0},
        "UpdateStatus": {"State": update, "Message": "why"},
    }
    return SimpleNamespace(clock=time, get=lambda path, **_: task_list if path == "/tasks" else [service])


@pytest.mark.parametrize(
    ("manager", "expected"),
    [
        (
            docker_manager("1 running running", "2 running running"),
            ServiceHealth("well", "", desired=2, ready=2, completed=0),
        ),
        (
            docker_manager("1 running running", "2 complete shutdown"),
            ServiceHealth("well", "", desired=2, ready=2, completed=1),
        ),
        (
            docker_manager("1 complete shutdown", "1 ready ready"),
            ServiceHealth("changing", "", desired=2, ready=0, completed=0),
        ),
        (docker_manager(update="paused"), ServiceHealth("failed", "why", desired=2, ready=0, completed=0)),
        (
            docker_manager("0 complete complete", "1 running complete", mode="ReplicatedJob"),
            ServiceHealth("changing", "", desired=2, ready=1, completed=1),
        ),
    ],
)
def test_health_is_derived_from_tasks_for_docker_manager(manager: Any, expected: ServiceHealth) -> None:
    assert [health for _, health in fetch_service_health(manager)] == [expected]


def test_each_slot_has_a_progress_bar() -> None:
    tasks = current_tasks(docker_manager("1 shutdown shutdown", "1 running running", "2 failed shutdown"), "svc")
    tasks[1]["Status"]["Err"] = "no\ntable"
    assert format_task_progress_bars(tasks, 3) == [f"1/3: running   [{'=' * 50}]", "2/3: no table", "3/3: "]


def test_replicas_column_shows_completed_and_unhealthy_states() -> None:
    service = {"Spec": {"Mode": ONE_REPLICA}, "ServiceStatus": {"DesiredTasks": 1}, "Health": {"Done": 1, "Wanted": 1}}
    assert (format_replicas(service, detailed=True), format_replicas(service)) == ("0/1 (1/1 completed)", "0/1")
    assert format_replicas({**service, "Health": {"Done": 0, "Wanted": 1}}, detailed=True) == "0/1"
    for state, expected in (("failed", "0/1 (unhealthy)"), ("troubled", "0/1")):
        assert format_replicas({**service, "Health": {"State": state, "Cause": "unhealthy"}}, detailed=True) == expected


@pytest.mark.parametrize(("awaits_removals", "unseen"), [(True, 0), (False, 3)])
def test_wait_for_removals_ends_when_the_removed_replica_has_stopped(awaits_removals: bool, unseen: int) -> None:
    services = ScriptedClient(("well", {}))
    states = ["running", "running", "shutdown"]

    def get(path: str, **_: Any) -> Any:
        if path != "/tasks":
            return services.get(path)
        kept = {"DesiredState": "running", "Status": {"State": "running"}}
        return [kept, {"DesiredState": "remove", "Status": {"State": states.pop(0)}}]

    client: Any = SimpleNamespace(clock=time, get=get)
    wait_for_service(client, "svc", detach=False, awaits_removals=awaits_removals)
    assert len(states) == unseen
