"""Tests what a worker reports about backends, and how it holds and drains their requests."""

import asyncio
import subprocess
from collections.abc import Callable
from datetime import timedelta
from ipaddress import ip_address
from itertools import chain, repeat
from unittest.mock import AsyncMock, Mock

import pytest

from common.model import EPOCH, Task, WebRoute
from common.model.task import NetworkUse
from common.net.tcp_sockets import LISTEN, ConnectionActivity, ConnectionFilter, TcpSocket
from common.protocol.wire import Backend, ServiceEndpoint
from tests.harness import virtual_time
from worker.agent.draining import wait_for_backend_requests
from worker.agent.network_watch import NetworkObservation, NetworkUseWatcher, merge_network_use
from worker.agent.process_scan import ProcessScan, SharedSockets, scan_processes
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


def watch_task(states: str = "") -> list[NetworkObservation]:
    """Return the reports of ten minutes. `states` has a letter for each of the first scans: busy, recovering or idle."""
    anywhere = ip_address("0.0.0.0")
    listeners = [TcpSocket(LISTEN, anywhere, 80, anywhere), TcpSocket(LISTEN, ip_address("127.0.0.11"), 53, anywhere)]
    host = Mock(list_tcp_sockets=AsyncMock(return_value=listeners), list_resolved_vips=lambda _: {APP["vip"]})
    host.read_shared_sockets = AsyncMock(return_value=SharedSockets())
    host.is_busy = AsyncMock(side_effect=(state == "b" for state in chain(states, repeat("i"))))
    scans = (ProcessScan(is_recovering=state == "r") for state in chain(states, repeat("i")))
    host.scan_processes = AsyncMock(side_effect=scans)
    reports = []

    async def scenario(_: object) -> None:
        watcher = NetworkUseWatcher(
            host, lambda: ["t1"], lambda: [ServiceEndpoint(**APP)], lambda _, seen: reports.append(seen)
        )
        watcher.wake()
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(600):
                await watcher.run()

    virtual_time.run(scenario)
    return reports


def test_watcher_reports_lookups_and_reachable_ports_and_slows_down() -> None:
    reports = watch_task()
    assert reports[:2] == [NetworkObservation(upstreams={"app"}), NetworkObservation({80})]
    assert len(reports) < 100


@pytest.mark.parametrize(("states", "first_ready_scan"), [("ibib", 0), ("rrr", 3), ("bbibbb", 6)])
def test_task_counts_as_listening_once_it_is_neither_busy_nor_recovering(states: str, first_ready_scan: int) -> None:
    known = NetworkUse()
    for second, seen in enumerate(watch_task(states)[1:]):
        known = merge_network_use(known, seen, EPOCH + timedelta(seconds=second))
    assert known.listening_since == EPOCH + timedelta(seconds=first_ready_scan)


@pytest.mark.parametrize(
    ("title", "expected"),
    [
        ("nginx: worker process", ProcessScan(("nginx",))),
        ("php-fpm: pool www", ProcessScan(("fpm", "php"))),
        ("/usr/bin/python3.12 -m uvicorn celery:app", ProcessScan(("python", "uvicorn"))),
        ("curl nginx", ProcessScan()),
        ("postgres: startup recovering 000000010000000000000001", ProcessScan(is_recovering=True)),
        ("postgres: checkpointer", ProcessScan()),
    ],
)
def test_process_is_recognized_by_its_title(title: str, expected: ProcessScan) -> None:
    command = [title, "-c", "echo; read line"]
    with subprocess.Popen(command, executable="/bin/sh", stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        process.stdout.readline()
        assert scan_processes([process.pid]) == expected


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
