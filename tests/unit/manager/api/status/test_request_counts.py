"""Tests how the requests since a release are collected and described."""

import pytest
from msgspec.structs import replace

from cli.show.request_counts import format_request_counts
from common.model import Node, NodeStatus, Stack, Task, TaskState, TaskStatus
from common.protocol.wire import LoadReport, RequestTotals
from manager.api.status.status import PATH
from manager.controllers.requests.releases import ReleaseCountController
from manager.dispatcher.remote.managers import LoadRequests
from manager.dispatcher.request_counts import count_requests
from manager.store.base import PutObject
from tests.harness.api_requests import STACKS, deploy_request, project
from tests.unit.manager.api.api import NODE, Api

ROUTE = "shop.internal"


@pytest.fixture
async def stack(manager: Api) -> Stack:
    await manager.post(f"{STACKS}/shop", deploy_request(project(web={"x-shoal": {"web": f"{ROUTE}:80"}})))
    await manager.settle()
    await manager.store.commit([PutObject(Node(id=id, status=NodeStatus(state="ready"))) for id in "abc"])
    return next(iter(manager.store.view().all(Stack)))


async def test_counts_start_only_with_the_deploy_and_without_a_write(manager: Api, stack: Stack) -> None:
    marks = []

    async def query_loads(requests: LoadRequests) -> dict[str, LoadReport]:
        marks.append(requests["a"].releases[ROUTE])
        return {}

    controller = ReleaseCountController(manager.store, query_loads)
    await controller.sync(stack.id)
    running = TaskStatus(state=TaskState.RUNNING)
    tasks = manager.store.view().all(Task)
    await manager.store.commit([PutObject(replace(task, node_id=NODE, status=running)) for task in tasks])

    revision = manager.store.view().revision
    for _ in range(3):
        await controller.sync(stack.id)
    assert marks == [(stack.current_revision.at.timestamp(), 0)]
    assert manager.store.view().revision == revision


@pytest.mark.parametrize(
    ("totals", "expected"),
    [
        ({ROUTE: RequestTotals(total=10, failed=3, seconds=30)}, "6 of 20 returned 5xx in 30 seconds on 2 of"),
        ({ROUTE: RequestTotals(seconds=30)}, "nothing was measured"),
        ({}, "not measured"),
    ],
)
async def test_counts_of_the_reporting_nodes_are_added(
    manager: Api, stack: Stack, totals: dict[str, RequestTotals], expected: str
) -> None:
    async def query_loads(_: LoadRequests) -> dict[str, LoadReport]:
        return dict.fromkeys("ab", LoadReport(id="", at=0, totals=totals))

    [line] = format_request_counts({"Requests": await count_requests(manager.store.view(), [stack], query_loads)})
    assert expected in line


async def test_status_queries_the_nodes_only_on_request(manager: Api, stack: Stack) -> None:
    assert "Requests" not in await manager.get(PATH, stack=stack.spec.name)
    [counts] = (await manager.get(PATH, stack=stack.spec.name, requests="1"))["Requests"]
    assert counts["Route"] == ROUTE
