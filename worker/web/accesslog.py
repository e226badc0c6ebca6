"""The log of requests to web addresses: HAProxy tells of each one once it is answered, and a file has it as a line of JSON.

HAProxy tells it by a named pipe, where lines wait while the daemon restarts. If the pipe is full, it drops them: no request waits for its
line. Neither headers nor queries are told, because they may be secret. What clients chose comes in Base64, so that nothing in it ends a
field or a line.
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

from common.wire import ServiceEndpoint
from common.within import wait_event
from worker.logdrivers.file import FileLogDriver
from worker.logdrivers.queue import LogQueue
from worker.web.sites import Site

MAX_LOG_SIZE = 10 << 20  # bytes of the file, and of the one before it
CLIENT_CLOSED_STATUS = 499  # the status where the client went away before there was an answer
LOG_FD_VARIABLE = "LOG"  # the variable with the pipe's descriptor
_PIPE_SIZE = 1 << 20  # bytes in the pipe: the kernel's limit where nobody changed it
_READ_SIZE = 1 << 16  # bytes
_NAMES_TIMEOUT = 10.0  # seconds until lines are written without the names of services and tasks
_MAX_REMOVED_NAMES = 1000  # tasks and services that are gone, but may still answer a last request
_MAX_LINE_LENGTH = 4000  # bytes; up to 4096 come in one piece, whoever else writes
_CLIENT_FIELDS = {  # by clients; what is kept of it fits in a line
    "method": "method,bytes(0,30)",
    "host": "var(txn.host),bytes(0,255)",
    "path": "path,field(1,#),bytes(0,2000)",
}
_PROXY_FIELDS = ("%[date(0,ms)]", "%ci", "%ST", "%B", "%Ta", "%b", "%s", "%si")


def log_directives() -> Iterator[str]:
    """For the frontend, once it is known who asks."""
    chosen = (f"%[var(txn.told_{name})]" for name in _CLIENT_FIELDS)
    yield f'  log "fd@${{{LOG_FD_VARIABLE}}}" len {_MAX_LINE_LENGTH} format raw local0'
    yield f"  log-format '{' '.join((*_PROXY_FIELDS, *chosen))}'"
    yield "  option dontlognull"
    for name, kept in _CLIENT_FIELDS.items():
        yield f"  http-request set-var(txn.told_{name}) '{kept},base64'"


class LogNames(msgspec.Struct, frozen=True):
    """What the names in HAProxy's lines stand for: `services` by their ids, `sites` (those of one service alone) and `tasks` by address."""

    services: Mapping[str, str] = {}
    sites: Mapping[str, str] = {}
    tasks: Mapping[str, str] = {}

    def with_endpoints(self, sites: Iterable[Site], endpoints: Iterable[ServiceEndpoint]) -> LogNames:
        there = [endpoint for endpoint in endpoints if endpoint.web]
        backends = [backend for endpoint in there for backend in endpoint.backends]
        return LogNames(
            services=_merge_keeping_removed(self.services, {one.service_id: one.service_name for one in there}),
            sites={site.name: site.pools[0].service for site in sites if len(site.pools) == 1},
            tasks=_merge_keeping_removed(
                self.tasks, {ip: one.task_id for one in backends for ip in (one.address, one.address6) if ip}
            ),
        )


def _merge_keeping_removed(before: Mapping[str, str], now: Mapping[str, str]) -> dict[str, str]:
    former = [(key, value) for key, value in before.items() if key not in now]
    return {**dict(former[-_MAX_REMOVED_NAMES:]), **now}


def format_entry(told: bytes, known: LogNames) -> bytes:
    """As JSON, for what HAProxy tells by `rules`; b"" for anything else, such as a connection without a request."""
    fields = told.decode(errors="replace").split(" ")
    if len(fields) != len(_PROXY_FIELDS) + len(_CLIENT_FIELDS) or not fields[0].isdecimal():
        return b""
    at, client, status, length, milliseconds, site, server, address = fields[: len(_PROXY_FIELDS)]
    method, host, path = map(_decode_field, fields[len(_PROXY_FIELDS) :])
    service = server.rpartition(".")[0] or known.sites.get(site, "")
    made = {
        "time": datetime.fromtimestamp(int(at) / 1000, UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z"),
        "client": client,
        "method": method,
        "host": host,
        "path": path,
        "status": int(status) if int(status) > 0 else CLIENT_CLOSED_STATUS,
        "bytes": int(length),
        "seconds": max(0, int(milliseconds)) / 1000,
        "service": known.services.get(service, service),
        "task": known.tasks.get(address, ""),
    }
    return msgspec.json.encode(made) + b"\n"


def _decode_field(field: str) -> str:
    return "" if field == "-" else b64decode(field).decode(errors="backslashreplace")


class AccessLog:
    """In `file`; `pipe` is the path of the named pipe."""

    def __init__(self, file: Path, pipe: Path) -> None:
        self._queue = LogQueue(str(file), FileLogDriver(file, MAX_LOG_SIZE))
        self._pipe = pipe
        self._names = LogNames()
        self._names_received = asyncio.Event()
        self._partial_line = b""

    def update_names(self, sites: Iterable[Site], endpoints: Iterable[ServiceEndpoint]) -> None:
        self._names = self._names.with_endpoints(sites, endpoints)
        self._names_received.set()

    async def run(self) -> None:
        """Write what is told, for ever. After a restart it waits until the names are known, but not for managers that are away."""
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
        """For both directions: so it has an end to write to and one to read from as long as HAProxy lives."""
        self._pipe.parent.mkdir(parents=True, exist_ok=True)
        with suppress(FileExistsError):
            os.mkfifo(self._pipe, 0o600)
        descriptor = os.open(self._pipe, os.O_RDWR | os.O_NONBLOCK | os.O_CLOEXEC)
        try:
            with suppress(OSError):  # it is smaller then
                fcntl.fcntl(descriptor, fcntl.F_SETPIPE_SZ, _PIPE_SIZE)
            yield descriptor
        finally:
            os.close(descriptor)

    def _read(self, pipe: int) -> None:
        with suppress(BlockingIOError):
            *lines, self._partial_line = (self._partial_line + os.read(pipe, _READ_SIZE)).split(b"\n")
            for made in filter(None, (format_entry(told, self._names) for told in lines)):
                self._queue.put(made)
