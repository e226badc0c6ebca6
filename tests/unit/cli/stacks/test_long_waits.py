"""Tests what a deploy prints without a terminal while it waits for a service."""

from types import SimpleNamespace
from typing import Any

import pytest

from cli.show.status_area import StatusLines
from cli.stack.watch import monitor, task_logs
from cli.stack.watch.monitor import DeploymentMonitor

STEP = {"Kind": "service", "Name": "shop_web", "Key": "services.web", "Action": "update"}
GOOD, FAILED = {"Status": "succeeded"}, {"Status": "failed"}


@pytest.fixture(autouse=True)
def no_streams(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(monitor.StackWatch, "wait_for_change", lambda *_: None)
    monkeypatch.setattr(task_logs, "read_log_tail", lambda *_, **__: ["12:00 booting"])


def deploy(seconds: int, state: str, reason: str, revisions: list[dict[str, str]] | None = None) -> None:
    """Wait for a service that is pending for `seconds`. With `revisions`, its task is slow to start."""
    now = [0]
    clock = SimpleNamespace(monotonic=lambda: now[0], sleep=lambda _: now.__setitem__(0, now[0] + 1))
    slow_start = {"TaskID": "t1", "SecondsLeft": 60} if revisions else {}

    def get(path: str, **_: object) -> Any:
        if path != "/services":
            return {"Revisions": revisions}
        health = {"State": "well", "Why": "", "Wanted": 1, "Ready": 1, "Done": 0}
        progress = {"State": "stable"}
        if now[0] < seconds:
            health |= {"State": state, "Why": reason, "Ready": 0}
            progress = {"State": "deploying", **slow_start}
        return [{"Spec": {"Name": "shop_web"}, "Health": health, "Progress": progress}]

    client: Any = SimpleNamespace(clock=clock, get=get)
    DeploymentMonitor(client, {"Name": "shop", "Steps": [STEP]}).wait_until_converged(StatusLines(["web"], live=False))


def test_long_wait_is_reported_at_growing_intervals(capsys: pytest.CaptureFixture[str]) -> None:
    deploy(800, "changing", "pulling image")
    waits = ["about a minute", "2 minutes", "4 minutes", "8 minutes", "13 minutes"]
    expected = [f"web  0/1 running: pulling image, for {wait}" for wait in waits]
    assert capsys.readouterr().err.splitlines() == [*expected, "web  1/1 running"]


@pytest.mark.parametrize(("seconds", "count"), [(5, 0), (50, 1)])
def test_lasting_obstacle_is_reported_once(capsys: pytest.CaptureFixture[str], seconds: int, count: int) -> None:
    deploy(seconds, "troubled", "no suitable node")
    assert capsys.readouterr().err.count("no suitable node") == count


def test_ordinary_slow_start_prints_no_advice_and_no_logs(capsys: pytest.CaptureFixture[str]) -> None:
    deploy(50, "changing", "waiting for port 80", [GOOD, {}])
    assert capsys.readouterr().err == "web  1/1 running\n"


@pytest.mark.parametrize(
    ("revisions", "count"), [([GOOD, {}], 1), ([FAILED, {}], 0), ([GOOD, {"Note": "rollback to 1"}], 0)]
)
def test_very_slow_start_shows_logs_and_suggests_only_a_useful_rollback(
    capsys: pytest.CaptureFixture[str], revisions: list[dict[str, str]], count: int
) -> None:
    deploy(100, "changing", "waiting for port 80", revisions)
    output = capsys.readouterr().err
    assert output.count("web | booting") == 1
    assert output.count("shoal rollback shop") == count
