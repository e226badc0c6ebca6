"""Tests when a node fails its health URL."""

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from common.model import NodeDescription, Task, TaskState, WebRoute
from common.protocol.wire import LOAD_BALANCER_NOTICE_TIME, Assignments, Backend, Peer, ServiceEndpoint
from tests.harness import virtual_time
from worker.agent.connection import CurrentConnection
from worker.agent.status.node_health import REMOVAL_TIMEOUT, NodeHealthMonitor
from worker.engine.container.container import SERVICE_LABEL
from worker.network.liveness.losses import TaskAddress
from worker.proxy.health import NodeHealth

LOCAL_MANAGER = "unix:///run/shoal/manager.sock"
DEPENDENCIES = [
    ServiceEndpoint(service_id="db", service_name="DB", network_id="default"),
    ServiceEndpoint(service_id="app", service_name="app", network_id="default", requires=("db", "shop")),
    ServiceEndpoint(service_id="migrate", service_name="migrate", network_id="default", is_dormant=True),
]


def create_monitor(
    states: list[NodeHealth],
    *,
    nodes: tuple[str, ...] = ("own", "other"),
    reachable: tuple[str, ...] = (),
    manager: str = "",
    container: str = "",
    has_route: bool = True,
    is_assigned: bool = False,
    requires: tuple[str, ...] = (),
    neighbors: tuple[str, ...] = (),
    port: int = 8404,
    is_removed: bool = False,
) -> NodeHealthMonitor:
    async def find_unreachable(addresses: set[TaskAddress]) -> set[TaskAddress]:
        return {each for each in addresses if each.address not in reachable}

    async def probe_host(address: str) -> bool:
        return address.removesuffix(":7946") in ("own", *reachable)

    def record_change(state: NodeHealth) -> None:
        if state not in states[-1:]:
            states.append(state)

    current = CurrentConnection()
    current.connection = (
        SimpleNamespace(address=manager, is_responsive=True, flush_description=AsyncMock()) if manager else None
    )
    current.is_node_removed = is_removed
    labels = {SERVICE_LABEL: "other" if container == "unrouted" else "shop"}
    local = SimpleNamespace(running=bool(container), suspended=container == "suspended", labels=labels)
    containers = [
        local,
        *(SimpleNamespace(running=True, suspended=False, labels={SERVICE_LABEL: id}) for id in neighbors),
    ]
    health = SimpleNamespace(set_state=record_change, port=port)
    monitor = NodeHealthMonitor(health, lambda: "own", current, lambda: containers, find_unreachable, 7946, probe_host)

    routes = [WebRoute(host="shop.example.com")] if has_route else []
    task = Task(id="t", service_id="shop", desired_state=TaskState.READY)
    assignments = Assignments(
        tasks={"t": task} if is_assigned else {},
        endpoints={
            **{endpoint.id: endpoint for endpoint in DEPENDENCIES},
            "shop": ServiceEndpoint(
                service_id="shop",
                service_name="shop",
                network_id="ingress",
                web=routes,
                requires=requires,
                backends=[Backend(task_id="r", node_id="other", address="task")],
            ),
        },
        peers={id: Peer(network_id="ingress", node_id=id, host=id, addresses=[id]) for id in nodes},
    )
    monitor.set_desired(assignments, confirmed=True)
    return monitor


@pytest.mark.parametrize(
    ("situation", "expected"),
    [
        ({}, NodeHealth.ISOLATED),
        ({"manager": LOCAL_MANAGER}, NodeHealth.ISOLATED),
        ({"container": "suspended", "is_assigned": True}, NodeHealth.ISOLATED),
        ({"container": "unrouted"}, NodeHealth.ISOLATED),
        ({"container": "running"}, NodeHealth.OK),
        ({"manager": LOCAL_MANAGER, "is_assigned": True}, NodeHealth.OK),
        ({"manager": "10.0.0.1:2377"}, NodeHealth.OK),
        ({"nodes": ("own",)}, NodeHealth.OK),
        ({"nodes": ("own", "other", "third"), "reachable": ("third",)}, NodeHealth.OK),
        ({"reachable": ("task",)}, NodeHealth.OK),
        ({"has_route": False}, NodeHealth.OK),
    ],
)
async def test_only_an_isolated_node_without_a_routed_task_fails(situation: dict, expected: NodeHealth) -> None:
    states: list[NodeHealth] = []
    await create_monitor(states, **situation).check()
    assert states == [expected]


async def test_shutdown_outlasts_later_checks() -> None:
    states: list[NodeHealth] = []
    monitor = create_monitor(states, container="running")
    monitor.report_shutdown()
    await monitor.check()
    assert states == [NodeHealth.SHUTTING_DOWN]


@pytest.mark.parametrize(
    ("situation", "expected"),
    [
        ({"requires": ("db",)}, NodeHealth.ISOLATED),
        ({"requires": ("db",), "neighbors": ("db",)}, NodeHealth.OK),
        ({"requires": ("db",), "reachable": ("other",)}, NodeHealth.OK),
        ({"requires": ("db",), "nodes": ("own",)}, NodeHealth.OK),
        ({"requires": ("app",), "neighbors": ("app",)}, NodeHealth.ISOLATED),
        ({"requires": ("app",), "neighbors": ("app", "db")}, NodeHealth.OK),
        ({"requires": ("migrate", "unknown")}, NodeHealth.OK),
    ],
)
async def test_routed_task_on_an_isolated_node_needs_its_dependencies(situation: dict, expected: NodeHealth) -> None:
    states: list[NodeHealth] = []
    await create_monitor(states, container="running", **situation).check()
    assert states == [expected]


@pytest.mark.parametrize(
    ("situation", "wait"),
    [
        ({"manager": "10.0.0.1:2377"}, LOAD_BALANCER_NOTICE_TIME),
        ({"manager": LOCAL_MANAGER, "reachable": ("other",)}, LOAD_BALANCER_NOTICE_TIME),
        ({"reachable": ("other",), "has_route": False}, LOAD_BALANCER_NOTICE_TIME),
        ({"manager": "10.0.0.1:2377", "port": 0}, 0),
        ({"manager": LOCAL_MANAGER, "nodes": ("own",)}, 0),
        ({"manager": LOCAL_MANAGER}, 0),
    ],
)
def test_only_a_connected_node_waits_for_load_balancers_before_it_leaves(situation: dict, wait: float) -> None:
    states: list[NodeHealth] = []
    monitor = create_monitor(states, container="running", **situation)

    async def leave(loop: asyncio.AbstractEventLoop) -> None:
        started_at = loop.time()
        async with monitor.announce_leave():
            assert round(loop.time() - started_at) == wait
            await monitor.check()
        await monitor.check()

    virtual_time.run(leave)
    assert states == [NodeHealth.SHUTTING_DOWN, NodeHealth.OK]


def test_announced_removal_fails_the_url_until_it_counts_as_interrupted() -> None:
    states: list[NodeHealth] = []
    monitor = create_monitor(states, manager="10.0.0.1:2377")

    async def announce(_: asyncio.AbstractEventLoop) -> None:
        assert monitor.announce_removal()
        await asyncio.sleep(LOAD_BALANCER_NOTICE_TIME + 1)
        await monitor.check()
        assert states == [NodeHealth.SHUTTING_DOWN]

        await asyncio.sleep(REMOVAL_TIMEOUT)
        await monitor.check()

    virtual_time.run(announce)
    assert states == [NodeHealth.SHUTTING_DOWN, NodeHealth.OK]


def test_removed_node_fails_the_url_and_leaves_without_another_wait() -> None:
    states: list[NodeHealth] = []
    monitor = create_monitor(states, container="running", reachable=("other",), is_removed=True)

    async def leave(loop: asyncio.AbstractEventLoop) -> None:
        await monitor.check()
        assert states == [NodeHealth.SHUTTING_DOWN]

        started_at = loop.time()
        async with monitor.announce_leave():
            assert loop.time() == started_at

    virtual_time.run(leave)


async def test_node_reports_that_it_is_leaving_only_during_the_leave() -> None:
    monitor = create_monitor([], manager="manager:2377", port=0)
    async with monitor.announce_leave():
        assert monitor.describe(NodeDescription()).is_leaving
    assert not monitor.describe(NodeDescription()).is_leaving
