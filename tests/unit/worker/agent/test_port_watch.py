"""Tests the reports about published and routed ports on which a running task does not listen."""

import asyncio
from collections.abc import Collection
from unittest.mock import AsyncMock

from msgspec.structs import replace

from common.model import NetworkAttachment, PortConfig, TaskState
from common.model.task import ClosedPorts
from common.net.tcp_sockets import TcpSocket
from common.protocol.wire import ServiceEndpoint
from tests.harness import virtual_time
from tests.harness.tasks import task
from tests.unit.worker.agent.test_readiness import StartedTask, tcp_socket
from worker.agent.readiness.port_watch import PortWatcher, find_closed_ports, published_target_ports


def test_report_names_closed_loopback_and_open_ports() -> None:
    listeners = [tcp_socket(3000), tcp_socket(81, "127.0.0.1"), tcp_socket(40000, "127.0.0.11")]
    assert find_closed_ports({80, 81}, listeners) == ClosedPorts(ports=[80, 81], loopback=[81], listening=[3000])
    assert find_closed_ports({3000}, listeners) is None


def test_expected_ports_are_the_published_tcp_targets() -> None:
    assigned = replace(
        task(),
        networks_attachments=(NetworkAttachment(network_id="ingress"),),
        endpoint_ports=(PortConfig(target_port=22, publish_mode="host"),),
    )
    ports = [PortConfig(target_port=80, published_port=8080), PortConfig(target_port=53, protocol="udp")]
    endpoint = ServiceEndpoint(service_id=assigned.service_id, service_name="web", network_id="ingress", ports=ports)
    assert published_target_ports(assigned, {endpoint.id: endpoint}) == {22, 80}


def test_report_changes_only_the_status_of_a_running_task() -> None:
    closed = ClosedPorts(ports=[80])
    for state, expected in ((TaskState.RUNNING, closed), (TaskState.STARTING, None)):
        started = StartedTask(80, state=state)
        started.reconciler.record_closed_ports("t1", closed)
        started.record([])
        assert (started.status.state, started.status.closed_ports) == (state, expected)
        started.reconciler.record_closed_ports("t1", closed)
        assert started.reconciler.take_status_changes() == {}


def test_watcher_reports_a_closed_port_until_it_opens_and_then_stops_checking() -> None:
    expected: dict[str, Collection[int]] = {"t1": {80}, "unpublished": set()}
    listeners: list[TcpSocket] = []
    checks: list[str] = []
    reports: dict[str, ClosedPorts | None] = {}

    async def list_listeners(task_id: str) -> list[TcpSocket]:
        checks.append(task_id)
        return listeners

    async def scenario(_: object) -> None:
        watcher = PortWatcher(lambda: expected, list_listeners, reports.__setitem__, AsyncMock(return_value=False))
        running = asyncio.create_task(watcher.run())
        watcher.wake()
        await asyncio.sleep(1.5)
        assert reports == {}, "a task that has just started gets time to open its port"
        await asyncio.sleep(1)
        assert reports == {"t1": ClosedPorts(ports=[80])}

        await asyncio.sleep(600)
        assert len(checks) < 120
        listeners.append(tcp_socket(80))
        await asyncio.sleep(11)
        assert reports == {"t1": None}
        checks.clear()
        watcher.wake()
        await asyncio.sleep(600)
        assert checks == []

        expected["t1"] = {81}
        watcher.wake()
        await asyncio.sleep(3)
        assert reports == {"t1": ClosedPorts(ports=[81], listening=[80])}
        running.cancel()
        await asyncio.wait([running])

    virtual_time.run(scenario)
