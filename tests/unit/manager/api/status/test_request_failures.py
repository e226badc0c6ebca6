"""Tests how the leader turns the nodes' request counts into a verdict."""

from datetime import timedelta

import pytest
from msgspec.structs import replace

from common.model import Node, NodeDescription, NodeStatus, Service, Task, TaskState, TaskStatus
from common.protocol.wire import LoadReport, RequestCounts
from manager.api.status.status import PATH
from manager.controllers.requests.controller import RequestFailureController
from manager.controllers.requests.decision import judge_route
from manager.controllers.runner import ONLY_KEY
from manager.dispatcher.remote.managers import LoadRequests
from manager.store.base import PutObject
from tests.harness.api_requests import STACKS, deploy_request, project
from tests.unit.manager.api.api import NODE, Api
from worker.proxy.failures.window import RequestWindow

ROUTE = "shop.internal"
FAILING = RequestCounts(failed=50, seconds=10, failing_for=10, cause="status 500")
WORKING = RequestCounts(succeeded=500, seconds=10)


async def start_tasks(manager: Api, seconds_ago: float) -> None:
    view = manager.store.view()
    status = TaskStatus(state=TaskState.RUNNING, timestamp=view.now - timedelta(seconds=seconds_ago))
    await manager.store.commit([PutObject(replace(task, node_id=NODE, status=status)) for task in view.all(Task)])


@pytest.fixture
async def suspected(manager: Api) -> Api:
    """Deploy a site whose route the node "edge" suspects."""
    await manager.post(f"{STACKS}/shop", deploy_request(project(web={"x-shoal": {"web": f"{ROUTE}:80"}})))
    await manager.settle()
    await start_tasks(manager, seconds_ago=3600)
    description = NodeDescription(suspected_routes={ROUTE: manager.store.view().now})
    await manager.store.commit([PutObject(Node(id="edge", description=description, status=NodeStatus(state="ready")))])
    return manager


async def poll_as_new_leader(manager: Api, **counts: RequestCounts) -> list[str]:
    """Poll nodes that report these counts, and return the resulting errors."""

    async def query_loads(_: LoadRequests) -> dict[str, LoadReport]:
        return {node: LoadReport(id="", at=0, requests={ROUTE: each}) for node, each in counts.items()}

    controller = RequestFailureController(manager.store, query_loads)
    for _ in range(2):
        await controller.sync(ONLY_KEY)
    problems = (await manager.get(PATH, stack="shop"))["Problems"]
    return [problem["Text"] for problem in problems if problem["Level"] == "error"]


async def test_nodes_are_not_polled_without_a_suspicion(manager: Api) -> None:
    async def query_loads(_: LoadRequests) -> dict[str, LoadReport]:
        raise AssertionError("polled")

    assert await RequestFailureController(manager.store, query_loads).sync(ONLY_KEY) is None


async def test_failure_is_written_once_and_survives_leader_changes(suspected: Api) -> None:
    (text,) = await poll_as_new_leader(suspected, edge=FAILING, idle=RequestCounts())
    assert text.startswith(f"{ROUTE}: most requests have failed since ")
    assert "50 of 50" in text
    assert "shared" not in text
    stored = [*suspected.store.view().all(Service)]

    for counts in ({}, {"edge": RequestCounts()}, {"edge": replace(FAILING, succeeded=70)}):
        assert await poll_as_new_leader(suspected, **counts) == [text]
    assert [*suspected.store.view().all(Service)] == stored
    assert await poll_as_new_leader(suspected, edge=WORKING) == []


@pytest.mark.parametrize(
    "counts",
    [
        {"edge": FAILING, "busy": WORKING},
        {"edge": replace(FAILING, failed=4)},
        {"edge": replace(FAILING, failing_for=4)},
        {"edge": replace(FAILING, failed=1000, seconds=600), "busy": WORKING},
    ],
)
async def test_minor_failures_are_not_reported(suspected: Api, counts: dict[str, RequestCounts]) -> None:
    assert await poll_as_new_leader(suspected, **counts) == []


async def test_new_task_clears_the_failure_unless_requests_fail_again(suspected: Api) -> None:
    without_visitors = replace(FAILING, failing_for=610, last_failure_age=600)
    assert await poll_as_new_leader(suspected, edge=without_visitors)
    await start_tasks(suspected, seconds_ago=0)
    assert await poll_as_new_leader(suspected, edge=FAILING)
    assert not await poll_as_new_leader(suspected, edge=without_visitors)


@pytest.mark.parametrize(
    ("failures_by_second", "reported_at"),
    [
        pytest.param({1: 10}, None, id="burst"),
        pytest.param(dict.fromkeys(range(1, 6), 20), None, id="five seconds"),
        pytest.param(dict.fromkeys(range(1, 60), 5), 10, id="five per second"),
        pytest.param(dict.fromkeys(range(60, 1000, 60), 1), 600, id="one per minute"),
    ],
)
async def test_only_continued_failures_are_reported(
    suspected: Api, failures_by_second: dict[int, int], reported_at: int | None
) -> None:
    view = suspected.store.view()
    (service,) = view.all(Service)
    window = RequestWindow(0)

    def is_reported(now: int) -> bool:
        for _ in range(failures_by_second.get(now, 0)):
            window.add_failure(now, "ann", "/", "status 500", is_front_page=True)
        window.advance(now, succeeded=0, redirects=0)
        return judge_route(view, service, ROUTE, [window.count(now)]) is not None

    assert next(filter(is_reported, range(1, 1000)), None) == reported_at


async def test_weighted_route_does_not_blame_one_service(suspected: Api) -> None:
    (web,) = suspected.store.view().all(Service)
    spec = replace(web.spec, web=[replace(route, weight=1) for route in web.spec.web])
    canary = Service(id="canary", spec=replace(spec, name="canary", labels={}))
    await suspected.store.commit([PutObject(replace(web, spec=spec)), PutObject(canary)])

    (text,) = await poll_as_new_leader(suspected, edge=FAILING)
    assert "shared with canary, so this service may not be the one that fails" in text
