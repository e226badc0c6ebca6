"""Tests the extra health probes before a task's first success, in virtual time."""

from datetime import UTC, datetime
from ipaddress import ip_address
from math import inf
from types import SimpleNamespace
from typing import Any, NamedTuple
from unittest.mock import AsyncMock, Mock, patch

import pytest

from common.model import SECOND
from common.model.shared import HealthConfig
from tests.harness.virtual_time import VirtualTimeLoop, run
from worker.engine.container.record import ContainerHealth, ContainerState, HealthProbeResult
from worker.engine.lifecycle import health, startup_probes

NOW = datetime(2026, 1, 1, tzinfo=UTC)
HOUR = 3600


class Timeline(NamedTuple):
    probes: list[int]
    first_reported: dict[str, int]  # by status


def watch_for_an_hour(
    ready_at: float, *, enabled: bool = True, initializing: bool = False, **settings: Any
) -> Timeline:
    timeline = Timeline([], {})

    async def watch(loop: VirtualTimeLoop) -> None:
        async def probe(*_: object) -> HealthProbeResult:
            timeline.probes.append(round(loop.time()))
            return HealthProbeResult(NOW, NOW, int(loop.time() < ready_at), "")

        def record_health(result: ContainerHealth) -> None:
            container.state = ContainerState(health=result)
            timeline.first_reported.setdefault(result.status, round(loop.time()))

        exited = loop.create_future()
        loop.call_later(HOUR, exited.set_result, None)
        container = Mock(paused=False, suspended=False, frozen_until=0.0, record_health=record_health)
        container.config.healthcheck = HealthConfig(test=["CMD", "x"], **settings)
        container.record.has_startup_probes = enabled
        container.state = ContainerState(health=ContainerHealth())
        container.ended.next_occurrence.return_value = exited
        with patch.multiple(health, _probe=probe, may_be_initializing_data=AsyncMock(return_value=initializing)):
            await health.watch_health(Mock(), container)

    run(watch)
    return timeline


def test_probes_run_every_second_until_the_first_success() -> None:
    timeline = watch_for_an_hour(4.5)
    assert timeline.first_reported == {"healthy": 5}
    assert timeline.probes[:7] == [1, 2, 3, 4, 5, 35, 65]


@pytest.mark.parametrize("settings", [{}, {"start_period": 62 * SECOND}, {"interval": SECOND // 2, "retries": 8}])
def test_extra_failures_do_not_count(settings: dict[str, Any]) -> None:
    regular = watch_for_an_hour(inf, enabled=False, **settings)
    assert watch_for_an_hour(inf, **settings).first_reported["unhealthy"] == regular.first_reported["unhealthy"]


def test_slow_starter_is_still_probed_often_once_it_is_unhealthy() -> None:
    reported = watch_for_an_hour(271).first_reported
    assert reported["unhealthy"] == 90
    assert reported["healthy"] <= 276


def test_extra_probes_end_if_none_succeeds() -> None:
    *_, previous, last = watch_for_an_hour(inf).probes
    assert last - previous == 30


def test_start_interval_sets_the_pace() -> None:
    assert watch_for_an_hour(inf, start_interval=7 * SECOND).probes[:3] == [7, 14, 21]


@pytest.mark.parametrize("options", [{"enabled": False}, {"initializing": True}])
def test_other_containers_keep_the_regular_schedule(options: dict[str, bool]) -> None:
    assert watch_for_an_hour(0, **options).probes[:2] == [30, 60]


@pytest.mark.parametrize(
    ("is_writable", "addresses", "expected"),
    [(True, [], True), (True, ["127.0.0.1"], True), (True, ["0.0.0.0"], False), (False, [], False)],
)
async def test_database_is_initializing_until_its_port_is_reachable(
    is_writable: bool, addresses: list[str], expected: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    listeners = [SimpleNamespace(local_port=5432, local_address=ip_address(address)) for address in addresses]
    monkeypatch.setattr(startup_probes, "read_tcp_sockets", Mock(return_value=listeners))
    container = Mock(state=ContainerState())
    container.config.exposed_ports = {"5432/tcp": {}}
    container.record.mounts = [SimpleNamespace(rw=is_writable)]
    assert await startup_probes.may_be_initializing_data(container) is expected
