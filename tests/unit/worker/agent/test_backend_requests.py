"""Tests what a worker reports about backends, and how it holds and drains their requests."""

import asyncio
from datetime import timedelta
from ipaddress import ip_address
from itertools import chain, repeat
from unittest.mock import AsyncMock, Mock

import pytest
from msgspec.structs import replace

from common.model import EPOCH, Task, TaskState, TaskStatus, WebRoute
from common.model.task import NetworkUse
from common.net.tcp_sockets import CLOSE_WAIT, ESTABLISHED, LISTEN, TcpSocket
from common.protocol.wire import Assignments, Backend, ServiceEndpoint
from tests.harness import virtual_time
from worker.agent.networks.draining import CONNECTION_DRAIN_TIMEOUT, VIP_DRAIN_TIME
from worker.agent.readiness.network_watch import NetworkObservation, NetworkUseWatcher, merge_network_use
from worker.agent.tasks.executor import TaskActionExecutor
from worker.proxy.sites import build_proxy_sites, compute_task_weights

APP = {"service_id": "app", "service_name": "app", "network_id": "n1", "vip": "10.0.0.2"}


@pytest.mark.parametrize(
    ("ports", "timeout", "wait"), [((9000,), None, VIP_DRAIN_TIME), ((9000,), 0, 0), ((), None, 0)]
)
def test_listening_task_drains_for_a_fixed_time(ports: tuple[int, ...], timeout: int | None, wait: float) -> None:
    assignments = Assignments(tasks={"t1": Task(id="t1", backend_ports=ports)})

    async def scenario(_: object) -> None:
        clock = asyncio.get_running_loop().time
        start = clock()
        executor = TaskActionExecutor(Mock(spec=[]), Mock(), lambda: assignments, Mock(), AsyncMock())
        await executor.wait_for_requests("t1", (), timeout)
        assert round(clock() - start) == wait

    virtual_time.run(scenario)


OLD_TASK = Task(id="t1", service_id="app", backend_ports=(9000,), drains_connections=True)
INBOUND = TcpSocket(ESTABLISHED, ip_address("10.0.0.5"), 9000, ip_address("10.0.0.9"))


def time_drain(
    task: Task = OLD_TASK, connection: TcpSocket = INBOUND, closes_after: int = 60, is_replaced: bool = True
) -> int:
    endpoint = ServiceEndpoint(**APP, backends=[Backend(task_id="t2", address="10.0.0.6", ready=is_replaced)])
    assignments = Assignments(tasks={"t1": task}, endpoints={endpoint.id: endpoint})
    connections = [connection]
    durations = []

    async def list_sockets(_: str, *, listening: bool) -> list[TcpSocket]:
        return [INBOUND._replace(state=LISTEN)] if listening else connections

    async def drain(loop: asyncio.AbstractEventLoop) -> None:
        started_at = loop.time()
        loop.call_later(closes_after, connections.clear)
        host = Mock(list_tcp_sockets=list_sockets)
        await TaskActionExecutor(host, Mock(), lambda: assignments, Mock(), AsyncMock()).wait_for_requests("t1", ())
        durations.append(loop.time() - started_at)

    virtual_time.run(drain)
    return round(durations[0])


@pytest.mark.parametrize(
    ("situation", "wait"),
    [
        ({}, CONNECTION_DRAIN_TIMEOUT),
        ({"closes_after": 5}, 5),
        ({"closes_after": 5, "connection": INBOUND._replace(state=CLOSE_WAIT)}, 5),
        ({"connection": INBOUND._replace(local_port=41000)}, VIP_DRAIN_TIME),
        ({"connection": INBOUND._replace(remote_address=ip_address("127.0.0.1"))}, VIP_DRAIN_TIME),
        ({"is_replaced": False}, VIP_DRAIN_TIME),
        ({"task": replace(OLD_TASK, drains_connections=False)}, VIP_DRAIN_TIME),
        ({"task": replace(OLD_TASK, status=TaskStatus(state=TaskState.ORPHANED))}, VIP_DRAIN_TIME),
    ],
)
def test_replaced_task_waits_for_the_connections_of_its_clients(situation: dict, wait: float) -> None:
    assert time_drain(**situation) == wait


def watch_task(states: str = "") -> list[NetworkObservation]:
    """Return the reports of ten minutes. `states` has a letter for each of the first scans: busy or idle."""
    anywhere = ip_address("0.0.0.0")
    listeners = [TcpSocket(LISTEN, anywhere, 80, anywhere), TcpSocket(LISTEN, ip_address("127.0.0.11"), 53, anywhere)]
    host = Mock(list_tcp_sockets=AsyncMock(return_value=listeners))
    host.list_socket_mounts = AsyncMock(return_value=())
    host.is_busy = AsyncMock(side_effect=(state == "b" for state in chain(states, repeat("i"))))
    reports = []

    async def scenario(_: object) -> None:
        watcher = NetworkUseWatcher(host, lambda: ["t1"], lambda _, seen: reports.append(seen))
        watcher.wake()
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(600):
                await watcher.run()

    virtual_time.run(scenario)
    return reports


def test_watcher_reports_reachable_ports_and_slows_down() -> None:
    reports = watch_task()
    assert reports[0] == NetworkObservation({80})
    assert len(reports) < 100


@pytest.mark.parametrize(("states", "first_ready_scan"), [("ibib", 0), ("bbibbb", 6)])
def test_task_counts_as_listening_once_it_is_idle(states: str, first_ready_scan: int) -> None:
    known = NetworkUse()
    for second, seen in enumerate(watch_task(states)):
        known = merge_network_use(known, seen, EPOCH + timedelta(seconds=second))
    assert known.listening_since == EPOCH + timedelta(seconds=first_ready_scan)


@pytest.mark.parametrize("is_held", [False, True])
def test_held_route_has_no_servers(is_held: bool) -> None:
    nginx = Backend(task_id="t1", address="10.0.0.5")
    route = ServiceEndpoint(
        **APP, web=[WebRoute(host="shop.test", port=80)], backends=[nginx], awaits_replacement=is_held
    )
    (servers,) = compute_task_weights(build_proxy_sites([route]), [route]).values()
    assert bool(servers) != is_held


def test_passthrough_route_keeps_its_servers_because_it_cannot_hold() -> None:
    nginx = Backend(task_id="t1", address="10.0.0.5")
    web = [WebRoute(host="shop.test", port=443, tls="passthrough")]
    route = ServiceEndpoint(**APP, web=web, backends=[nginx], awaits_replacement=True)
    (servers,) = compute_task_weights(build_proxy_sites([route]), [route]).values()
    assert list(servers) == ["10.0.0.5:443"]
