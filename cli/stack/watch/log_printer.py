"""Prints task logs from overlapping streams, each line once.

A followed service log never ends, so it cannot show that a task's last line has arrived. A command therefore reads the rest of each
task's log before it exits, while the followed stream may still be delivering the same lines.
"""

from __future__ import annotations

import threading
from functools import lru_cache
from typing import NamedTuple

from cli.api.client import DaemonClient
from cli.api.urls import object_path
from cli.names.services import Service, has_tty
from cli.show.log_details import parse_log_details
from cli.show.logs import SWARM_DETAIL_PREFIX, LogPrefixer, read_log_stream, split_log_lines
from cli.terminal.frames import STDERR, STDOUT, write_frame_to_stdio

_QUERY = {"stdout": True, "stderr": True, "details": True, "timestamps": True}
_MILLISECONDS_END = len("2026-01-02T15:04:05.000")


class _Position(NamedTuple):
    """Identifies a line in a task's log. Timestamps have a fixed width, so they sort as text."""

    timestamp: bytes = b""
    number: int = 0  # among the lines with that timestamp

    def advance(self, timestamp: bytes) -> _Position:
        return _Position(timestamp, self.number + 1 if timestamp == self.timestamp else 1)


_Positions = dict[tuple[str, int], _Position]  # by task ID and stream, because only each stream is in order


class TaskLogPrinter:
    """Prints the lines that were logged after `since`. Its methods can run concurrently, and raise CliError."""

    def __init__(self, client: DaemonClient, prefixer: LogPrefixer | None, since: float, *, timestamps: bool) -> None:
        self._client = client
        self._prefixer = prefixer
        self._since = f"{since:.3f}"
        self._timestamps = timestamps
        self._lock = threading.Lock()
        self._printed: _Positions = {}

    def follow_service(self, service: Service) -> None:
        self._copy(object_path("services", service["ID"], "logs"), service, self._since, follow=True)

    def print_rest_of_task(self, service: Service, task_id: str) -> None:
        last = max(self._printed.get((task_id, stream), _Position()) for stream in (STDOUT, STDERR))
        since = last.timestamp[:_MILLISECONDS_END].decode() or self._since  # the daemon rounds finer times
        self._copy(object_path("tasks", task_id, "logs"), service, since, follow=False)

    def _copy(self, path: str, service: Service, since: str, *, follow: bool) -> None:
        positions: _Positions = {}
        query = {**_QUERY, "since": since, "follow": follow}
        for stream, line in split_log_lines(read_log_stream(self._client, path, query, tty=has_tty(service))):
            with self._lock:
                self._print_if_new(positions, stream, line)

    def _print_if_new(self, positions: _Positions, stream: int, line: bytes) -> None:
        timestamp, _, rest = line.partition(b" ")
        raw_details, _, text = rest.partition(b" ")
        details = _parse_details(raw_details)
        key = details.get(f"{SWARM_DETAIL_PREFIX}task.id", ""), stream

        previous = positions.get(key, _Position())
        positions[key] = previous.advance(timestamp)
        printed = self._printed.get(key, _Position())
        is_leading = previous == printed  # its lines are new even if the node's clock was set back
        if not is_leading and positions[key] <= printed:
            return
        self._printed[key] = positions[key]

        prefix = self._prefixer.prefix(details).encode() if self._prefixer else b""
        if self._timestamps:
            prefix += timestamp + b" "
        write_frame_to_stdio(stream, prefix + text + b"\n")


@lru_cache(maxsize=1024)
def _parse_details(raw: bytes) -> dict[str, str]:
    return parse_log_details(raw.decode(errors="replace"))
