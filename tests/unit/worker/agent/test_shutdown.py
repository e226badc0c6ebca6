"""Tests the order of a host shutdown's steps, and what the managers learn of it."""

import asyncio
from datetime import UTC, datetime
from types import SimpleNamespace
from typing import Any

import pytest

from common.errors import Unavailable
from common.model import NodeDescription
from common.protocol import wire
from tests.harness import virtual_time
from worker.agent.connection import CurrentConnection
from worker.agent.shutdown import HostShutdown
from worker.agent.shutdown_reporter import RESPONSE_TIMEOUT, ShutdownReporter

TAKEN_AT = datetime(2026, 1, 1, tzinfo=UTC)
STOP_TIME = 5  # seconds


class FakeNode:
    """Stands in for the engine, the replicator and the session of a node that runs a database and a VPN."""

    def __init__(self) -> None:
        self.running = {name: SimpleNamespace(id=name, suspended=False) for name in ("db", "vpn")}
        self.running_at_sync: list[set[str]] = []
        self.running_at_offer: list[set[str]] = []
        self.reports: list[wire.ShutdownReport] = []
        self.is_replica_up = True
        self.notice_time = 0.0  # seconds
        self.pending_reports = 0  # the managers need this many reports to move the work
        self.duration = 0.0  # seconds
        self.current: Any = CurrentConnection()
        self.reporter = ShutdownReporter(self.current, NodeDescription)

    def connect(self) -> None:
        self.current.connection = self

    async def send(self, message: wire.Message) -> None:
        if isinstance(message, wire.ShutdownReport):
            self.reports.append(message)
            pending = ["web"] if len(self.reports) <= self.pending_reports else []
            self.reporter.receive(wire.ShutdownProgress(id=message.id, pending=pending))

    async def stop_containers(self, containers: list[SimpleNamespace]) -> None:
        await asyncio.sleep(STOP_TIME)
        for container in containers:
            del self.running[container.id]

    async def sync(self, _name: str) -> datetime:
        self.running_at_sync.append({*self.running})
        if not self.is_replica_up:
            raise Unavailable("the replica is down")
        return TAKEN_AT

    async def offer_promises(self) -> None:
        self.running_at_offer.append({*self.running})

    def shut_down(self, manager_returns_after: float | None = None) -> None:
        containers: Any = SimpleNamespace(
            block_starts=lambda: None, list=lambda: [*self.running.values()], stop_for_shutdown=self.stop_containers
        )
        quiescer: Any = SimpleNamespace(find_writers=lambda _: [self.running["db"]])
        replicator: Any = SimpleNamespace(
            stop_periodic_syncs=lambda: None, replicated_volume_names=lambda: ["data"], sync_stopped_volume=self.sync
        )
        health: Any = SimpleNamespace(
            report_shutdown=lambda: None, wait_for_load_balancers=lambda: asyncio.sleep(self.notice_time)
        )
        shutdown = HostShutdown(
            containers,
            quiescer,
            replicator,
            self.reporter,
            lambda _: asyncio.sleep(0),
            health,
            self.offer_promises,
            containers.stop_for_shutdown,
        )

        async def run(loop: asyncio.AbstractEventLoop) -> None:
            started_at = loop.time()
            if manager_returns_after is not None:
                loop.call_later(manager_returns_after, self.connect)
            idle: Any = loop.create_future()
            await shutdown.run_if_host_is_stopping(idle, idle)
            self.duration = loop.time() - started_at

        virtual_time.run(run)


@pytest.fixture
def node(monkeypatch: pytest.MonkeyPatch) -> FakeNode:
    async def report_stopping(_: object) -> bool:
        return True

    monkeypatch.setattr(asyncio, "to_thread", report_stopping)
    return FakeNode()


def test_final_sync_runs_after_the_writers_have_stopped_and_before_the_other_containers_stop(node: FakeNode) -> None:
    node.connect()
    node.shut_down()
    assert node.running_at_sync == [{"vpn"}]
    assert not node.running
    assert node.reports[-1].final_syncs == {"data": TAKEN_AT}


def test_promises_are_offered_before_and_after_the_other_containers_stop(node: FakeNode) -> None:
    node.connect()
    node.shut_down()
    assert node.running_at_offer == [{"vpn"}, set()]


def test_manager_that_returns_during_the_shutdown_learns_that_the_last_sync_is_missing(node: FakeNode) -> None:
    node.is_replica_up = False
    node.shut_down(manager_returns_after=RESPONSE_TIMEOUT + 2)
    assert node.reports
    assert not any(report.can_wait or report.final_syncs for report in node.reports)


def test_shutdown_does_not_wait_for_a_manager_or_a_replica_to_boot(node: FakeNode) -> None:
    node.is_replica_up = False
    node.shut_down()
    assert node.duration < RESPONSE_TIMEOUT + 2 * STOP_TIME + 5
    assert not node.running


@pytest.mark.parametrize(("manager_returns_after", "pending_reports"), [(0, 0), (0, 80), (RESPONSE_TIMEOUT + 2, 0)])
def test_load_balancers_get_their_time_during_the_handover_and_before_any_stop(
    node: FakeNode, manager_returns_after: float, pending_reports: int
) -> None:
    node.notice_time = 30
    node.pending_reports = pending_reports
    node.shut_down(manager_returns_after)
    assert node.duration == pytest.approx(30 + 2 * STOP_TIME, abs=1)
