"""Tests the usage history API: aggregation across managers and per-user visibility."""

import time
from collections.abc import AsyncIterator, Mapping
from dataclasses import replace

import pytest
from aiohttp.test_utils import TestClient, TestServer

from common.auth import caller
from common.auth.caller import DEPLOY, Caller
from common.compose.names import STACK_LABEL
from common.model import Service, ServiceSpec
from common.protocol.wire import Usage
from manager.api.server import create_local_app
from manager.api.status.usage import PATH, UsageHistoryApi
from manager.dispatcher.dispatcher import Dispatcher
from manager.dispatcher.remote.managers import NoRemoteManagers
from manager.dispatcher.usage.points import SAMPLE_INTERVAL, UsagePoint
from manager.dispatcher.usage.recorder import UsageRecorder
from manager.store.base import Store
from tests.harness.manager import MANAGER_ID, manager
from tests.unit.manager.api.api import Api


class FakePeerManagers(NoRemoteManagers):
    def __init__(self, store: Store, interval_start: int) -> None:
        super().__init__(store)
        self._interval_start = interval_start

    async def query_usage(
        self, since: int, step: int, services: frozenset[str] | None
    ) -> Mapping[str, list[UsagePoint] | None]:
        return {
            "m2:2377": [UsagePoint(self._interval_start, SAMPLE_INTERVAL, {"web": (1.0, 5, 5)}, {"n2": (1.0, 1, 1)})],
            "m3:2377": None,
        }


@pytest.fixture
async def api() -> AsyncIterator[Api]:
    interval_start = int(time.time()) // SAMPLE_INTERVAL * SAMPLE_INTERVAL
    async with manager() as server:
        stacks = {"web": "shop", "db": "bank"}
        specs = {id: ServiceSpec(name=f"{stack}_{id}", labels={STACK_LABEL: stack}) for id, stack in stacks.items()}
        await server.put(*(Service(id=id, spec=spec) for id, spec in specs.items()))
        usage = UsageRecorder()
        usage.add_report(
            MANAGER_ID, Usage(at=interval_start, node=(2.0, 2, 2), services={"web": (0.5, 1, 1), "db": (0.1, 1, 1)})
        )
        context = replace(
            server.context,
            dispatcher=Dispatcher(
                server.store, other_managers=FakePeerManagers(server.store, interval_start), usage=usage
            ),
        )
        async with TestClient(TestServer(create_local_app(UsageHistoryApi(context).routes(), server.store))) as client:
            yield Api(server.context, server.store, client)


async def test_usage_is_summed_across_managers(api: Api) -> None:
    history = await api.get(PATH)
    assert {series["Name"]: [point[2:] for point in series["Points"]] for series in history["Services"]} == {
        "bank_db": [[0.1, 1, 1]],
        "shop_web": [[1.5, 6, 6]],
    }
    assert [(series["ID"], series["Points"][0][2:]) for series in history["Nodes"]] == [(MANAGER_ID, [2.0, 2, 2])]
    assert history["Missing"] == ["m3:2377"]
    filtered = await api.get(PATH, service="shop_web")
    assert ([series["ID"] for series in filtered["Services"]], filtered["Nodes"]) == (["web"], [])


async def test_a_user_of_a_stack_sees_its_services_only(api: Api) -> None:
    caller.set_caller(Caller("alice", DEPLOY, stacks=("shop",)))
    headers = caller.caller_headers()
    caller.set_caller(caller.DAEMON)
    status, history = await api.call("GET", PATH, headers=headers)
    assert status == 200
    assert ([series["ID"] for series in history["Services"]], history["Nodes"]) == (["web"], [])
    assert (await api.expect_error("GET", PATH, headers=headers, service="bank_db"))[0] == 404


async def test_invalid_since_parameter_is_rejected(api: Api) -> None:
    assert (await api.expect_error("GET", PATH, since="soon"))[0] == 400
    tomorrow = int(time.time()) + 24 * 3600
    assert (await api.expect_error("GET", PATH, since=str(tomorrow)))[0] == 400
    assert (await api.get(PATH, since="0"))["Since"] > 0
