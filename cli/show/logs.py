"""Prints the logs of services and tasks, prefixing each line with its source."""

from __future__ import annotations

from typing import Any

from cli.api.client import DaemonClient
from cli.api.errors import ApiError
from cli.show.log_details import parse_log_details
from cli.show.tasks import IdToNameResolver
from cli.show.units import short_id
from cli.terminal.frames import STDOUT, StdioFrameDecoder, write_frame_to_stdio

SWARM_DETAIL_PREFIX = "com.docker.swarm."


def stream_logs(
    client: DaemonClient,
    path: str,
    query: dict[str, Any],
    prefixer: LogPrefixer | None,
    *,
    details: bool,
    tty: bool = False,
) -> None:
    """Print the log stream at `path` until it ends, with prefixes from `prefixer`. `tty` means that the stream is not multiplexed."""
    with client.stream("GET", path, query=query) as response:
        writer, decoder = (
            PrefixedLogWriter(prefixer, details=details, timestamps=bool(query.get("timestamps"))),
            StdioFrameDecoder(),
        )
        for chunk in response.chunks():
            for stream, payload in [(STDOUT, chunk)] if tty else decoder.feed(chunk):
                writer.write(stream, payload)
        writer.flush()


class LogPrefixer:
    """Builds a prefix such as "web.1.abc123@node1" from the details that the daemon sends with each line."""

    def __init__(self, names: IdToNameResolver, task_ids: bool, trunc: bool) -> None:
        self._names = names
        self._show_task_ids = task_ids
        self._trunc = trunc
        self._task_names: dict[str, str] = {}
        self.width = 0

    def prefix(self, details: dict[str, str]) -> str:
        task = details.get(f"{SWARM_DETAIL_PREFIX}task.id", "")
        name = self._task_name(details, task)
        if self._show_task_ids and task:
            name += f".{short_id(task) if self._trunc else task}"
        text = f"{name}@{self._names.node_name(details.get(f'{SWARM_DETAIL_PREFIX}node.id', ''))}"
        return f"{self.pad(text)}    | "

    def pad(self, text: str) -> str:
        self.width = max(self.width, len(text))
        return f"{text:<{self.width}}"

    def _task_name(self, details: dict[str, str], task: str) -> str:
        if removed_task := details.get(f"{SWARM_DETAIL_PREFIX}task.name"):
            return removed_task.removesuffix(f".{task}")
        if task and task not in self._task_names:
            service = self._names.service_name(details.get(f"{SWARM_DETAIL_PREFIX}service.id", ""))
            try:
                self._task_names[task] = self._names.task_name(self._names.fetch_task(task))
            except ApiError:
                self._task_names[task] = service
        return self._task_names.get(task, "")


class PrefixedLogWriter:
    """Writes log lines with their prefixes. Input lines are [TIMESTAMP ]DETAILS TEXT, with comma-separated key=value details."""

    def __init__(self, prefixer: LogPrefixer | None, *, details: bool, timestamps: bool) -> None:
        self._prefixer = prefixer
        self._details = details
        self._timestamps = timestamps
        self._partial_lines: dict[int, bytes] = {}

    def write(self, stream: int, payload: bytes) -> None:
        if self._prefixer is None:
            write_frame_to_stdio(stream, payload)
            return
        *lines, rest = (self._partial_lines.pop(stream, b"") + payload).split(b"\n")
        for line in lines:
            write_frame_to_stdio(stream, self._add_prefix(line) + b"\n")
        if rest:
            self._partial_lines[stream] = rest

    def flush(self) -> None:
        for stream, rest in self._partial_lines.items():
            write_frame_to_stdio(stream or STDOUT, self._add_prefix(rest) + b"\n")
        self._partial_lines.clear()

    def _add_prefix(self, line: bytes) -> bytes:
        assert self._prefixer is not None
        timestamp = b""
        if self._timestamps:
            timestamp, _, line = line.partition(b" ")
            timestamp += b" "
        raw, _, text = line.partition(b" ")
        details = parse_log_details(raw.decode(errors="replace"))
        others = [f"{k}={v}" for k, v in details.items() if k and not k.startswith(SWARM_DETAIL_PREFIX)]
        extra = f"{','.join(others)} ".encode() if self._details and others else b""
        return timestamp + self._prefixer.prefix(details).encode() + extra + text
