"""Reports the state of the services' host items (common/specs/host_items.py), so that tasks start on a node that has them.

A path can be on a network mount that hangs. Each check therefore has its own thread, and a path is not checked again until that
thread has returned. Meanwhile, the path is reported as unchecked.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from functools import partial

from msgspec.structs import replace

from common.aio.daemon_thread import run_in_daemon_thread
from common.aio.timeouts import wait_event
from common.model import NodeDescription
from common.model.slot_pin import PATH_MISSING, PATH_NON_EMPTY
from common.protocol.wire import Assignments
from common.specs.host_items import IMAGE_KEY_PREFIX
from worker.host.bind_sources import inspect_host_path

POLL_INTERVAL = 10.0  # seconds
CHECK_TIMEOUT = 2.0  # seconds
MAX_REPORT_SIZE = 32 << 10  # bytes; managers refuse a node whose description is too large
_ENTRY_SIZE = 16  # bytes, apart from the key


class HostPathReporter:
    """Calls `on_change` when the report has changed, because the scheduler may be waiting for it."""

    def __init__(
        self,
        inspect: Callable[[str], str] = inspect_host_path,
        has_image: Callable[[str], bool] = lambda name: False,
        on_change: Callable[[], None] = lambda: None,
    ) -> None:
        self._inspect = inspect
        self._has_image = has_image
        self._on_change = on_change
        self._unchecked: list[str] = []
        self._paths: Mapping[str, bool] = {}
        self._states: dict[str, str] = {}
        self._checks: dict[str, asyncio.Future[str]] = {}  # by path, those whose result has not been read
        self._changed = asyncio.Event()

    def set_desired(self, assignments: Assignments, *, confirmed: bool) -> None:
        if assignments.host_paths is not self._paths:
            self._paths = assignments.host_paths
            self._changed.set()

    def describe(self, node: NodeDescription) -> NodeDescription:
        return replace(node, host_paths=self._states, unchecked_host_paths=self._unchecked)

    async def run(self) -> None:
        while True:
            self._changed.clear()
            await self.check_paths()
            await wait_event(POLL_INTERVAL if self._paths else None, self._changed)

    async def check_paths(self) -> None:
        keys = self._select_keys()
        paths = [key for key in keys if not key.startswith(IMAGE_KEY_PREFIX)]
        started = [self._start_check(path) for path in paths if path not in self._checks]
        if started:
            await asyncio.wait(started, timeout=CHECK_TIMEOUT)

        finished = {path: check.result() for path, check in self._checks.items() if check.done()}
        self._checks = {path: check for path, check in self._checks.items() if path not in finished}
        finished |= {key: self._check_image(key) for key in keys if key.startswith(IMAGE_KEY_PREFIX)}
        self._publish(keys, finished)

    def _publish(self, keys: list[str], results: Mapping[str, str]) -> None:
        states = {key: results[key] for key in keys if results.get(key)}
        unchecked = [key for key in keys if key not in states]
        if (states, unchecked) != (self._states, self._unchecked):
            self._states = states
            self._unchecked = unchecked
            self._on_change()

    def _check_image(self, key: str) -> str:
        return PATH_NON_EMPTY if self._has_image(key.removeprefix(IMAGE_KEY_PREFIX)) else PATH_MISSING

    def _start_check(self, path: str) -> asyncio.Future[str]:
        thread = run_in_daemon_thread(partial(self._inspect, path), "check host path")
        self._checks[path] = asyncio.wrap_future(thread)
        return self._checks[path]

    def _select_keys(self) -> list[str]:
        """Return the keys that fit in the report."""
        selected = []
        size = 0
        for key in sorted(self._paths, key=lambda key: (not self._paths[key], key)):
            size += len(key.encode()) + _ENTRY_SIZE
            if size > MAX_REPORT_SIZE:
                break
            selected.append(key)
        return selected
