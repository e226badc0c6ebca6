"""Reports the state of the host paths that services mount read-only, so that no task moves to a node that lacks them.

A path can be on a network mount that hangs. Each check therefore has its own thread, and a path is not checked again until that
thread has returned. Meanwhile, the path is left out of the report.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from functools import partial

from msgspec.structs import replace

from common.aio.daemon_thread import run_in_daemon_thread
from common.aio.timeouts import wait_event
from common.model import NodeDescription
from common.protocol.wire import Assignments
from worker.host.bind_sources import inspect_host_path

POLL_INTERVAL = 10.0  # seconds
CHECK_TIMEOUT = 2.0  # seconds
MAX_REPORT_SIZE = 32 << 10  # bytes; managers refuse a node whose description is too large
_ENTRY_SIZE = 16  # bytes, apart from the path


class HostPathReporter:
    def __init__(self, inspect: Callable[[str], str] = inspect_host_path) -> None:
        self._inspect = inspect
        self._paths: Mapping[str, bool] = {}
        self._states: dict[str, str] = {}
        self._checks: dict[str, asyncio.Future[str]] = {}  # by path, those whose result has not been read
        self._changed = asyncio.Event()

    def set_desired(self, assignments: Assignments, *, confirmed: bool) -> None:
        if assignments.host_paths is not self._paths:
            self._paths = assignments.host_paths
            self._changed.set()

    def describe(self, node: NodeDescription) -> NodeDescription:
        return replace(node, host_paths=self._states)

    async def run(self) -> None:
        while True:
            self._changed.clear()
            await self.check_paths()
            await wait_event(POLL_INTERVAL if self._paths else None, self._changed)

    async def check_paths(self) -> None:
        paths = self._select_paths()
        started = [self._start_check(path) for path in paths if path not in self._checks]
        if started:
            await asyncio.wait(started, timeout=CHECK_TIMEOUT)

        finished = {path: check.result() for path, check in self._checks.items() if check.done()}
        self._checks = {path: check for path, check in self._checks.items() if path not in finished}
        self._states = {path: finished[path] for path in paths if finished.get(path)}

    def _start_check(self, path: str) -> asyncio.Future[str]:
        thread = run_in_daemon_thread(partial(self._inspect, path), "check host path")
        self._checks[path] = asyncio.wrap_future(thread)
        return self._checks[path]

    def _select_paths(self) -> list[str]:
        """Return the paths that fit in the report."""
        selected = []
        size = 0
        for path in sorted(self._paths):
            size += len(path.encode()) + _ENTRY_SIZE
            if size > MAX_REPORT_SIZE:
                break
            selected.append(path)
        return selected
