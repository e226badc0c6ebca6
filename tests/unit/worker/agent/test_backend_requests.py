"""Tests what a worker reports about backends, and how it holds and drains their requests."""

import asyncio
from collections.abc import Callable
from ipaddress import ip_address
from unittest.mock import AsyncMock, Mock

import pytest

from common.model import Task, WebRoute
from common.net.tcp_sockets import LISTEN, ConnectionActivity, ConnectionFilter, TcpSocket
from common.protocol.wire import Backend, ServiceEndpoint
from tests.harness import virtual_time
from worker.agent.draining import wait_for_backend_requests
from worker.agent.network_watch import NetworkUseWatcher
from worker.network.assembly.cluster import vips_by_network
from worker.network.services.balance import nft_frontend_update_script
from worker.proxy.sites import build_proxy_sites, compute_task_weights

APP = {"service_id": "app", "service_name": "app", "network_id": "n1", "vip": "10.0.0.2"}
CONNECTIONS = {  # the connection after some seconds, when the wait ends, and whether it is aborted
    "idle pool": (lambda at: ConnectionActivity(9000, False, 30, 30), 0, False),
    "own query": (lambda at: ConnectionActivity(41000, True, 0, 0), 0, False),
    "slow request": (lambda at: ConnectionActivity(9000, at < 6, max(at - 6, 0), at), 8, False),
    "stream": (lambda at: ConnectionActivity(9000, False, 0.5, at), 10, False),
    "stream on a reused connection": (lambda at: stream_at(at - 1), 6, False),
    "busy pool": (lambda at: ConnectionActivity(9000, at < 7, 0.05, 0.15), 7, True),
    "request right after a response": (lambda at: ConnectionActivity(9000, False, 0.05, 0.05), 10, False),
}


def stream_at(age: float) -> ConnectionActivity:
    """Return a connection `age` seconds after a request, whose response has a chunk every 0.25 seconds for 3 seconds."""
    if age < 0:
        return ConnectionActivity(9000, True, 0, 0)
    chunks = min(int(age / 0.25), 12)
    return ConnectionActivity(9000, not chunks, age - chunks * 0.25, age, bytes_received=100, bytes_sent=chunks)


class OneConnectionHost:
    def __init__(self, connection: Callable[[], ConnectionActivity]) -> None:
        self._connection = connection
        self.has_aborted = False

    async def list_connection_activity(self, task_id: str) -> list[ConnectionActivity]:
        return [] if self.has_aborted else [self._connection()]

    async def abort_connections(self, task_id: str, selects: ConnectionFilter) -> None:
        self.has_aborted = selects(self._connection())


@pytest.mark.parametrize("name", CONNECTIONS)
def test_stopping_backend_waits_for_responses_and_closes_only_between_requests(name: str) -> None:
    connection_at, duration, is_aborted = CONNECTIONS[name]

    async def scenario(_: object) -> None:
        clock = asyncio.get_running_loop().time
        start = clock()
        host = OneConnectionHost(lambda: connection_at(clock() - start))
        await wait_for_backend_requests(host, Task(id="t1", backend_ports=(9000,)), limit=10)
        assert (round(clock() - start), host.has_aborted) == (duration, is_aborted)

    virtual_time.run(scenario)


def test_spare_connections_close_with_the_busy_one() -> None:
    pool = [ConnectionActivity(9000, False, 0.05, 0.15), ConnectionActivity(9000, False, 30, 30)]

    async def abort_connections(task_id: str, selects: ConnectionFilter) -> None:
        pool[:] = [each for each in pool if not selects(each)]

    host = Mock(list_connection_activity=AsyncMock(return_value=pool), abort_connections=abort_connections)
    virtual_time.run(lambda _: wait_for_backend_requests(host, Task(id="t1", backend_ports=(9000,)), limit=10))
    assert not pool


def test_watcher_reports_lookups_and_reachable_ports_and_slows_down() -> None:
    anywhere = ip_address("0.0.0.0")
    listeners = [TcpSocket(LISTEN, anywhere, 80, anywhere), TcpSocket(LISTEN, ip_address("127.0.0.11"), 53, anywhere)]
    host = Mock(list_tcp_sockets=AsyncMock(return_value=listeners), list_resolved_vips=lambda _: {APP["vip"]})
    reports = []

    async def scenario(_: object) -> None:
        watcher = NetworkUseWatcher(
            host, lambda: ["t1"], lambda: [ServiceEndpoint(**APP)], lambda *each: reports.append(each)
        )
        watcher.wake()
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(600):
                await watcher.run()

    virtual_time.run(scenario)
    assert reports[:2] == [("t1", (), {"app"}), ("t1", {80}, ())]
    assert len(reports) < 100


@pytest.mark.parametrize("is_held", [False, True])
def test_held_route_has_no_servers_and_held_vip_does_not_refuse(is_held: bool) -> None:
    nginx = Backend(task_id="t1", address="10.0.0.5")
    route = ServiceEndpoint(
        **APP, web=[WebRoute(host="shop.test", port=80)], backends=[nginx], awaits_replacement=is_held
    )
    (servers,) = compute_task_weights(build_proxy_sites([route]), [route]).values()
    assert bool(servers) != is_held

    vips = vips_by_network([ServiceEndpoint(**APP, awaits_replacement=is_held)])
    script = nft_frontend_update_script("vips", {}, vips["n1"])
    assert (" drop" in script, "dead4" in script) == (is_held, not is_held)


def test_passthrough_route_keeps_its_servers_because_it_cannot_hold() -> None:
    nginx = Backend(task_id="t1", address="10.0.0.5")
    web = [WebRoute(host="shop.test", port=443, tls="passthrough")]
    route = ServiceEndpoint(**APP, web=web, backends=[nginx], awaits_replacement=True)
    (servers,) = compute_task_weights(build_proxy_sites([route]), [route]).values()
    assert list(servers) == ["10.0.0.5:443"]
