"""Tests that no report takes the last state of a task on a silent node for current."""

from typing import Any

import pytest
from msgspec.structs import replace

from cli.show.status_report import StatusReport
from common.model import Node, NodeStatus, Task, TaskState, TaskStatus
from common.model.node import ADDRESS_LOST_MESSAGE, CUT_OFF_MESSAGE
from manager.api.status.status import PATH
from manager.api.status.summaries import summarize_service
from manager.api.web import web
from manager.controllers.notifications.active_alerts import AlertTracker
from manager.state.services.health import HEALTHY
from manager.store.base import PutObject
from tests.unit.manager.api.api import NODE, Api
from tests.unit.manager.api.running_stack import ROUTE, deploy, only_service

CUT_OFF = NodeStatus(state="ready", message=CUT_OFF_MESSAGE)
ADDRESS_LOST = NodeStatus(state="ready", message=ADDRESS_LOST_MESSAGE)
SILENCES = {"down": NodeStatus(state="down"), "cut off": CUT_OFF, "address lost": ADDRESS_LOST}
SERVICES: dict[str, dict[str, Any]] = {
    "replicated": {},
    "global": {"deploy": {"mode": "global"}},
    "host path": {"volumes": ["/srv/data:/data"]},
}


def get_node(manager: Api) -> Node:
    node = manager.store.view().get(Node, NODE)
    assert node is not None
    return node


async def silence_node(manager: Api, status: NodeStatus) -> None:
    """Change only the node, so that the reports cannot depend on what the control loops do next."""
    await manager.store.commit([PutObject(replace(get_node(manager), status=status))])


async def add_successor(manager: Api, state: TaskState) -> None:
    (task,) = manager.store.view().all(Task)
    node = get_node(manager)
    description = replace(node.description, hostname="other")
    other = Node(id="other", description=description, status=NodeStatus(state="ready"))
    successor = Task(
        id="successor",
        service_id=task.service_id,
        slot=task.slot,
        node_id=other.id,
        spec_version=task.spec_version,
        desired_state=TaskState.RUNNING,
        status=TaskStatus(state=state),
        replaces=task.id,
    )
    await manager.store.commit([PutObject(other), PutObject(successor)])


@pytest.mark.parametrize("kind", SERVICES)
@pytest.mark.parametrize("silence", SILENCES)
async def test_service_without_a_reachable_task_is_not_working(manager: Api, kind: str, silence: str) -> None:
    await deploy(manager, **SERVICES[kind])
    await manager.settle()
    assert (await manager.get(PATH, stack="shop"))["Level"] == "ok"

    await silence_node(manager, SILENCES[silence])
    for status in (await manager.get(PATH, stack="shop"), await manager.get(PATH)):
        (service,) = status["Services"]
        assert "ok" not in (status["Level"], service["Level"])
        assert service["Ready"] == 0
    health = summarize_service(manager.store.view(), only_service(manager)).health
    assert (health.state == HEALTHY, health.running) == (False, 0)


@pytest.mark.parametrize("silence", SILENCES)
async def test_route_without_a_reachable_task_is_down(manager: Api, silence: str) -> None:
    await deploy(manager, **ROUTE)
    await manager.settle()
    await silence_node(manager, SILENCES[silence])
    (route,) = await manager.get(web.PATH)
    assert route["Down"]


@pytest.mark.parametrize("silence", ["down", "cut off"])
@pytest.mark.parametrize(
    ("state", "expected"),
    [(TaskState.PREPARING, ("warning", "starting", 0)), (TaskState.RUNNING, ("ok", "running", 1))],
)
async def test_successor_decides_whether_the_service_works(
    manager: Api, silence: str, state: TaskState, expected: tuple[str, str, int]
) -> None:
    await deploy(manager)
    await manager.settle()
    (task,) = manager.store.view().all(Task)
    await silence_node(manager, SILENCES[silence])
    await add_successor(manager, state)
    await manager.store.commit([PutObject(replace(task, node_wait_reason="it does not respond"))])

    status = await manager.get(PATH, stack="shop")
    (service,) = status["Services"]
    assert (status["Level"], service["State"], service["Ready"]) == expected
    assert len(status["Notices"]) == (silence == "cut off")


@pytest.mark.parametrize(
    ("silence", "what_waits"),
    [(CUT_OFF, "anything but stateless services"), (ADDRESS_LOST, "any task, even of a stateless service")],
)
async def test_affected_stack_reports_the_wait(manager: Api, silence: NodeStatus, what_waits: str) -> None:
    await deploy(manager, "blog", deploy={"replicas": 0})
    await deploy(manager, **SERVICES["host path"])
    await manager.settle()
    await silence_node(manager, silence)

    status = await manager.get(PATH, stack="shop")
    report = " ".join(" ".join(StatusReport(status, {}).lines()).split())
    assert report.startswith("Stack shop: not working")
    assert f"node {NODE} does not respond" in report
    assert f"waits up to 5 minutes before it replaces {what_waits}" in report

    unaffected = await manager.get(PATH, stack="blog")
    assert (unaffected["Level"], unaffected["Notices"]) == ("ok", [])
    assert (await manager.get(PATH))["Cluster"]["ReadyNodes"] == 0


async def test_service_alert_starts_with_the_wait(manager: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(AlertTracker, "_advance_sweep", lambda self, view: None)  # it is slow in a large cluster
    await deploy(manager, **SERVICES["host path"])
    await manager.settle()
    tracker = AlertTracker(manager.context)
    assert tracker.current_alerts() == {}

    events = manager.store.watch()
    await silence_node(manager, CUT_OFF)
    for change in (await anext(events)).changes:
        tracker.observe(change)
    assert "shop_web" in {alert.subject for alert in tracker.current_alerts().values()}
