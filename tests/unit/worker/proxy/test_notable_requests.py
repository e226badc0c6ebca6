"""Tests which requests a node keeps, and for how long."""

import asyncio
import time
from pathlib import Path

import pytest

from common.model import WebRoute
from common.protocol.wire import NotableRequest
from worker.proxy.accesslog import AccessLogNameMap
from worker.proxy.history.notable import MAX_PATH_LENGTH, MAX_REQUESTS_PER_ROUTE, RETENTION, NotableRequestLog
from worker.proxy.log_records import RequestRecord
from worker.proxy.sites import ProxySite, ServiceBackendPool

ROUTE = "s1.example.com"
ORDINARY_RECORD = RequestRecord(0, "", 200, 0, 0.01, ROUTE, "s1.0", "10.0.0.1", "GET", ROUTE, "/", "--", "")


@pytest.fixture
def log(tmp_path: Path) -> NotableRequestLog:
    log = NotableRequestLog(tmp_path / "requests")
    log.set_sites([ProxySite(ROUTE, (ServiceBackendPool("s1", WebRoute(host=ROUTE)),))])
    return log


def observe(log: NotableRequestLog, age: float = 0, **fields: object) -> list[NotableRequest]:
    record = ORDINARY_RECORD._replace(finished_at=time.time() - age, **fields)
    log.observe(record, AccessLogNameMap())
    return log.list_latest([ROUTE])


def test_flood_of_failures_is_bounded_and_displaces_no_slow_request(log: NotableRequestLog) -> None:
    observe(log, age=60, seconds=19, termination="CH", status=-1)
    for _ in range(100):
        *failed, slow = observe(log, status=500, path="/" * 2000)
    assert [len(each.path) for each in failed] == [MAX_PATH_LENGTH] * MAX_REQUESTS_PER_ROUTE
    assert (slow.status, slow.cause) == (499, "the client gave up waiting")


def test_downloads_quick_cancellations_and_old_failures_are_not_listed(log: NotableRequestLog) -> None:
    assert observe(log, seconds=600) == []
    assert observe(log, status=503, termination="CC") == []
    assert observe(log, age=RETENTION + 1, status=500) == []


def test_maintenance_pages_displace_no_error(log: NotableRequestLog) -> None:
    page = {"status": 503, "server": "<NOSRV>", "termination": "PR"}
    errors = observe(log, status=500)
    for is_closed in (True, False):  # HAProxy reloads a moment after maintenance has ended
        log.set_sites([ProxySite(ROUTE, (ServiceBackendPool("s1", WebRoute(host=ROUTE, maintenance=is_closed)),))])
        assert observe(log, **page) == errors

    assert len(observe(log, status=503, server="<NOSRV>", termination="SC")) == 2  # no task is ready
    assert len(observe(log, age=-60, **page)) == 3  # the route is disabled


async def test_requests_survive_a_restart(log: NotableRequestLog, tmp_path: Path) -> None:
    running = asyncio.create_task(log.run())
    await asyncio.sleep(0)
    [request] = observe(log, status=500)
    running.cancel()
    await asyncio.wait([running])

    restarted = NotableRequestLog(tmp_path / "requests")
    await restarted.load()
    assert restarted.list_latest([ROUTE]) == [request]
