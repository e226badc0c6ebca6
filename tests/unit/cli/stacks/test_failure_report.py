"""Tests how `shoal up` waits for an automatic rollback, and what it reports about a failed deploy."""

import time
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from cli.api.address import Endpoint
from cli.api.client import DaemonClient
from cli.show.status_area import StatusLines
from cli.stack.watch import monitor
from cli.stack.watch.attached import Attachment
from cli.stack.watch.failure_report import format_failure_report
from cli.stack.watch.logs import StackLogs
from cli.stack.watch.monitor import DeployFailed, DeploymentMonitor
from common.compose.names import STACK_LABEL
from common.reasons import Reason
from common.text.update_failure import format_update_failure
from tests.unit.cli.fake import chunked_response, fake_daemon, frame, json_response

PLAN = {"Name": "shop", "Steps": [{"Kind": "service", "Name": "shop_web", "Action": "update"}]}
LOGS = {"GET /tasks/t1/logs": chunked_response(frame(1, b"starting\n"), frame(2, b"\033[2JImportError\n"))}
HISTORY = {
    "GET /shoal/v1/cluster/stacks/shop": json_response({"Revisions": [{"Status": "succeeded"}, {}], "History": []})
}


@pytest.fixture(autouse=True)
def no_waiting(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(time, "sleep", lambda _: None)
    monkeypatch.setattr(monitor.StackWatch, "wait_for_change", lambda *_: None)


def web(update: str, state: str, ready: int) -> dict[str, Any]:
    outcome = "update paused" if update == "paused" else "update rolled back"
    return {
        "ID": "s1",
        "Spec": {"Name": "shop_web", "TaskTemplate": {"ContainerSpec": {}}},
        "UpdateStatus": {
            "State": update,
            "Message": format_update_failure(outcome, "t1", "exit 1"),
            "FailedTask": "t1",
        },
        "Health": {"State": state, "Why": "exit 1", "Wanted": 1, "Ready": ready, "Done": 0, "Started": True},
    }


def fail_deploy(wait: str, *polls: dict[str, Any]) -> DeployFailed:
    remaining = [*polls]
    client: Any = SimpleNamespace(clock=time, get=lambda *_, **__: [remaining.pop(0)])
    with pytest.raises(DeployFailed) as caught:
        getattr(DeploymentMonitor(client, PLAN), wait)(StatusLines(["web"], live=False))
    assert not remaining
    return caught.value


def report_lines(directory: Path, failed: DeployFailed, responses: dict[str, bytes]) -> list[str]:
    with fake_daemon(directory, responses) as daemon:
        client = DaemonClient(Endpoint(daemon.url, path=daemon.url.removeprefix("unix://")))
        return format_failure_report(client, failed).splitlines()


@pytest.mark.parametrize("wait", ["wait_until_converged", "wait_until_started"])
def test_rolled_back_update_fails_once_the_previous_version_serves(tmp_path: Path, wait: str) -> None:
    failed = fail_deploy(wait, web("rollback_started", "changing", 0), web("rollback_completed", "well", 1))
    cause, heading, first, last, serving, step = report_lines(tmp_path, failed, LOGS | HISTORY)
    assert (cause, heading, first) == ("service web: exit 1 (update rolled back)", "  Last log lines:", "    starting")
    assert last.endswith("ImportError")
    assert "\033" not in last
    assert serving == "  Serving now: the previous version (1/1 tasks)"
    assert step.startswith("Next: fix the cause, then run `shoal up` again.")


def test_foreground_up_reports_a_failed_first_deploy_once_and_continues(
    tmp_path: Path, capfd: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    service = web("", "failing", 0)
    service["Spec"]["Labels"] = {STACK_LABEL: "shop"}
    monkeypatch.setattr(StackLogs, "_stream_service_logs", lambda *_: None)
    monkeypatch.setattr(DeploymentMonitor, "watch_health", lambda self: (self.poll_health() for _ in range(3)))
    with fake_daemon(tmp_path, LOGS | {"GET /services": json_response([service])}) as daemon:
        client = DaemonClient(Endpoint(daemon.url, path=daemon.url.removeprefix("unix://")))
        StackLogs(client, "shop", 0, Attachment(["web"], ["web"], ["web"])).follow(DeploymentMonitor(client, PLAN))
    cause, *_, serving, step = lines = capfd.readouterr().err.splitlines()
    assert (cause, serving) == ("service web: exit 1", "  Serving now: nothing, the service is down")
    assert step.startswith("Next: ")
    assert lines.count(cause) == 1


def test_outage_suggests_a_rollback_even_without_logs(tmp_path: Path) -> None:
    failed = fail_deploy("wait_until_converged", web("updating", "failed", 0), web("paused", "failed", 0))
    cause, serving, _, rollback = report_lines(tmp_path, failed, HISTORY)
    assert (cause, serving) == ("service web: exit 1", "  Serving now: nothing, the service is down")
    assert "`shoal rollback shop`" in rollback


@pytest.mark.parametrize(
    ("code", "cause", "advice"),
    [
        (Reason.NO_SUITABLE_NODE, "insufficient memory", "lower the service's reservations"),
        (
            Reason.NO_SUITABLE_NODE,
            "unsupported platform linux/arm64 on 1 node: the image requires linux/amd64",
            "use an image for another",
        ),
        (Reason.NODE_DOWN, "volume data is on node db1, which is down", "bring the node back"),
        (
            Reason.VOLUME_FAILOVER,
            "volume data will fail over to a replica after 60s",
            "wait for the volume",
        ),
    ],
)
def test_advice_fits_the_scheduling_error(tmp_path: Path, code: str, cause: str, advice: str) -> None:
    service = web("paused", "failed", 0)
    service["Health"]["Why"] = service["UpdateStatus"]["Message"] = f"no suitable node ({cause})"
    service["Health"]["Cause"] = code
    failed = fail_deploy("wait_until_converged", service)
    assert report_lines(tmp_path, failed, {})[-1].startswith(f"Next: {advice}")
