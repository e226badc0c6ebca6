"""Tests the pace of a waiting command's polls."""

from types import SimpleNamespace

import pytest

from cli.api.clock import MIN_POLL_INTERVAL, PollTimer
from cli.names.actions import restart_services_in_order
from common.reasons import Reason


def record_sleeps(sleeps: list[float]) -> SimpleNamespace:
    return SimpleNamespace(sleep=sleeps.append, monotonic=lambda: sum(sleeps))


@pytest.mark.parametrize("duration", [0.005, 0.25, 2, 60])
def test_polling_adds_little_to_a_wait_and_slows_to_its_maximum(duration: float) -> None:
    sleeps: list[float] = []
    timer = PollTimer(record_sleeps(sleeps), 0.3)
    while timer.elapsed < duration:
        timer.sleep()

    assert timer.elapsed <= duration * 1.1 + MIN_POLL_INTERVAL
    assert max(sleeps) <= 0.3
    assert len(sleeps) <= duration / 0.3 + 40


def test_restart_returns_soon_after_its_task_is_back() -> None:
    sleeps: list[float] = []

    def get(path: str, **_: object) -> object:
        reason = Reason.RESTARTING if sum(sleeps) < 0.025 else ""
        status = {"State": "running", "Reason": reason, "ContainerStatus": {"ContainerID": "c"}}
        task = {"ID": "t", "DesiredState": "running", "Status": status}
        return {"/tasks": [task], "/tasks/t": task, "/containers/c/json": {"State": {}}}[path]

    client = SimpleNamespace(clock=record_sleeps(sleeps), get=get, post=lambda *_, **__: None)
    restart_services_in_order(client, [{"ID": "s", "Spec": {"Name": "web", "Labels": {}}}], None, None)
    assert 0.025 <= sum(sleeps) < 0.05
