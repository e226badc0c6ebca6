"""Serves GET /containers/{id}/logs."""

from __future__ import annotations

import time
from collections.abc import AsyncGenerator, Iterable
from dataclasses import dataclass
from functools import lru_cache
from urllib.parse import quote_plus

from aiohttp import web

from common.api.http import query_bool, stream_response
from common.api.log_query import confirm_log_search, parse_log_search
from common.api.timestamps import parse_timestamp_ns
from common.errors import InvalidArgument, Unsupported
from common.protocol.log_context import LogContext
from common.protocol.log_frames import frame_log_messages
from worker.api.http import stream_content_type
from worker.engine.container.container import Container
from worker.engine.containers import ContainerManager
from worker.engine.spec.log_config import is_log_readable, log_attributes, log_tag
from worker.runtime.base import LogLine
from worker.runtime.conmon import ConmonRuntime

_NANOS_PER_SECOND = 1_000_000_000


class LogsNotReadable(Unsupported):
    """The container's log driver does not support reading."""

    status = 501


@dataclass(frozen=True)
class _LogFormat:
    """Selects and encodes log lines for the response."""

    multiplexed: bool
    streams: frozenset[int]
    timestamps: bool
    details: bytes

    def encode(self, lines: Iterable[LogLine]) -> bytes:
        selected = [line for line in lines if line.stream in self.streams]
        if self.timestamps:
            messages = [format_log_timestamp(line.nanos) + b" " + self.details + line.data for line in selected]
        else:
            messages = [self.details + line.data for line in selected]
        if self.multiplexed:
            messages = frame_log_messages([line.stream for line in selected], messages)
        return b"".join(messages)


def routes(runtime: ConmonRuntime, containers: ContainerManager) -> list[web.RouteDef]:
    async def logs(request: web.Request) -> web.StreamResponse:
        container = containers.get(request.match_info["id"])
        log_format = _parse_format(request, container)
        bounds = _parse_tail(request), _parse_time(request, "since"), _parse_time(request, "until")
        if not is_log_readable(container.host_config.log_config):
            raise LogsNotReadable("configured logging driver does not support reading")
        pattern, context = parse_log_search(request)
        chunks = _stream_logs(runtime, container, log_format, query_bool(request, "follow"), pattern, context, *bounds)
        content_type = stream_content_type(request, multiplexed=log_format.multiplexed)
        return await stream_response(request, chunks, content_type, headers=confirm_log_search(pattern, context))

    return [web.get("/containers/{id}/logs", logs)]


async def _stream_logs(
    runtime: ConmonRuntime,
    container: Container,
    log_format: _LogFormat,
    follow: bool,
    pattern: str,
    context: LogContext,
    tail: int,
    since: int | None,
    until: int | None,
) -> AsyncGenerator[bytes, None]:
    log = runtime.log(container.id, container.log_path)
    batches = log.read_batches(follow=follow, tail=tail, since=since, until=until, pattern=pattern, context=context)
    async for batch in batches:
        if data := log_format.encode(batch):
            yield data


def _parse_format(request: web.Request, container: Container) -> _LogFormat:
    streams = frozenset(stream for stream, name in ((1, "stdout"), (2, "stderr")) if query_bool(request, name))
    if not streams:
        raise InvalidArgument("Bad parameters: you must choose at least one stream")
    details = _format_details(container) if query_bool(request, "details") else b""
    return _LogFormat(not container.config.tty, streams, query_bool(request, "timestamps"), details)


def _parse_tail(request: web.Request) -> int:
    text = request.query.get("tail", "")
    if text in ("", "all", "-1"):
        return -1
    if not (text.isascii() and text.isdigit()):
        raise InvalidArgument(f"invalid value {text!r} for parameter 'tail': expected a number of lines or 'all'")
    return int(text)


def _parse_time(request: web.Request, name: str) -> int | None:
    """Parse a time parameter to nanoseconds, or return None if it is absent or 0. Raises InvalidArgument."""
    return parse_timestamp_ns(request.query.get(name) or "0") or None


def format_log_timestamp(nanos: int) -> bytes:
    """Format a time as RFC 3339 in UTC with nanosecond precision."""
    seconds, rest = divmod(nanos, _NANOS_PER_SECOND)
    return b"%s.%09dZ" % (_format_second(seconds), rest)


@lru_cache(maxsize=1)
def _format_second(seconds: int) -> bytes:
    return time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(seconds)).encode()


def _format_details(container: Container) -> bytes:
    """Format the attributes that the log options select, plus the tag, as "a=1,b=2 "."""
    attributes = log_attributes(container) | ({"tag": text} if (text := log_tag(container)) else {})
    pairs = (f"{quote_plus(name)}={quote_plus(value)}" for name, value in sorted(attributes.items()))
    return ",".join(pairs).encode() + b" "
