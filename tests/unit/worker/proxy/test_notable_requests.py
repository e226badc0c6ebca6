"""Tests which requests a node keeps, and for how long."""

import asyncio
import time
from pathlib import Path

import pytest

from common.model import WebRoute
from common.protocol.wire import NotableRequest, RequestFilter
from common.web.notable_requests import MAX_PATH_LENGTH
from worker.proxy.accesslog import AccessLogNameMap
from worker.proxy.history.notable import MAX_REPORTED_PATHS, RETENTION, NotableRequestLog
from worker.proxy.history.request_tally import RequestTally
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
    return log.list_latest([ROUTE], RequestFilter())


def test_flood_is_counted_and_displaces_no_other_status(log: NotableRequestLog) -> None:
    observe(log, age=60, seconds=19, termination="CH", status=-1)
    observe(log, age=30, status=500, path="/" * 2000)
    for number in range(MAX_REPORTED_PATHS + 5):
        listed = observe(log, status=503, path=f"/{number}")

    *flood, other_paths, error, slow = listed
    assert (len(flood), other_paths.path, other_paths.count) == (MAX_REPORTED_PATHS, "", 5)
    assert (error.status, len(error.path)) == (500, MAX_PATH_LENGTH)
    assert (slow.status, slow.cause) == (499, "the client gave up waiting")


@pytest.mark.parametrize(
    ("selection", "expected"),
    [
        ({}, {"/cart 500": 3, "/cart/pay 502": 1, "/ 499": 1}),
        ({"path": "/cart/"}, {"/cart/pay 502": 1}),
        ({"statuses": ("4xx", "502")}, {"/cart/pay 502": 1, "/ 499": 1}),
        ({"since": -1000, "statuses": ("5xx",)}, {"/cart 500": 2}),
        ({"since": -8000, "until": -400}, {"/cart 500": 2}),
    ],
)
def test_counts_cover_only_the_selected_requests(log: NotableRequestLog, selection: dict, expected: dict) -> None:
    observe(log, age=9000, status=502, path="/cart/pay")
    for age in (7000, 600, 200):
        observe(log, age=age, status=500, path="/cart")
    observe(log, seconds=19, termination="CH", status=-1)

    times = {name: time.time() + selection[name] for name in ("since", "until") if name in selection}
    listed = log.list_latest([ROUTE], RequestFilter(**selection | times))
    assert {f"{each.path} {each.status}": each.count for each in listed} == expected


def failure(at: float, path: str, status: int = 500) -> NotableRequest:
    return NotableRequest(
        at=at, route=ROUTE, method="GET", path=path, status=status, seconds=0, cause="", service_id="s1"
    )


def test_flood_of_distinct_paths_stays_bounded_and_keeps_counts_and_earlier_errors() -> None:
    tally = RequestTally(capacity=100)
    rare = [failure(60, "/last-night"), failure(7200, "/during-the-flood", 502)]
    for request in (*rare, *(failure(7200 + number, f"/{number}") for number in range(5000))):
        tally.add(request)
        assert len([*tally]) <= 100

    assert set(rare) <= set(tally)
    assert sum(each.count for each in tally) == 5002


def test_oldest_hours_are_dropped_if_even_their_counts_do_not_fit() -> None:
    tally = RequestTally(capacity=100)
    for hour in range(500):
        tally.add(failure(hour * 3600, "/"))

    hours = sorted(each.at // 3600 for each in tally)
    assert 25 <= len(hours) <= 100
    assert hours == [*range(500 - len(hours), 500)]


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
    observe(log, status=500, age=1)
    [request] = observe(log, status=500)
    running.cancel()
    await asyncio.wait([running])

    restarted = NotableRequestLog(tmp_path / "requests")
    await restarted.load()
    assert restarted.list_latest([ROUTE], RequestFilter()) == [request]
