"""Prints the logs of services and tasks, prefixing each line with its source."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from functools import lru_cache
from typing import Any

from cli.api.client import DaemonClient
from cli.api.errors import ApiError
from cli.show.log_details import parse_log_details
from cli.show.log_search import check_context_support
from cli.show.tasks import IdToNameResolver
from cli.show.units import short_id
from cli.terminal.frames import (
    STDOUT,
    FrameRun,
    copy_raw_to_stdout,
    demux_frames_to_stdio,
    read_whole_frames,
    write_frame_to_stdio,
)

SWARM_DETAIL_PREFIX = "com.docker.swarm."
MAX_CACHED_SOURCES = 4096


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
    chunks = read_log_stream(client, path, query)
    if prefixer is None:
        copy = copy_raw_to_stdout if tty else demux_frames_to_stdio
        copy(chunks)
        return

    timestamps = bool(query.get("timestamps"))
    for stream, messages in split_log_messages(chunks, tty=tty):
        write_frame_to_stdio(stream, _add_prefixes(messages, prefixer, details=details, timestamps=timestamps))


def read_log_stream(client: DaemonClient, path: str, query: dict[str, Any]) -> Iterator[bytes]:
    """Yield the body of the response as it arrives."""
    with client.stream("GET", path, query=query) as response:
        check_context_support(query, response.headers)
        yield from response.chunks()


def split_log_messages(chunks: Iterable[bytes], *, tty: bool) -> Iterator[FrameRun]:
    """Yield batches of messages, each of the form [TIMESTAMP ][DETAILS ]TEXT.

    A message lacks its newline if it is a task's unterminated last line, or a part of a very long line.
    """
    return _split_tty_lines(chunks) if tty else read_whole_frames(chunks)


def _split_tty_lines(chunks: Iterable[bytes]) -> Iterator[FrameRun]:
    rest = b""
    for chunk in chunks:
        *lines, rest = (rest + chunk).split(b"\n")
        yield STDOUT, [line + b"\n" for line in lines]
    if rest:
        yield STDOUT, [rest]


class LogPrefixer:
    """Builds a prefix such as "web.1.abc123@node1" from the details that the daemon sends with each line."""

    def __init__(self, names: IdToNameResolver, task_ids: bool, trunc: bool) -> None:
        self._names = names
        self._show_task_ids = task_ids
        self._trunc = trunc
        self._task_names: dict[str, str] = {}
        self.width = 0
        self.encoded_prefix = lru_cache(MAX_CACHED_SOURCES)(self._encode_prefix)

    def _encode_prefix(self, raw_details: bytes) -> bytes:
        return self.prefix(parse_raw_details(raw_details)).encode()

    def prefix(self, details: dict[str, str]) -> str:
        task = details.get(f"{SWARM_DETAIL_PREFIX}task.id", "")
        name = self._task_name(details, task)
        if self._show_task_ids and task:
            name += f".{short_id(task) if self._trunc else task}"
        text = f"{name}@{self._names.node_name(details.get(f'{SWARM_DETAIL_PREFIX}node.id', ''))}"
        return f"{self.pad(text)}    | "

    def pad(self, text: str) -> str:
        if len(text) > self.width:
            self.width = len(text)
            self.encoded_prefix.cache_clear()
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


@lru_cache(MAX_CACHED_SOURCES)
def parse_raw_details(raw: bytes) -> dict[str, str]:
    return parse_log_details(raw.decode(errors="replace"))


def _add_prefixes(messages: list[bytes], prefixer: LogPrefixer, *, details: bool, timestamps: bool) -> bytes:
    """Return one line for each message, in which a prefix replaces the details that identify the task."""
    parts: list[bytes] = []
    for message in messages:
        rest = message
        if timestamps:
            timestamp, _, rest = message.partition(b" ")
            parts.append(timestamp + b" ")
        raw_details, _, text = rest.partition(b" ")
        parts.append(prefixer.encoded_prefix(raw_details))
        if details:
            parts.append(_format_driver_details(raw_details))
        parts.append(text)
        if text[-1:] != b"\n":
            parts.append(b"\n")
    return b"".join(parts)


@lru_cache(MAX_CACHED_SOURCES)
def _format_driver_details(raw: bytes) -> bytes:
    details = parse_raw_details(raw)
    pairs = [f"{key}={value}" for key, value in details.items() if key and not key.startswith(SWARM_DETAIL_PREFIX)]
    return f"{','.join(pairs)} ".encode() if pairs else b""
