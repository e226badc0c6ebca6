"""Sends lines to the systemd journal over its native protocol, as one datagram of fields per line."""

from __future__ import annotations

import array
import asyncio
import errno
import fcntl
import os
import re
import socket
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime

from worker.runtime.base import LogLine
from worker.runtime.logdrivers.base import SEVERITIES, LogSourceContainer, line_text
from worker.runtime.logdrivers.connection import LogServerAddress, LogServerConnection

OPTIONS = ()
JOURNAL_SOCKET = "/run/systemd/journal/socket"
_SEALS = fcntl.F_SEAL_SHRINK | fcntl.F_SEAL_GROW | fcntl.F_SEAL_WRITE | fcntl.F_SEAL_SEAL
_INVALID_FIELD_CHARS = re.compile(r"[^A-Z0-9_]")
# Fields that the journal interprets (systemd.journal-fields(7)) or that this driver sets itself.
_RESERVED_FIELDS = re.compile(
    r"MESSAGE|MESSAGE_ID|PRIORITY|ERRNO|TID|UNIT|USER_UNIT|DOCUMENTATION|(USER_)?INVOCATION_ID"
    r"|(CODE|SYSLOG|OBJECT|COREDUMP|CONTAINER|IMAGE)_.*"
)


class JournaldDriver:
    def __init__(self, source: LogSourceContainer, options: Mapping[str, str], path: str = JOURNAL_SOCKET) -> None:
        self._path = path
        self._connection = LogServerConnection(LogServerAddress("unixgram", path=path))
        fields = {_user_field_name(name): value for name, value in source.details.items()}
        fields |= {
            "CONTAINER_ID": source.id[:12],
            "CONTAINER_ID_FULL": source.id,
            "CONTAINER_NAME": source.name,
            "CONTAINER_TAG": source.tag,
            "IMAGE_NAME": source.image_name,
            "SYSLOG_IDENTIFIER": source.tag,
        }
        self._fields = b"".join(_encode_field(name, value) for name, value in fields.items() if name)

    async def open(self) -> None:
        await self._connection.open()

    async def send(self, lines: Sequence[LogLine]) -> None:
        for line in lines:
            timestamp = datetime.fromtimestamp(line.nanos / 1e9, UTC).isoformat()
            fields = {
                "MESSAGE": line_text(line),
                "PRIORITY": str(SEVERITIES[line.stream]),
                "SYSLOG_TIMESTAMP": timestamp,
            }
            data = self._fields + b"".join(_encode_field(name, value) for name, value in fields.items())
            try:
                await self._connection.send(data)
            except OSError as error:
                if error.errno != errno.EMSGSIZE:
                    raise
                self._send_as_memfd(data)

    def watch_unacknowledged_stream(self) -> asyncio.Future[None] | None:
        return None

    def close(self) -> None:
        self._connection.close()

    def _send_as_memfd(self, data: bytes) -> None:
        """Send an entry that is too large for a datagram as a sealed memfd."""
        fd = os.memfd_create("log", os.MFD_ALLOW_SEALING | os.MFD_CLOEXEC)
        try:
            os.write(fd, data)
            fcntl.fcntl(fd, fcntl.F_ADD_SEALS, _SEALS)
            with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sock:
                rights = [(socket.SOL_SOCKET, socket.SCM_RIGHTS, array.array("i", [fd]))]
                sock.sendmsg([], rights, 0, self._path)
        finally:
            os.close(fd)


def _user_field_name(name: str) -> str:
    """Return the journal field name for a label or variable. Reserved names get a prefix."""
    name = _INVALID_FIELD_CHARS.sub("_", name.upper()).lstrip("_")
    return f"LABEL_{name}" if _RESERVED_FIELDS.fullmatch(name) else name


def _encode_field(name: str, value: str) -> bytes:
    """Encode a field as "NAME=value", or in length-prefixed form if the value contains a newline."""
    data = value.encode(errors="replace")
    if b"\n" in data:
        return name.encode() + b"\n" + len(data).to_bytes(8, "little") + data + b"\n"
    return name.encode() + b"=" + data + b"\n"
