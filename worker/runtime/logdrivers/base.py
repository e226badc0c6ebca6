"""Defines the log driver interface and shared helpers. The engine decides which lines are sent and when."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator, Mapping, Sequence
from datetime import datetime
from typing import Protocol

import msgspec

from common.errors import InvalidArgument
from common.text.booleans import parse_bool
from worker.runtime.base import LogLine

SEVERITIES = {1: 6, 2: 3}  # stream → syslog severity: stdout is info, stderr is error
MAX_DATAGRAM_LINE = 16 << 10  # bytes of a line per datagram, as in Docker


class LogSourceContainer(msgspec.Struct, frozen=True, kw_only=True):
    """Describes the container that logs. `tag` is already expanded; `details` holds the labels and variables selected by log options."""

    id: str
    name: str
    image_id: str = ""
    image_name: str = ""
    command: str = ""
    created: datetime | None = None
    hostname: str = ""
    tag: str = ""
    details: Mapping[str, str] = {}


class LogDriver(Protocol):
    async def open(self) -> None:
        """Connect to the destination. Raises OSError."""

    async def send(self, lines: Sequence[LogLine]) -> None:
        """Send lines as the container wrote them. Raises OSError, after which it is unknown which lines arrived."""

    def close(self) -> None:
        """Close the connection, which can be reopened. Idempotent."""


class ForwardingLogDriver(LogDriver, Protocol):
    def watch_unacknowledged_stream(self) -> asyncio.Future[None] | None:
        """Return a future that is done when the open connection ends, or None for datagrams and for acknowledged lines."""


LogDriverFactory = Callable[[LogSourceContainer, Mapping[str, str]], ForwardingLogDriver]


def line_text(line: LogLine) -> str:
    return line.data.decode(errors="replace").removesuffix("\n")


def split_long_lines(lines: Sequence[LogLine]) -> Iterator[LogLine]:
    """Split long lines to fit into datagrams, without splitting a UTF-8 character."""
    for line in lines:
        start, data = 0, line.data
        while len(data) - start > MAX_DATAGRAM_LINE + 1:  # the newline does not count
            end = start + MAX_DATAGRAM_LINE
            while end > start + MAX_DATAGRAM_LINE - 4 and data[end] & 0xC0 == 0x80:  # UTF-8 continuation byte
                end -= 1
            yield LogLine(line.nanos, line.stream, data[start:end])
            start = end
        yield LogLine(line.nanos, line.stream, data[start:]) if start else line


def int_option(options: Mapping[str, str], name: str, default: int) -> int:
    try:
        return int(options.get(name) or default)
    except ValueError:
        raise InvalidArgument(f"invalid log opt {name}={options[name]}: must be an integer") from None


def bool_option(options: Mapping[str, str], name: str) -> bool:
    """Parse a boolean log option, which defaults to False. Raises InvalidArgument."""
    value = options.get(name, "")
    flag = parse_bool(value, empty=False)
    if flag is None:
        raise InvalidArgument(f"invalid log opt {name}={value}: use true or false")
    return flag
