"""Closes the WebSockets and event streams of tasks that are finishing their requests, so that only real requests hold those tasks.

A task's node sees only connections (worker/agent/networks/draining.py). HAProxy lists those that carry a stream in a stick table,
and this module aborts their sockets. A replaced process has no runtime API, so its streams are saved just before the handover. It
starts no more of them, because it forwards later requests to its successor.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Iterable, Iterator
from contextlib import suppress
from datetime import UTC, datetime

import msgspec

from common.errors import Unavailable
from common.protocol.wire import ServiceEndpoint
from worker.network.kernel.sock_diag import TcpSocket, abort_sockets, list_sockets_of_user
from worker.proxy.layout import REPLACED_STREAMS_FILE, STREAMS_TABLE
from worker.proxy.process import HAPROXY_UID, HAProxyProcesses

CLOSE_INTERVAL = 1.0  # seconds
_TABLE_KEY = re.compile(r" key=(\S+)/(\d+) ")


class ProxyStreams:
    def __init__(self, processes: HAProxyProcesses) -> None:
        self._processes = processes
        self._deadlines: dict[str, datetime] = {}  # by the address of a finishing task
        self._has_deadlines = asyncio.Event()

    def set_endpoints(self, endpoints: Iterable[ServiceEndpoint]) -> None:
        backends = (backend for endpoint in endpoints for backend in endpoint.backends)
        self._deadlines = {each.address: each.closes_streams_at for each in backends if each.closes_streams_at}
        if self._deadlines:
            self._has_deadlines.set()
        else:
            self._has_deadlines.clear()

    async def run(self) -> None:
        """Keep closing streams while their task runs, because a slow request may yet turn into one."""
        while True:
            await self._has_deadlines.wait()
            await asyncio.sleep(CLOSE_INTERVAL)
            if self._list_due_addresses():
                streams = await self._list_streams()
                due = self._list_due_addresses()  # an address may have passed to another task meanwhile
                await asyncio.to_thread(abort_sockets, [each for each in streams if _task_address(each) in due])

    async def save_before_handover(self) -> None:
        if not self._processes.pid:
            return
        with suppress(OSError):  # the handover matters more
            ids = {stream.id.hex(): "" for stream in await self._list_streams()}
            self._processes.write_files({REPLACED_STREAMS_FILE: msgspec.json.encode(ids)})

    def _list_due_addresses(self) -> set[str]:
        now = datetime.now(UTC)
        return {address for address, deadline in self._deadlines.items() if deadline <= now}

    async def _list_streams(self) -> list[TcpSocket]:
        """Return the streams of all processes. A socket's ID includes its cookie, so a saved one never matches a later socket."""
        sockets = await asyncio.to_thread(list_sockets_of_user, HAPROXY_UID)  # first, so that no port is reused
        table = ""
        with suppress(Unavailable):
            runtime = self._processes.runtime_api(self._processes.pid)
            table = await runtime.request(f"show table {STREAMS_TABLE} data.conn_cur gt 0")
        saved = self._processes.read_json_table(REPLACED_STREAMS_FILE)
        return await asyncio.to_thread(lambda: [*_select_streams(sockets, table, saved)])


def _select_streams(sockets: Iterable[TcpSocket], table: str, saved: dict[str, str]) -> Iterator[TcpSocket]:
    active = {(address, int(port)) for address, port in _TABLE_KEY.findall(table)}
    for socket in sockets:
        _, source_port, address, _ = socket.ends
        if (address, source_port) in active or socket.id.hex() in saved:
            yield socket


def _task_address(socket: TcpSocket) -> str:
    _, _, address, _ = socket.ends
    return address
