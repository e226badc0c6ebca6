"""Implements Fluentd's forward protocol: MessagePack over TCP or a UNIX socket, with optional acknowledgments."""

from __future__ import annotations

import asyncio
import base64
import os
from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from common.errors import InvalidArgument
from common.net import tls_trust
from common.notation.units import parse_duration
from worker.runtime.base import LogLine
from worker.runtime.logdrivers.base import LogSourceContainer, bool_option, line_text
from worker.runtime.logdrivers.connection import ACK_TIMEOUT, LogServerConnection, parse_log_server_address

OPTIONS = (
    "fluentd-address", "fluentd-async", "fluentd-async-connect", "fluentd-async-reconnect-interval", "fluentd-buffer-limit",
    "fluentd-max-retries", "fluentd-read-timeout", "fluentd-request-ack", "fluentd-retry-wait", "fluentd-sub-second-precision",
    "fluentd-write-timeout",
)  # fmt: skip
_EVENT_TIME = 0  # MessagePack extension type for timestamps with nanoseconds


class FluentdDriver:
    """Sends lines to Fluentd. Raises InvalidArgument for invalid options.

    The buffer and retry options have no effect, because unsent lines stay in the node's local log.
    """

    def __init__(self, source: LogSourceContainer, options: Mapping[str, str]) -> None:
        address = options.get("fluentd-address") or "tcp://localhost:24224"
        server = parse_log_server_address(address, ("tcp", "tls", "unix"), 24224)
        self._connection = LogServerConnection(
            server, tls_trust.system_tls_client_context() if server.scheme == "tls" else None
        )
        bool_option(options, "fluentd-async")  # only validated; the engine decides whether a start waits
        self._tag = source.tag
        self._request_ack = bool_option(options, "fluentd-request-ack")
        self._ack_timeout = _duration_option(options, "fluentd-read-timeout") or ACK_TIMEOUT
        # unacknowledged lines and their chunk ID
        self._unacked: tuple[Sequence[LogLine], str] = (
            (),
            "",
        )
        self._subsecond_precision = bool_option(options, "fluentd-sub-second-precision")
        self._common_fields = {**source.details, "container_id": source.id, "container_name": f"/{source.name}"}

    async def open(self) -> None:
        await self._connection.open()

    async def send(self, lines: Sequence[LogLine]) -> None:
        entries = [[self._encode_time(line), self._build_record(line)] for line in lines]
        chunk = self._chunk_id(lines) if self._request_ack else ""
        options: dict[str, Any] = {"size": len(entries)} | ({"chunk": chunk} if chunk else {})
        await self._connection.send(msgspec.msgpack.encode([self._tag, entries, options]))
        if chunk:
            await self._wait_for_ack(chunk)

    def watch_unacknowledged_stream(self) -> asyncio.Future[None] | None:
        return None if self._request_ack else self._connection.disconnected

    def close(self) -> None:
        self._connection.close()

    def _chunk_id(self, lines: Sequence[LogLine]) -> str:
        """Return the chunk ID for `lines`. Resent lines keep their ID, so that the server can recognize duplicates."""
        if self._unacked[0] != lines:
            self._unacked = lines, base64.b64encode(os.urandom(16)).decode()
        return self._unacked[1]

    def _encode_time(self, line: LogLine) -> Any:
        seconds, nanos = divmod(line.nanos, 1_000_000_000)
        if not self._subsecond_precision:
            return seconds
        return msgspec.msgpack.Ext(_EVENT_TIME, seconds.to_bytes(4, "big") + nanos.to_bytes(4, "big"))

    def _build_record(self, line: LogLine) -> dict[str, str]:
        return {**self._common_fields, "source": "stdout" if line.stream == 1 else "stderr", "log": line_text(line)}

    async def _wait_for_ack(self, chunk: str) -> None:
        response = await self._connection.read(self._ack_timeout)
        try:
            acked = msgspec.msgpack.decode(response) == {"ack": chunk}
        except msgspec.DecodeError:
            acked = False
        if not acked:
            raise ConnectionError("log server did not acknowledge the chunk")
        self._unacked = (), ""


def _duration_option(options: Mapping[str, str], name: str) -> float:
    """Parse a duration option into seconds, or 0 if it is unset. Raises InvalidArgument."""
    try:
        return parse_duration(options.get(name) or "0") / 1e9
    except ValueError as error:
        raise InvalidArgument(f"invalid log opt {name}: {error}") from None
