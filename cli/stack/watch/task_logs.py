"""Reads the last log lines of a task that has failed a deploy, or that is slow to start."""

from __future__ import annotations

from contextlib import suppress

from cli.api.client import DaemonClient
from cli.api.errors import CliError
from cli.api.urls import object_path
from cli.escape import escape_control_chars
from cli.names.services import has_tty
from cli.service.health import Service
from cli.show.status_area import StatusLines
from cli.show.units import ellipsize
from cli.stack.watch.progress_log import LONG_WAIT
from cli.stack.watch.rollback_advice import fetch_history, has_good_revision, is_rollback
from cli.terminal.frames import StdioFrameDecoder

LOG_LINES = 10
MAX_LOG_LINE_LENGTH = 300  # characters
LOG_READ_TIMEOUT = 5.0  # seconds; the task's node may be unreachable
SLOW_START_LOG_INTERVAL = 5.0  # seconds


def read_log_tail(client: DaemonClient, service: Service, task_id: str, *, timestamps: bool = False) -> list[str]:
    query = {"stdout": True, "stderr": True, "tail": LOG_LINES, "timestamps": timestamps or None}
    with client.stream("GET", object_path("tasks", task_id, "logs"), query=query) as response:
        response.connection.sock.settimeout(LOG_READ_TIMEOUT)
        output = b"".join(response.chunks())
    if not has_tty(service):
        output = b"".join(payload for _, payload in StdioFrameDecoder().feed(output))
    lines = output.decode(errors="replace").expandtabs().splitlines()[-LOG_LINES:]
    return [ellipsize(line, MAX_LOG_LINE_LENGTH) for line in lines]


class SlowStartLogs:
    """Shows what slow tasks are doing, and after a long wait, how to end it. Without a terminal, it is silent until then."""

    def __init__(self, client: DaemonClient, stack: str) -> None:
        self._client = client
        self._stack = stack
        self._first_seen_at: dict[str, float] = {}  # by task ID
        self._next_read_at: dict[str, float] = {}
        self._last_tail: dict[str, list[str]] = {}
        self._has_considered_rollback = False

    def show(self, lines: StatusLines, key: str, service: Service, task_id: str) -> None:
        now = self._client.clock.monotonic()
        is_long_wait = now - self._first_seen_at.setdefault(task_id, now) >= LONG_WAIT
        if is_long_wait:
            self._suggest_rollback(lines, key)
        elif not lines.live:
            return

        if now < self._next_read_at.get(task_id, self._first_seen_at[task_id] + SLOW_START_LOG_INTERVAL):
            return
        self._next_read_at[task_id] = now + SLOW_START_LOG_INTERVAL
        with suppress(CliError, OSError):
            tail = read_log_tail(self._client, service, task_id, timestamps=True)
            for line in tail:
                if line not in self._last_tail.get(task_id, ()):
                    lines.print_above(escape_control_chars(f"{key} | {line.partition(' ')[2]}"))
            self._last_tail[task_id] = tail

    def _suggest_rollback(self, lines: StatusLines, key: str) -> None:
        if self._has_considered_rollback:
            return
        self._has_considered_rollback = True

        stack = fetch_history(self._client, self._stack)
        if stack and has_good_revision(stack) and not is_rollback(stack):
            lines.print_above(
                f"Service {key} is still starting. To abandon this deploy, run `shoal rollback {self._stack}`."
            )
