"""Writes the proxy's access log, with one JSON line per completed request.

HAProxy logs to a named pipe, which buffers lines while the daemon restarts. If the pipe is full, lines are dropped and requests
are not delayed. Headers and query strings are not logged, because they may contain secrets. Client-controlled fields are
Base64-encoded in the pipe, so they cannot inject fields or lines.
"""

from __future__ import annotations

import asyncio
import fcntl
import os
from base64 import b64decode
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from pathlib import Path

import msgspec

from common.aio.timeouts import wait_event
from common.protocol.wire import ServiceEndpoint
from worker.proxy.sites import ProxySite
from worker.runtime.logdrivers.file import FileLogDriver
from worker.runtime.logdrivers.queue import LogQueue

MAX_LOG_SIZE = 10 << 20  # bytes, for both the current and the rotated file
CLIENT_CLOSED_STATUS = 499  # the client disconnected before the response
LOG_FD_VARIABLE = "LOG"  # environment variable with the pipe's descriptor
_PIPE_SIZE = 1 << 20  # bytes; the kernel's default limit
_READ_SIZE = 1 << 16  # bytes
_NAMES_TIMEOUT = 10.0  # seconds before logging without service and task names
_MAX_REMOVED_NAMES = 1000  # removed tasks and services that may still finish a request
_MAX_LINE_LENGTH = 4000  # bytes; pipe writes of up to 4096 are atomic
_CLIENT_FIELDS = {  # truncated to fit in one line
    "method": "method,bytes(0,30)",
    "host": "var(txn.host),bytes(0,255)",
    "path": "path,field(1,#),bytes(0,2000)",
}
_PROXY_FIELDS = ("%[date(0,ms)]", "%ci", "%ST", "%B", "%Ta", "%b", "%s", "%si")


def haproxy_log_directives() -> Iterator[str]:
    """Yield the frontend's logging directives. They must follow the rules that determine the client address."""
    client_fields = (f"%[var(txn.told_{name})]" for name in _CLIENT_FIELDS)
    yield f'  log "fd@${{{LOG_FD_VARIABLE}}}" len {_MAX_LINE_LENGTH} format raw local0'
    yield f"  log-format '{' '.join((*_PROXY_FIELDS, *client_fields))}'"
    yield "  option dontlognull"
    for name, expression in _CLIENT_FIELDS.items():
        yield f"  http-request set-var(txn.told_{name}) '{expression},base64'"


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


def format_access_log_entry(line: bytes, names: AccessLogNameMap) -> bytes:
    """Convert an HAProxy log line to JSON. Return b"" for any other line, such as a connection without a request."""
    fields = line.decode(errors="replace").split(" ")
    if len(fields) != len(_PROXY_FIELDS) + len(_CLIENT_FIELDS) or not fields[0].isdecimal():
        return b""
    timestamp, client, status, length, milliseconds, site, server, address = fields[: len(_PROXY_FIELDS)]
    method, host, path = map(_decode_field, fields[len(_PROXY_FIELDS) :])
    service = server.rpartition(".")[0] or names.sites.get(site, "")
    entry = {
        "time": datetime.fromtimestamp(int(timestamp) / 1000, UTC)
        .isoformat(timespec="milliseconds")
        .replace("+00:00", "Z"),
        "client": client,
        "method": method,
        "host": host,
        "path": path,
        "status": int(status) if int(status) > 0 else CLIENT_CLOSED_STATUS,
        "bytes": int(length),
        "seconds": max(0, int(milliseconds)) / 1000,
        "service": names.services.get(service, service),
        "task": names.tasks.get(address, ""),
    }
    return msgspec.json.encode(entry) + b"\n"


def _decode_field(field: str) -> str:
    return "" if field == "-" else b64decode(field).decode(errors="backslashreplace")


class AccessLog:
    """Copies log lines from the named pipe `pipe` to `file`."""

    def __init__(self, file: Path, pipe: Path) -> None:
        self._queue = LogQueue(str(file), FileLogDriver(file, MAX_LOG_SIZE))
        self._pipe = pipe
        self._names = AccessLogNameMap()
        self._names_received = asyncio.Event()
        self._partial_line = b""

    def update_names(self, sites: Iterable[ProxySite], endpoints: Iterable[ServiceEndpoint]) -> None:
        self._names = self._names.with_endpoints(sites, endpoints)
        self._names_received.set()

    async def run(self) -> None:
        """Write log lines forever. At startup, wait for the service names, but time out in case the managers are unreachable."""
        await wait_event(_NAMES_TIMEOUT, self._names_received)
        loop = asyncio.get_running_loop()
        with self.open_pipe() as pipe:
            loop.add_reader(pipe, self._read, pipe)
            try:
                await self._queue.run()
            finally:
                loop.remove_reader(pipe)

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

    def _read(self, pipe: int) -> None:
        with suppress(BlockingIOError):
            *lines, self._partial_line = (self._partial_line + os.read(pipe, _READ_SIZE)).split(b"\n")
            for entry in filter(None, (format_access_log_entry(line, self._names) for line in lines)):
                self._queue.put(entry)
