"""Tests when the forced removal of a node waits for load balancers."""

import asyncio
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from common.model import Cluster, Node, NodeSpec, NodeStatus
from common.protocol.wire import LOAD_BALANCER_NOTICE_TIME, LoadReport
from manager.api.cluster import nodes
from manager.dispatcher.remote.managers import LoadRequests
from manager.store.base import PutObject
from tests.unit.manager.api.api import Api

NOTICE = ["announce", LOAD_BALANCER_NOTICE_TIME]


@pytest.mark.parametrize(
    ("health_port", "role", "state", "confirms", "expected"),
    [
        (8404, "worker", "ready", True, NOTICE),
        (8404, "worker", "ready", False, ["announce"]),  # an older release
        (8404, "worker", "down", True, []),
        (8404, "manager", "ready", True, []),
        (0, "worker", "ready", True, []),
    ],
)
async def test_connected_worker_stays_a_member_until_load_balancers_have_noticed(
    manager: Api,
    monkeypatch: pytest.MonkeyPatch,
    health_port: int,
    role: str,
    state: str,
    confirms: bool,
    expected: list[object],
) -> None:
    [cluster] = manager.store.view().all(Cluster)
    cluster = replace(cluster, web=replace(cluster.web, health_port=health_port))
    node = Node(id="other", spec=NodeSpec(role=role), status=NodeStatus(state=state))
    await manager.store.commit([PutObject(cluster), PutObject(node)])
    steps: list[object] = []

    async def query_loads(requests: LoadRequests) -> dict[str, LoadReport]:
        assert requests[node.id].announces_removal
        steps.append("announce")
        return {node.id: LoadReport(id="", at=0, fails_health_url=confirms)}

    async def sleep(seconds: float) -> None:
        assert manager.store.view().get(Node, node.id)
        steps.append(seconds)

    monkeypatch.setattr(manager.context.dispatcher, "query_loads", query_loads)
    monkeypatch.setattr(nodes, "asyncio", SimpleNamespace(sleep=sleep, timeout=asyncio.timeout))
    await manager.call("DELETE", f"/nodes/{node.id}", force="1")

    assert steps == expected
    assert (manager.store.view().get(Node, node.id) is None) == (role == "worker")
