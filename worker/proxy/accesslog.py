"""Writes the proxy's error log and its optional access log, with one JSON line per request.

HAProxy logs to a named pipe, which buffers lines while the daemon restarts. If the pipe is full, lines are dropped and requests
are not delayed.
"""

from __future__ import annotations

import asyncio
import fcntl
import os
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from pathlib import Path

import msgspec

from common.aio.timeouts import wait_event
from common.protocol.wire import ServiceEndpoint
from worker.proxy.log_records import RequestRecord, parse_request_record
from worker.proxy.sites import ProxySite
from worker.runtime.logdrivers.file import FileLogDriver
from worker.runtime.logdrivers.queue import LogQueue

MAX_LOG_SIZE = 10 << 20  # bytes, for both the current and the rotated file
CLIENT_CLOSED_STATUS = 499  # the client disconnected before the response
MAX_ERRORS_PER_SECOND = 5  # per route, so that a flood does not displace the other lines of the error log
_PIPE_SIZE = 1 << 20  # bytes; the kernel's default limit
_READ_SIZE = 1 << 16  # bytes
_NAMES_TIMEOUT = 10.0  # seconds before logging without service and task names
_MAX_REMOVED_NAMES = 1000  # removed tasks and services that may still finish a request
_ERROR_READ_INTERVAL = (
    0.1  # seconds between reads without an access log, which limits the CPU time for a flood of errors
)


class AccessLogNameMap(msgspec.Struct, frozen=True):
    """Translates identifiers in HAProxy's log lines.

    `services` maps service IDs to names, `sites` maps single-service backends to service IDs, and `tasks` maps IP addresses to
    task IDs.
    """

    services: Mapping[str, str] = {}
    sites: Mapping[str, str] = {}
    tasks: Mapping[str, str] = {}

    def with_endpoints(self, sites: Iterable[ProxySite], endpoints: Iterable[ServiceEndpoint]) -> AccessLogNameMap:
        routed = [endpoint for endpoint in endpoints if endpoint.web]
        backends = [backend for endpoint in routed for backend in endpoint.backends]
        return AccessLogNameMap(
            services=_merge_keeping_removed(self.services, {item.service_id: item.service_name for item in routed}),
            sites={site.name: site.pools[0].service_id for site in sites if len(site.pools) == 1},
            tasks=_merge_keeping_removed(
                self.tasks, {ip: item.task_id for item in backends for ip in (item.address, item.address6) if ip}
            ),
        )


def _merge_keeping_removed(before: Mapping[str, str], current: Mapping[str, str]) -> dict[str, str]:
    removed = [(key, value) for key, value in before.items() if key not in current]
    return {**dict(removed[-_MAX_REMOVED_NAMES:]), **current}


def format_access_log_entry(record: RequestRecord, names: AccessLogNameMap) -> bytes:
    service = record.service_id or names.sites.get(record.backend, "")
    finished_at = datetime.fromtimestamp(record.finished_at, UTC)
    entry = {
        "time": finished_at.isoformat(timespec="milliseconds").replace("+00:00", "Z"),
        "client": record.client,
        "method": record.method,
        "host": record.host,
        "path": record.path,
        "status": record.status if record.status > 0 else CLIENT_CLOSED_STATUS,
        "bytes": record.size,
        "seconds": record.seconds,
        "service": names.services.get(service, service),
        "task": names.tasks.get(record.task_address, ""),
    }
    if cause := record.proxy_error:
        entry["cause"] = cause
    return msgspec.json.encode(entry) + b"\n"


def _create_queue(file: Path) -> LogQueue:
    return LogQueue(str(file), FileLogDriver(file, MAX_LOG_SIZE))


class AccessLog:
    """Reads the named pipe `pipe`. It writes the proxy's own errors to `error_file`, and all requests to `file` if that is set."""

    def __init__(self, pipe: Path, error_file: Path, file: Path | None = None) -> None:
        self._requests = _create_queue(file) if file else None
        self._errors = _create_queue(error_file)
        self._error_second = 0
        self._error_counts: Counter[str] = Counter()  # in that second, by backend
        self._pipe = pipe
        self.names = AccessLogNameMap()
        self._names_received = asyncio.Event()
        self._partial_line = b""

    @property
    def logs_all_requests(self) -> bool:
        return self._requests is not None

    def update_names(self, sites: Iterable[ProxySite], endpoints: Iterable[ServiceEndpoint]) -> None:
        self.names = self.names.with_endpoints(sites, endpoints)
        self._names_received.set()

    async def run(self, observe: Callable[[RequestRecord], None]) -> None:
        """Write log lines forever. At startup, wait for the service names, but time out in case the managers are unreachable."""
        await wait_event(_NAMES_TIMEOUT, self._names_received)
        with self.open_pipe() as pipe:
            async with asyncio.TaskGroup() as group:
                for queue in filter(None, (self._requests, self._errors)):
                    group.create_task(queue.run(), name="write web log")
                while True:
                    for record in await self._read_records(pipe):
                        self._write(record)
                        observe(record)
                    if not self.logs_all_requests:
                        await asyncio.sleep(_ERROR_READ_INTERVAL)

    @contextmanager
    def open_pipe(self) -> Iterator[int]:
        """Open the pipe for reading and writing, so that it has both ends for as long as HAProxy holds the descriptor."""
        self._pipe.parent.mkdir(parents=True, exist_ok=True)
        with suppress(FileExistsError):
            os.mkfifo(self._pipe, 0o600)
        descriptor = os.open(self._pipe, os.O_RDWR | os.O_NONBLOCK | os.O_CLOEXEC)
        try:
            with suppress(OSError):  # keep the default size
                fcntl.fcntl(descriptor, fcntl.F_SETPIPE_SZ, _PIPE_SIZE)
            yield descriptor
        finally:
            os.close(descriptor)

    async def _read_records(self, pipe: int) -> list[RequestRecord]:
        loop = asyncio.get_running_loop()
        readable = asyncio.Event()
        loop.add_reader(pipe, readable.set)
        try:
            await readable.wait()
            data = os.read(pipe, _READ_SIZE)
        except BlockingIOError:
            return []
        finally:
            loop.remove_reader(pipe)
        *lines, self._partial_line = (self._partial_line + data).split(b"\n")
        return [*filter(None, map(parse_request_record, lines))]

    def _write(self, record: RequestRecord) -> None:
        if self._requests and not record.is_response_start:
            self._requests.put(format_access_log_entry(record, self.names))
        if not record.proxy_error:
            return

        if int(record.finished_at) != self._error_second:
            self._error_second = int(record.finished_at)
            self._error_counts.clear()
        self._error_counts[record.backend] += 1
        if self._error_counts[record.backend] <= MAX_ERRORS_PER_SECOND:
            self._errors.put(format_access_log_entry(record, self.names))
