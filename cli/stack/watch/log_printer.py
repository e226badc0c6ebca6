"""Prints task logs from overlapping streams, each line once.

A followed service log never ends, so it cannot show that a task's last line has arrived. A command therefore reads the rest of each
task's log before it exits, while the followed stream may still be delivering the same lines.
"""

from __future__ import annotations

import threading
from typing import NamedTuple

from cli.api.client import DaemonClient
from cli.api.urls import object_path
from cli.names.services import Service, has_tty
from cli.show.logs import SWARM_DETAIL_PREFIX, LogPrefixer, parse_raw_details, read_log_stream, split_log_messages
from cli.terminal.frames import STDERR, STDOUT, write_frame_to_stdio

_QUERY = {"stdout": True, "stderr": True, "details": True, "timestamps": True}
_TASK_ID_DETAIL = f"{SWARM_DETAIL_PREFIX}task.id"
_MILLISECONDS_END = len("2026-01-02T15:04:05.000")


class _Position(NamedTuple):
    """Identifies a line in a task's log. Timestamps have a fixed width, so they sort as text."""

    timestamp: bytes = b""
    number: int = 0  # among the lines with that timestamp

    def advance(self, timestamp: bytes) -> _Position:
        return _Position(timestamp, self.number + 1 if timestamp == self.timestamp else 1)


_START = _Position()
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
        last = max(self._printed.get((task_id, stream), _START) for stream in (STDOUT, STDERR))
        since = last.timestamp[:_MILLISECONDS_END].decode() or self._since  # the daemon rounds finer times
        self._copy(object_path("tasks", task_id, "logs"), service, since, follow=False)

    def _copy(self, path: str, service: Service, since: str, *, follow: bool) -> None:
        positions: _Positions = {}
        query = {**_QUERY, "since": since, "follow": follow}
        chunks = read_log_stream(self._client, path, query)
        for stream, messages in split_log_messages(chunks, tty=has_tty(service)):
            with self._lock:
                lines = [self._format_if_new(positions, stream, message) for message in messages]
                write_frame_to_stdio(stream, b"".join(lines))

    def _format_if_new(self, positions: _Positions, stream: int, message: bytes) -> bytes:
        """Return the line to print and record it as printed, or return b"" if it has been printed before."""
        timestamp, _, rest = message.partition(b" ")
        raw_details, _, text = rest.partition(b" ")
        key = parse_raw_details(raw_details).get(_TASK_ID_DETAIL, ""), stream

        previous = positions.get(key, _START)
        position = positions[key] = previous.advance(timestamp)
        printed = self._printed.get(key, _START)
        is_leading = previous == printed  # its lines are new even if the node's clock was set back
        if not is_leading and position <= printed:
            return b""
        self._printed[key] = position

        prefix = self._prefixer.encoded_prefix(raw_details) if self._prefixer else b""
        if self._timestamps:
            prefix += timestamp + b" "
        return prefix + text.removesuffix(b"\n") + b"\n"
