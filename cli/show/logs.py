"""Prints the logs of services and tasks, prefixing each line with its source."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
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
    output = read_log_stream(client, path, query, tty=tty)
    if prefixer is None:
        for stream, payload in output:
            write_frame_to_stdio(stream, payload)
        return
    for stream, line in split_log_lines(output):
        prefixed = _add_prefix(line, prefixer, details=details, timestamps=bool(query.get("timestamps")))
        write_frame_to_stdio(stream, prefixed + b"\n")


def read_log_stream(
    client: DaemonClient, path: str, query: dict[str, Any], *, tty: bool
) -> Iterator[tuple[int, bytes]]:
    """Yield (stream, payload) until the log ends."""
    decoder = StdioFrameDecoder()
    with client.stream("GET", path, query=query) as response:
        for chunk in response.chunks():
            yield from [(STDOUT, chunk)] if tty else decoder.feed(chunk)


def split_log_lines(output: Iterable[tuple[int, bytes]]) -> Iterator[tuple[int, bytes]]:
    """Yield (stream, line) without the newline. An unterminated line follows at the end."""
    partial_lines: dict[int, bytes] = {}
    for stream, payload in output:
        *lines, rest = (partial_lines.pop(stream, b"") + payload).split(b"\n")
        for line in lines:
            yield stream, line
        if rest:
            partial_lines[stream] = rest
    yield from partial_lines.items()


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


def _add_prefix(line: bytes, prefixer: LogPrefixer, *, details: bool, timestamps: bool) -> bytes:
    """Prefix a line of the form [TIMESTAMP ]DETAILS TEXT, whose details are comma-separated key=value pairs."""
    timestamp = b""
    if timestamps:
        timestamp, _, line = line.partition(b" ")
        timestamp += b" "
    raw, _, text = line.partition(b" ")
    parsed = parse_log_details(raw.decode(errors="replace"))
    others = [f"{k}={v}" for k, v in parsed.items() if k and not k.startswith(SWARM_DETAIL_PREFIX)]
    extra = f"{','.join(others)} ".encode() if details and others else b""
    return timestamp + prefixer.prefix(parsed).encode() + extra + text
