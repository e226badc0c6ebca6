"""Tests that notifications, logs and the history keep the cause of a failure, but not what the container printed."""

import pytest

from common.container_output import omit_container_output
from common.log import _mask_event
from common.model import Revision, Stack
from common.model.stack import FAILED, ServiceProgress, StackSpec
from common.protocol.checkup import ERROR
from manager.controllers.notifications.alert_rules import build_alerts
from manager.findings.finding import Finding, Kind
from manager.stacks.history.history import build_stack_history
from manager.store.memory_log import InMemoryConsensusLog
from manager.store.store import open_store
from worker.agent.containers.exit_message import describe_oom_kill

EXIT = "task: non-zero exit (1)"
FAILURE = f"{EXIT}: bad password hunter2"


@pytest.mark.parametrize("output", ["login: hunter2 (denied) | exit", "its node failed for hunter2", FAILURE])
@pytest.mark.parametrize(
    "template",
    [
        f"{EXIT}: {{}}",
        f"{EXIT}: unhealthy container: {{}}",
        f"{EXIT}: {describe_oom_kill(None)}: {{}}",
        f"shop_web: {EXIT}: {{}} (update rolled back)",
        "unhealthy container: {} (update paused); deployed from commit 1234567 by ann",
    ],
)
def test_only_the_output_is_omitted(template: str, output: str) -> None:
    assert omit_container_output(template.format(output)) == template.format("[output omitted]")


@pytest.mark.parametrize(
    "text",
    [
        EXIT,
        f"{EXIT}: {describe_oom_kill(None)} (update rolled back)",
        "unhealthy container: timed out waiting for port 80",
        "restic exited with code 1: no space left",
    ],
)
def test_error_without_output_is_unchanged(text: str) -> None:
    assert omit_container_output(text) == text


@pytest.mark.parametrize("command", ["db -p hunter2", "db -p 'hunter2'", "sh -c \"db\n-p 'hunter2'\""])
@pytest.mark.parametrize("hook", ["post_start command{}", "pre_copy hook{} in container db.1"])
def test_hook_loses_its_command_and_output_even_if_truncated(hook: str, command: str) -> None:
    text = hook.format(f" {command!r}") + " exited with status 3: hunter2"
    assert omit_container_output(text) == hook.format("") + " exited with status 3: [output omitted]"
    assert not any("hunt" in omit_container_output(text[:length]) for length in range(len(text)))


@pytest.mark.parametrize("text", [FAILURE, "cannot reach https://ann:hunter2@example.com"])
def test_alert_and_log_have_no_password(text: str) -> None:
    (alert,) = build_alerts([Finding(Kind.TASKS, ERROR, "web", text)]).values()
    for shown in (alert.text, _mask_event(None, "info", {"error": text})["error"]):
        assert shown.startswith(text[:20])
        assert "hunter2" not in shown


async def test_history_has_no_password() -> None:
    progress = {"web": ServiceProgress(service_id="web", state=FAILED, error=FAILURE)}
    revision = Revision(number=1, status=FAILED, error=FAILURE, progress=progress)
    stack = Stack(id="shop", spec=StackSpec(name="shop"), revisions=[revision])
    async with open_store(InMemoryConsensusLog()) as store:
        (entry,) = await build_stack_history(store.view(), stack, with_projects=True)
    assert entry["Message"].startswith(EXIT)
    assert "hunter2" not in str(entry)
