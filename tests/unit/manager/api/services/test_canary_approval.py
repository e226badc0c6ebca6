"""Tests the API for canary updates that wait for approval."""

from datetime import timedelta
from typing import Any

import pytest
from msgspec.structs import replace

from common.model import Service, Task, TaskState, TaskStatus
from manager.api.status.events import events_for_store_change
from manager.api.status.summaries import summarize_service
from manager.controllers.notifications.alert_rules import alert_resolution_message
from manager.state.tasks.canary import promote_canary
from manager.store.base import ObjectChange, PutObject
from tests.harness.api_requests import create_and_settle, current_service_version, make_service_spec
from tests.harness.findings import list_alerts
from tests.unit.manager.api.api import Api

PATH = "/shoal/v1/cluster/services/web/approve"
AGENT = {"User-Agent": "shoal"}
CANARY = {"Canary": {"Tasks": 1}, "Mode": {"Replicated": {"Replicas": 2}}}


def template_with_image(image: str) -> dict[str, Any]:
    return {"TaskTemplate": {"ContainerSpec": {"Image": image}}}


async def converge_tasks(manager: Api) -> None:
    """Move all tasks to their desired state, and backdate them so that they appear stable for a minute."""
    for _ in range(4):
        await manager.settle()
        view = manager.store.view()
        tasks = [
            replace(task, settled_at=task.settled_at and view.now - timedelta(minutes=1)) for task in view.all(Task)
        ]
        final_states = {
            task.id: TaskState.SHUTDOWN if task.desired_state is TaskState.SHUTDOWN else TaskState.RUNNING
            for task in tasks
        }
        changes = [replace(t, status=TaskStatus(state=final_states[t.id], timestamp=view.now)) for t in tasks]
        await manager.store.commit([PutObject(task) for task in changes])
    await manager.settle()


async def update_service(manager: Api, agent: str = "shoal", **given: Any) -> None:
    version = await current_service_version(manager, "web")
    await manager.post("/services/web/update", make_service_spec(**given), {"User-Agent": agent}, version=version)


async def start_pending_canary(manager: Api) -> None:
    await create_and_settle(manager, **CANARY, **template_with_image("x:1"))
    await converge_tasks(manager)
    await update_service(manager, **CANARY, **template_with_image("x:2"))
    await converge_tasks(manager)


async def test_approval_resumes_the_paused_update(manager: Api) -> None:
    await start_pending_canary(manager)
    service = await manager.get("/services/web")
    assert service["UpdateStatus"]["State"] == "paused"
    assert "shoal service approve web" in service["UpdateStatus"]["Message"]
    assert await manager.call("POST", PATH, version=str(service["Version"]["Index"])) == (204, None)
    assert (await manager.get("/services/web"))["UpdateStatus"]["State"] == "updating"
    expected = "service web has no update awaiting approval"
    assert await manager.expect_error("POST", PATH) == (409, expected)


async def test_pending_approval_is_reported_everywhere(manager: Api) -> None:
    """The pending approval appears in the doctor, notifications, the dashboard, events and plans."""
    await start_pending_canary(manager)
    view = manager.store.view()
    [service] = view.all(Service)
    [alert] = list_alerts(view)
    assert (alert.key, alert.text) == ("updates web", "an update of service web is awaiting approval")
    assert "shoal service approve web" in alert.next
    assert alert_resolution_message(view, alert) == ""
    summary = summarize_service(view, service)
    assert (summary.canary and summary.canary.awaiting_approval, summary.health.state) == (True, "well")
    after = promote_canary(service, view.now)
    [event] = events_for_store_change(ObjectChange(service, after))
    assert event["Actor"]["Attributes"] == {
        "name": "web",
        "updatestate.new": "updating",
        "updatestate.old": "paused",
        "approval.new": "",
        "approval.old": "awaited",
    }
    await manager.store.commit([PutObject(after)])
    assert (
        alert_resolution_message(manager.store.view(), alert)
        == "the update of service web is no longer awaiting approval"
    )
    plan = await manager.post(
        f"{PATH.rpartition('/')[0]}/plan", make_service_spec(**CANARY, **template_with_image("x:3")), AGENT
    )
    assert (plan["Steps"][0]["Restarts"], plan["Steps"][0]["First"]) == (2, 1)


async def test_approval_of_superseded_version_is_rejected(manager: Api) -> None:
    await start_pending_canary(manager)
    version = await current_service_version(manager, "web")
    await update_service(manager, **CANARY, **template_with_image("x:3"))
    assert (await manager.call("POST", PATH, version=version))[0] == 409


async def test_docker_client_update_preserves_canary_settings(manager: Api) -> None:
    await create_and_settle(manager, **CANARY, **template_with_image("x:1"))
    await update_service(
        manager, agent="Docker-Client/28.0.0 (linux)", Mode=CANARY["Mode"], **template_with_image("x:2")
    )
    assert (await manager.get("/services/web"))["Spec"]["Canary"] == {"Tasks": 1}


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({"Canary": {"Quiet": 1}}, "requires update-canary"),
        ({"Canary": {"Tasks": 1, "Quiet": -1}}, "cannot be negative"),
        ({"Canary": {"Tasks": 1}, "Mode": {"GlobalJob": {}}}, "jobs do not support canary updates"),
    ],
)
async def test_invalid_canary_settings_are_rejected(manager: Api, fields: dict[str, Any], expected: str) -> None:
    status, message = await manager.expect_error("POST", "/services/create", make_service_spec(**fields))
    assert (status, expected in message) == (400, True), message
