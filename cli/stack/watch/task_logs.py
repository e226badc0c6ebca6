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
    """Shows what slow tasks are doing, and how to stop waiting for them."""

    def __init__(self, client: DaemonClient, stack: str) -> None:
        self._client = client
        self._stack = stack
        self._next_read_at: dict[str, float] = {}  # by task ID
        self._last_tail: dict[str, list[str]] = {}

    def show(self, lines: StatusLines, key: str, service: Service, task_id: str) -> None:
        now = self._client.clock.monotonic()
        if now < self._next_read_at.setdefault(task_id, now + SLOW_START_LOG_INTERVAL):
            return
        self._next_read_at[task_id] = now + SLOW_START_LOG_INTERVAL

        if task_id not in self._last_tail:
            self._last_tail[task_id] = []
            lines.print_above(
                f"Service {key} is still starting, and is left alone in case it is migrating data. "
                f"To end the wait, run `shoal rollback {self._stack}`."
            )
        with suppress(CliError, OSError):
            tail = read_log_tail(self._client, service, task_id, timestamps=True)
            for line in tail:
                if line not in self._last_tail[task_id]:
                    lines.print_above(escape_control_chars(f"{key} | {line.partition(' ')[2]}"))
            self._last_tail[task_id] = tail
