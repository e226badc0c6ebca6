"""Tests the API for scheduled jobs and on-demand runs."""

from typing import Any

from msgspec.structs import replace

from common.model import ContainerStatus, Service, Task, TaskState, TaskStatus
from manager.api.status.events import events_for_store_change
from manager.api.status.summaries import summarize_service
from manager.controllers.notifications.alert_rules import alert_resolution_message
from manager.store.base import ObjectChange, PutObject
from tests.harness.api_requests import JOB, create_and_settle, current_service_version, make_service_spec
from tests.harness.findings import list_alerts, list_findings
from tests.unit.manager.api.api import Api

PATH = "/shoal/v1/cluster/services/web/run"
DAILY: dict[str, Any] = {**JOB, "Schedule": {"Cron": "@daily", "Overlap": "forbid"}}


async def test_scheduled_job_waits_and_shows_its_next_run(manager: Api) -> None:
    id = await create_and_settle(manager, **DAILY)
    service = await manager.get(f"/services/{id}")
    assert service["Spec"]["Schedule"] == DAILY["Schedule"]
    assert service["JobStatus"]["NextRun"].endswith("T00:00:00Z")
    assert not manager.store.view().count(Task)
    [listed] = await manager.get("/services", status="1")
    assert (listed["Health"]["State"], listed["Health"]["Wanted"]) == ("well", 0)


async def test_on_demand_run_has_a_number_and_custom_arguments(manager: Api) -> None:
    await create_and_settle(manager, **DAILY)
    assert await manager.post(PATH, {"Args": ["--full"]}) == {"Run": 1}
    await manager.settle()
    [task] = await manager.get("/tasks")
    assert (task["JobIteration"], task["Spec"]["ContainerSpec"]["Args"]) == ({"Index": 1}, ["--full"])
    expected = "job web cannot run now: it is still busy with run 1"
    assert await manager.expect_error("POST", PATH, {}) == (409, expected)


async def finish_task(manager: Api, state: TaskState, code: int = 0) -> None:
    """Move the only pending task to a terminal state and run the control loops."""
    [task] = manager.store.view().find(Task, "state", "pending")
    status = TaskStatus(
        state=state, err="task: no disk" if code else "", container_status=ContainerStatus(exit_code=code)
    )
    await manager.store.commit([PutObject(replace(task, status=status))])
    await manager.settle()


async def test_failed_run_is_reported_until_a_run_succeeds(manager: Api) -> None:
    id = await create_and_settle(manager, **DAILY)
    await manager.post(PATH, {})
    await manager.settle()
    running = manager.store.view().get(Service, id)
    await finish_task(manager, TaskState.FAILED, 3)
    view = manager.store.view()
    service = view.get(Service, id)
    assert running is not None
    assert service is not None
    [event] = events_for_store_change(ObjectChange(running, service))
    assert event["Actor"]["Attributes"] == {"name": "web", "run": "1", "runstate": "failed", "exitcode": "3"}
    [finding] = list_findings(view)
    assert (finding.text, finding.remedy) == ("job web: run 1 failed: task: no disk", "`shoal service history web`")
    [alert] = list_alerts(view)
    assert alert_resolution_message(view, alert) == ""
    summary = summarize_service(view, service)
    assert (summary.next_run > 0, summary.health.state, summary.health.reason) == (
        True,
        "well",
        "run 1 failed: task: no disk",
    )
    await manager.post(PATH, {})
    await manager.settle()
    await finish_task(manager, TaskState.COMPLETE)
    view = manager.store.view()
    service = view.get(Service, id)
    assert service is not None
    assert not list_findings(view)
    assert alert_resolution_message(view, alert) == "service web is healthy again"


async def test_run_is_rejected_for_non_job_or_stopped_job(manager: Api) -> None:
    await create_and_settle(manager)
    assert await manager.expect_error("POST", PATH, {}) == (400, "service web is not a job: only jobs can be run")
    id = await create_and_settle(manager, Name="job", **JOB)
    await manager.call("POST", f"/shoal/v1/cluster/services/{id}/stop")
    expected = "service job is stopped: start it first"
    assert await manager.expect_error("POST", f"/shoal/v1/cluster/services/{id}/run", {}) == (409, expected)


async def test_docker_client_update_preserves_the_schedule(manager: Api) -> None:
    id = await create_and_settle(manager, **DAILY)
    before = (await manager.get(f"/services/{id}"))["JobStatus"]
    spec = make_service_spec(**JOB, Labels={"a": "b"})
    docker = {"User-Agent": "Docker-Client/27.0 (linux)"}
    await manager.post(f"/services/{id}/update", spec, docker, version=await current_service_version(manager, id))
    after = await manager.get(f"/services/{id}")
    assert (after["Spec"]["Schedule"], after["JobStatus"]) == (DAILY["Schedule"], before)
