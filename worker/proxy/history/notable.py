"""Keeps the slow and failed requests of each route for a week, without their queries, headers, bodies or clients.

A maintenance page is no failure, although its status is 503.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

import msgspec
import structlog

from common.fs.durable import ensure_private_dir, write_file_atomically
from common.protocol.wire import USAGE_INTERVAL, NotableRequest, RequestFilter
from common.web.notable_requests import MAX_PATH_LENGTH, is_selected, summarize_requests
from worker.proxy.accesslog import CLIENT_CLOSED_STATUS, AccessLogNameMap
from worker.proxy.history.latency import SLOW_REQUEST_TIME
from worker.proxy.history.request_tally import RequestTally
from worker.proxy.log_records import RequestRecord
from worker.proxy.sites import ProxySite

MAX_REPORTED_PATHS = 200  # for each status; more than a manager lists, so that the counts of its rows are complete
RETENTION = 7 * 86400  # seconds
REOPENING_TIME = 10.0  # seconds for which HAProxy may still serve the page after maintenance has ended

log = structlog.get_logger()


class NotableRequestLog:
    """Holds the requests in memory. `run` saves them to `file` periodically, and when it is canceled."""

    def __init__(self, file: Path) -> None:
        self._file = file
        self._sites: dict[str, ProxySite] = {}  # by backend
        self._reopened_at: dict[str, float] = {}  # when maintenance ended, by backend
        self._requests = RequestTally()
        self._has_changed = False

    async def load(self) -> None:
        with suppress(OSError, msgspec.DecodeError):
            data = await asyncio.to_thread(self._file.read_bytes)
            for request in msgspec.json.decode(data, type=list[NotableRequest]):
                self._requests.add(request)

    def set_sites(self, sites: Iterable[ProxySite]) -> None:
        closed = {name: time.time() for name, site in self._sites.items() if site.route.maintenance}
        self._sites = {site.name: site for site in sites}
        self._reopened_at = {name: at for name, at in (self._reopened_at | closed).items() if name in self._sites}

    def observe(self, record: RequestRecord, names: AccessLogNameMap) -> None:
        site = self._sites.get(record.backend)
        cause = _describe_cause(record)
        if site is None or not cause or self._is_maintenance_page(site, record):
            return

        request = NotableRequest(
            at=record.finished_at,
            route=site.route.host_path,
            method=record.method,
            path=record.path[:MAX_PATH_LENGTH],
            status=CLIENT_CLOSED_STATUS if record.was_abandoned else record.status,
            seconds=record.seconds,
            service_id=record.service_id or site.pools[0].service_id,
            task_id=names.tasks.get(record.task_address, ""),
            cause=cause,
        )
        self._requests.add(request)
        self._has_changed = True

    def list_latest(self, routes: Iterable[str], selection: RequestFilter) -> list[NotableRequest]:
        self._drop_expired()
        names = set(routes)
        selected = (each for each in self._requests if each.route in names and is_selected(each, selection))
        return summarize_requests(selected, MAX_REPORTED_PATHS)

    async def run(self) -> None:
        try:
            while True:
                await asyncio.sleep(USAGE_INTERVAL)
                self._drop_expired()
                if self._has_changed:
                    await asyncio.to_thread(self._write, self._take_snapshot())
        finally:
            if self._has_changed:
                self._write(self._take_snapshot())

    def _is_maintenance_page(self, site: ProxySite, record: RequestRecord) -> bool:
        if record.service_id or record.found_no_task:
            return False
        return site.route.maintenance or record.finished_at < self._reopened_at.get(site.name, 0) + REOPENING_TIME

    def _drop_expired(self) -> None:
        if self._requests.drop_before(time.time() - RETENTION):
            self._has_changed = True

    def _take_snapshot(self) -> list[NotableRequest]:
        self._has_changed = False
        return [*self._requests]

    def _write(self, requests: list[NotableRequest]) -> None:
        try:
            ensure_private_dir(self._file.parent)
            write_file_atomically(self._file, msgspec.json.encode(requests))
        except OSError as error:
            self._has_changed = True
            log.warning("failed to save the slow and failed requests", reason=str(error))


def _describe_cause(record: RequestRecord) -> str:
    """Return why the request is listed, or "" for an ordinary one."""
    if record.has_failed:
        return record.proxy_error or "sent by the application"
    if record.seconds <= SLOW_REQUEST_TIME:
        return ""
    if record.was_abandoned:
        return "the client gave up waiting"
    return "slow response" if record.is_response_start else ""
