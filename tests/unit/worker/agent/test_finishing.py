"""Tests how the executor stops a task that takes long to finish its requests or its work."""

import asyncio
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from unittest.mock import AsyncMock

import pytest
from msgspec.structs import replace

from common.compose.names import COMPOSE_MODE_LABEL
from common.model import EPOCH, SECOND, NetworkAttachment, Task
from common.model.finishing import Finishing, RequestDeadlines
from common.net.tcp_sockets import ESTABLISHED, TcpSocket
from common.protocol.wire import Assignments
from tests.harness import virtual_time
from tests.harness.tasks import FakeHost, network, task
from worker.agent.tasks.actions import TaskAction, TaskActionKind
from worker.agent.tasks.executor import TaskActionExecutor

INGRESS = replace(network("ingress"), spec=replace(network("ingress").spec, ingress=True))
FROM_PROXY = TcpSocket(ESTABLISHED, ip_address("10.0.0.5"), 80, ip_address("10.0.0.2"))
FROM_PUBLISHED_PORT = FROM_PROXY._replace(remote_address=ip_address("203.0.113.7"))
GRANTED = RequestDeadlines(requests=datetime.now(UTC) + timedelta(days=1))
EXPIRED = RequestDeadlines(requests=EPOCH)


def stopping_task(grace: int = 10, **fields: object) -> Task:
    attachment = NetworkAttachment(network=INGRESS, addresses=["10.0.0.5/24"])
    labels = {COMPOSE_MODE_LABEL: "true"}
    base = task("t1", stop_grace_period=grace * SECOND)
    return replace(base, networks_attachments=(attachment,), service_annotations=labels, **fields)


class SlowHost(FakeHost):
    """Has a connection until second `closes_at`, and exits `work_time` seconds after its stop signal."""

    def __init__(self, connection: TcpSocket = FROM_PROXY, closes_at: int = 0, work_time: int = 0) -> None:
        super().__init__()
        self._connection = connection
        self._closes_at = closes_at
        self._work_time = work_time
        self._killed = asyncio.Event()
        self.started_at = 0.0
        self.memory_free_at = 0
        self.signaled_at: int | None = None
        self.exited_at: int | None = None
        self.reports: dict[str, int] = {}

    @property
    def second(self) -> int:
        return int(asyncio.get_running_loop().time() - self.started_at + 0.01)

    async def list_tcp_sockets(self, task_id: str, *, listening: bool) -> list[TcpSocket]:
        return [self._connection] if self.second < self._closes_at else []

    async def stop(self, task_id: str) -> None:
        self.signaled_at = self.second
        asyncio.get_running_loop().call_later(self._work_time, self._killed.set)
        await self._killed.wait()
        self.exited_at = self.second

    def has_stop_signal(self, task_id: str) -> bool:
        return self.signaled_at is not None

    async def has_memory_for_replacements(self) -> bool:
        return self.second >= self.memory_free_at

    async def kill(self, task_id: str) -> None:
        self._killed.set()

    def run_stop(self, stopping: Task, **changes_after_a_minute: object) -> "SlowHost":
        assigned = Assignments(tasks={"t1": stopping})

        def report(_: str, finishing: str) -> None:
            self.reports.setdefault(finishing, self.second)

        async def scenario(loop: asyncio.AbstractEventLoop) -> None:
            self.started_at = loop.time()
            loop.call_later(60, assigned.tasks.update, {"t1": replace(stopping, **changes_after_a_minute)})
            async with asyncio.TaskGroup() as group:
                executor = TaskActionExecutor(self, group, lambda: assigned, lambda _: None, AsyncMock())
                executor.report_finishing = report
                executor.submit(TaskAction(TaskActionKind.STOP, "t1", ports=(80,)))

        virtual_time.run(scenario)
        return self


def test_request_delays_the_signal_only_if_the_managers_allow_it() -> None:
    assert SlowHost(closes_at=45).run_stop(stopping_task()).signaled_at == 10
    host = SlowHost(closes_at=45).run_stop(stopping_task(request_deadlines=GRANTED))
    assert (host.signaled_at, host.reports) == (45, {Finishing.REQUESTS: 13})


def test_task_whose_streams_were_closed_is_not_reported() -> None:
    host = SlowHost(closes_at=11).run_stop(stopping_task(request_deadlines=GRANTED))
    assert (host.signaled_at, host.reports) == (11, {})


def test_client_of_a_published_port_gets_only_the_grace_period() -> None:
    host = SlowHost(FROM_PUBLISHED_PORT, closes_at=45)
    assert host.run_stop(stopping_task(request_deadlines=GRANTED)).signaled_at == 10


@pytest.mark.parametrize("grace", [10, 600])
def test_requests_end_at_a_withdrawn_deadline_or_one_that_passed_before_a_restart(grace: int) -> None:
    granted = stopping_task(grace, request_deadlines=GRANTED)
    assert SlowHost(closes_at=999).run_stop(granted, request_deadlines=EXPIRED).signaled_at == 60
    assert SlowHost(closes_at=999).run_stop(replace(granted, request_deadlines=EXPIRED)).signaled_at == 10


def test_work_is_reported_ten_seconds_after_the_signal_and_again_once_memory_is_free() -> None:
    host = SlowHost(closes_at=5, work_time=100)
    host.memory_free_at = 30
    host.run_stop(stopping_task(600))
    assert (host.reports, host.exited_at) == ({Finishing.WORK_WITHOUT_ROOM: 15, Finishing.WORK: 30}, 105)


def test_default_grace_period_never_reports_work() -> None:
    assert SlowHost(work_time=12).run_stop(stopping_task()).reports == {}


def test_displaced_task_is_killed() -> None:
    assert SlowHost(work_time=500).run_stop(stopping_task(600), displaced=True).exited_at == 60
