"""Tests how the nodes' request histories are merged, and who can read them."""

import time

import pytest

from common.auth import caller
from common.auth.caller import DEPLOY, Caller
from common.model import Node, Service
from common.model.node import EngineDescription, NodeDescription
from common.protocol.wire import LoadReport, NotableRequest, RequestFilter, RouteSample
from manager.api.status.web_history import HISTORY_PATH, REQUESTS_PATH
from manager.dispatcher.remote.managers import LoadRequests
from manager.store.base import PutObject
from tests.harness.api_requests import STACKS, deploy_request, project
from tests.unit.manager.api.api import Api

ROUTE = "shop.internal"


@pytest.fixture(autouse=True)
async def reporting_nodes(manager: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    """Node a is busy and fast. Node b is quiet and slow, and remembers the route's previous stack. Node c is older."""
    for stack in ("shop", "bank"):
        await manager.post(
            f"{STACKS}/{stack}", deploy_request(project(web={"x-shoal": {"web": f"{stack}.internal:80"}}))
        )
    await manager.settle()
    await manager.store.commit([PutObject(Node(id=id)) for id in "abc"])
    ids = {service.spec.name: service.id for service in manager.store.view().all(Service)}
    now = int(time.time())

    def report(sample: RouteSample, service: str, age: int) -> LoadReport:
        request = NotableRequest(
            at=now - age,
            route=ROUTE,
            method="GET",
            path=f"/{service}",
            status=500,
            seconds=0,
            cause="",
            service_id=ids[service],
        )
        return LoadReport(id="", at=0, history={now: {ROUTE: sample}}, notable=[request])

    async def query_loads(_: LoadRequests) -> dict[str, LoadReport]:
        return {
            "b": report(RouteSample(2, 1, {20_000: 1, 800: 1}), "bank_web", age=60),
            "a": report(RouteSample(98, 1, {5: 98}), "shop_web", age=0),
            "c": LoadReport(id="", at=0),
        }

    monkeypatch.setattr(manager.context.dispatcher, "query_loads", query_loads)


async def test_percentiles_weigh_the_nodes_by_their_requests(manager: Api) -> None:
    history = await manager.get(HISTORY_PATH, route=ROUTE)
    [point] = history["Points"]
    assert (point["Total"], point["Failed"]) == (100, 2)
    assert [point[key] for key in ("P50", "P95", "P99", "Max")] == [0.005, 0.005, 0.8, 20]
    assert [(deploy["Stack"], deploy["Revision"]) for deploy in history["Deploys"]] == [("shop", 1)]


async def test_requests_of_all_nodes_are_listed_newest_first(manager: Api) -> None:
    listing = await manager.get(REQUESTS_PATH)
    assert [(each["Node"], each["Service"]) for each in listing["Requests"]] == [("a", "shop_web"), ("b", "bank_web")]
    assert {*listing["Missing"]} & {*"abc"} == {"c"}


async def test_deploy_user_reads_no_path_of_another_stack(manager: Api) -> None:
    caller.set_caller(Caller("alice", DEPLOY, stacks=("shop",)))
    headers = caller.caller_headers()
    caller.set_caller(caller.DAEMON)

    _, listing = await manager.call("GET", REQUESTS_PATH, headers=headers, host=ROUTE)
    assert [each["Path"] for each in listing["Requests"]] == ["/shop_web"]
    for path in (HISTORY_PATH, REQUESTS_PATH):
        assert (await manager.expect_error("GET", path, headers=headers, route="bank.internal"))[0] == 404


async def test_equal_requests_of_several_nodes_are_counted_together(
    manager: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def query_loads(requests: LoadRequests) -> dict[str, LoadReport]:
        assert requests["a"].notable_filter == RequestFilter(since=5, path="/cart", statuses=("500", "4xx"))
        fields = {
            "route": ROUTE,
            "method": "GET",
            "path": "/cart",
            "status": 500,
            "seconds": 0,
            "cause": "",
            "service_id": "",
        }
        return {
            node: LoadReport(id="", at=0, notable=[NotableRequest(at=count * 60, count=count, **fields)])
            for node, count in (("a", 2), ("b", 7))
        }

    monkeypatch.setattr(manager.context.dispatcher, "query_loads", query_loads)
    listing = await manager.get(REQUESTS_PATH, since="5", prefix="/cart", status="500,4XX")
    [row] = listing["Requests"]
    assert (listing["Total"], row["Count"], row["Node"]) == (9, 9, "b")
    assert (row["FirstTime"][11:16], row["Time"][11:16]) == ("00:02", "00:07")


@pytest.mark.parametrize(
    ("query", "message"),
    [
        ({"status": "50"}, "such as 502"),
        ({"prefix": "cart"}, "as in /api"),
        ({"prefix": "/cart?id=1"}, "without a query"),
        ({"since": "1h", "until": "2h"}, "swap since and until"),
        ({"since": "soon"}, "soon"),
    ],
)
async def test_invalid_filter_is_rejected(manager: Api, query: dict[str, str], message: str) -> None:
    status, reason = await manager.expect_error("GET", REQUESTS_PATH, **query)
    assert (status, message in reason) == (400, True)


@pytest.mark.parametrize(
    ("path", "query"),
    [(REQUESTS_PATH, {"status": "500"}), ("/shoal/v1/cluster/logs", {"stdout": "1", "grep": "x", "before": "2"})],
)
async def test_search_that_an_older_node_would_ignore_is_refused(
    manager: Api, path: str, query: dict[str, str]
) -> None:
    description = NodeDescription(hostname="old", engine=EngineDescription(engine_version="28.0.0+shoal.0.8.0"))
    await manager.store.commit([PutObject(Node(id="d", description=description))])
    status, reason = await manager.expect_error("GET", path, **query)
    assert (status, "an older release runs on old" in reason) == (409, True)
