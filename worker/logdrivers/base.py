"""What a log driver gets, and what it is: a place that takes lines. When and from where they are sent is the engine's business."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from datetime import datetime
from typing import Protocol

import msgspec

from common.errors import InvalidArgument
from worker.runtime.base import LogLine

SEVERITIES = {1: 6, 2: 3}  # stream → syslog's: what goes to stderr is an error
MAX_DATAGRAM_LINE = 16 << 10  # bytes of a line in one datagram, as in Docker's messages


class LogSource(msgspec.Struct, frozen=True, kw_only=True):
    """The container whose lines they are. `tag` is filled in; `details` are labels and variables that log options choose."""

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
        """Connect. Raises OSError."""

    async def send(self, lines: Sequence[LogLine]) -> None:
        """Lines as the container wrote them. Raises OSError: then it is not known which arrived."""

    def close(self) -> None:
        """Idempotent; it may be opened again."""


LogDriverFactory = Callable[[LogSource, Mapping[str, str]], LogDriver]


def line_text(line: LogLine) -> str:
    """The line without its end."""
    return line.data.decode(errors="replace").removesuffix("\n")


def split_long_lines(lines: Sequence[LogLine]) -> Iterator[LogLine]:
    """Lines that fit into datagrams: a long one becomes several, without a character torn apart."""
    for line in lines:
        start, data = 0, line.data
        while len(data) - start > MAX_DATAGRAM_LINE + 1:  # its end does not count
            end = start + MAX_DATAGRAM_LINE
            while end > start + MAX_DATAGRAM_LINE - 4 and data[end] & 0xC0 == 0x80:  # within a character of UTF-8
                end -= 1
            yield LogLine(line.nanos, line.stream, data[start:end])
            start = end
        yield LogLine(line.nanos, line.stream, data[start:]) if start else line


def int_option(options: Mapping[str, str], name: str, default: int) -> int:
    """Raises InvalidArgument."""
    try:
        return int(options.get(name) or default)
    except ValueError:
        raise InvalidArgument(f"invalid log opt {name}={options[name]}: a whole number is needed") from None


def bool_option(options: Mapping[str, str], name: str) -> bool:
    """False where it is not given. Raises InvalidArgument."""
    value = options.get(name, "")
    if value.lower() not in ("", "0", "f", "false", "1", "t", "true"):
        raise InvalidArgument(f"invalid log opt {name}={value}: use true or false")
    return value.lower() in ("1", "t", "true")
