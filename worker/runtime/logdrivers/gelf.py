"""Implements GELF, Graylog's format: JSON over TCP, or compressed and chunked over UDP."""

from __future__ import annotations

import asyncio
import gzip
import os
import zlib
from collections.abc import Iterator, Mapping, Sequence

import msgspec

from common.errors import InvalidArgument
from worker.runtime.base import LogLine
from worker.runtime.logdrivers.base import SEVERITIES, LogSourceContainer, int_option, line_text, split_long_lines
from worker.runtime.logdrivers.connection import LogServerConnection, parse_log_server_address

OPTIONS = (
    "gelf-address",
    "gelf-compression-type",
    "gelf-compression-level",
    "gelf-tcp-max-reconnect",
    "gelf-tcp-reconnect-delay",
)
_CHUNK_SIZE, _MAX_CHUNKS = 1420, 128  # bytes that avoid IP fragmentation; GELF's limit per message


class GelfDriver:
    """Sends lines in GELF. Raises InvalidArgument for invalid options."""

    def __init__(self, source: LogSourceContainer, options: Mapping[str, str]) -> None:
        if not options.get("gelf-address"):
            raise InvalidArgument("gelf: gelf-address is a required parameter: udp://host:port or tcp://host:port")
        self._connection = LogServerConnection(parse_log_server_address(options["gelf-address"], ("udp", "tcp"), 12201))
        self._compression = options.get("gelf-compression-type") or "gzip"
        if self._compression not in ("gzip", "zlib", "none"):
            raise InvalidArgument(f"gelf: invalid compression type {self._compression!r}: use gzip, zlib or none")
        self._compression_level = int_option(options, "gelf-compression-level", 1)
        if not -1 <= self._compression_level <= 9:
            raise InvalidArgument(
                f"gelf: invalid compression level {self._compression_level}: must be between -1 and 9"
            )
        self._fields = {
            **{f"_{name}": value for name, value in source.details.items()},
            "version": "1.1",
            "host": source.hostname,
            "_container_id": source.id,
            "_container_name": source.name,
            "_image_id": source.image_id,
            "_image_name": source.image_name,
            "_command": source.command,
            "_tag": source.tag,
            "_created": source.created,
        }

    async def open(self) -> None:
        await self._connection.open()

    async def send(self, lines: Sequence[LogLine]) -> None:
        for line in split_long_lines(lines) if self._connection.is_datagram else lines:
            if not line.data.strip():
                continue  # GELF requires a non-empty message
            level, timestamp = SEVERITIES[line.stream], line.nanos / 1e9
            data = msgspec.json.encode(
                {**self._fields, "short_message": line_text(line), "timestamp": timestamp, "level": level}
            )
            if self._connection.is_datagram:
                for chunk in split_into_gelf_chunks(self._compress(data)):
                    await self._connection.send(chunk)
            else:
                await self._connection.send(data + b"\0")

    def watch_unacknowledged_stream(self) -> asyncio.Future[None] | None:
        return self._connection.disconnected

    def close(self) -> None:
        self._connection.close()

    def _compress(self, data: bytes) -> bytes:
        if self._compression == "none":
            return data
        return (
            gzip.compress(data, self._compression_level)
            if self._compression == "gzip"
            else zlib.compress(data, self._compression_level)
        )


def split_into_gelf_chunks(data: bytes) -> Iterator[bytes]:
    """Split a message into GELF datagrams. A message that needs too many chunks is truncated, so only that message is lost."""
    if len(data) <= _CHUNK_SIZE:
        yield data
        return
    size = _CHUNK_SIZE - 12
    parts = [data[offset : offset + size] for offset in range(0, len(data), size)][:_MAX_CHUNKS]
    id = os.urandom(8)
    for index, part in enumerate(parts):
        yield b"\x1e\x0f" + id + bytes((index, len(parts))) + part
