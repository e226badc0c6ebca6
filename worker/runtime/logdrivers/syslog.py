"""Sends lines to syslog in the local, RFC 3164 or RFC 5424 format."""

from __future__ import annotations

import asyncio
import errno
import os
import re
import ssl
import time
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from pathlib import Path

from common.errors import InvalidArgument
from common.net import tls_trust
from common.text.booleans import parse_bool
from worker.runtime.base import LogLine
from worker.runtime.logdrivers.base import SEVERITIES, LogSourceContainer, line_text, split_long_lines
from worker.runtime.logdrivers.connection import LogServerAddress, LogServerConnection, parse_log_server_address

OPTIONS = (
    "syslog-address", "syslog-facility", "syslog-format", "syslog-tls-ca-cert", "syslog-tls-cert", "syslog-tls-key",
    "syslog-tls-skip-verify",
)  # fmt: skip
_SCHEMES = ("udp", "tcp", "tcp+tls", "unix", "unixgram")
_LOCAL_SOCKETS = ("/dev/log", "/var/run/syslog", "/var/run/log")
_FACILITIES = (
    "kern", "user", "mail", "daemon", "auth", "syslog", "lpr", "news", "uucp", "cron", "authpriv", "ftp", "", "", "", "",
    *(f"local{number}" for number in range(8)),
)  # fmt: skip
_FORMATS = ("", "rfc3164", "rfc5424", "rfc5424micro")
_STRUCTURED_DATA_ID = "attrs@32473"  # the enterprise number that RFC 5612 reserves, as Shoal has none of its own
_MAX_PARAMETER_NAME_LENGTH = 32
_INVALID_NAME_CHARS = re.compile(r'[^!-~]|[="\]]')
_ESCAPED_VALUE_CHARS = re.compile(r'["\\\]]')
_CONTROL_CHARS = re.compile(r"[\x00-\x1f]")


class SyslogDriver:
    """Sends lines to a syslog server. Raises InvalidArgument for invalid options."""

    def __init__(self, source: LogSourceContainer, options: Mapping[str, str]) -> None:
        self._source = source
        self._format = options.get("syslog-format", "")
        if self._format not in _FORMATS:
            raise InvalidArgument(f"Invalid syslog format {self._format!r}: use {', '.join(_FORMATS[1:])}")
        self._structured_data = _format_structured_data(source.details)
        self._facility = _parse_facility(options.get("syslog-facility") or "daemon")
        address = options.get("syslog-address", "")
        self._address = parse_log_server_address(address, _SCHEMES, 514) if address else None
        self._tls = _tls_context(options) if self._address and self._address.scheme == "tcp+tls" else None
        self._connection: LogServerConnection | None = None

    async def open(self) -> None:
        address = self._address or LogServerAddress(
            "unixgram", path=next(filter(os.path.exists, _LOCAL_SOCKETS), _LOCAL_SOCKETS[0])
        )
        self._connection = LogServerConnection(address, self._tls)
        await self._connection.open()

    async def send(self, lines: Sequence[LogLine]) -> None:
        if self._connection is None:
            raise ConnectionError("not connected to the log server")
        if self._connection.is_datagram:
            for line in split_long_lines(lines):
                await _send_datagram(self._connection, self._format_message(line))
        else:
            await self._connection.send(b"".join(self._format_message(line) for line in lines))

    def watch_unacknowledged_stream(self) -> asyncio.Future[None] | None:
        return self._connection.disconnected if self._connection else None

    def close(self) -> None:
        if self._connection is not None:
            self._connection.close()

    def _format_message(self, line: LogLine) -> bytes:
        priority, source, pid = self._facility * 8 + SEVERITIES[line.stream], self._source, os.getpid()
        if self._format.startswith("rfc5424"):
            logged_at = datetime.fromtimestamp(line.nanos / 1e9, UTC)
            stamp = logged_at.isoformat(timespec="microseconds" if self._format == "rfc5424micro" else "seconds")
            tag = source.tag.replace(" ", "_")  # fields are separated by spaces
            head = f"<{priority}>1 {stamp} {source.hostname} {tag} {pid} {tag} {self._structured_data} "
        else:
            stamp = time.strftime("%b %e %H:%M:%S", time.localtime(line.nanos // 1_000_000_000))
            host = f"{source.hostname} " if self._format else ""
            head = f"<{priority}>{stamp} {host}{source.tag}[{pid}]: "
        text = line_text(line).replace("\0", "\ufffd")  # servers end a message at a NUL, as at a newline
        message = f"{head}{text}\n".encode()
        # RFC 5425: messages over TLS are length-prefixed.
        return b"%d %s" % (len(message), message) if self._tls and self._format.startswith("rfc5424") else message


def _format_structured_data(details: Mapping[str, str]) -> str:
    """Format the selected labels and variables as in RFC 5424, section 6.3."""
    parameters = []
    for name, value in sorted(details.items()):
        safe_name = _INVALID_NAME_CHARS.sub("_", name)[:_MAX_PARAMETER_NAME_LENGTH] or "_"
        escaped_value = _ESCAPED_VALUE_CHARS.sub(r"\\\g<0>", _CONTROL_CHARS.sub(" ", value))
        parameters.append(f'{safe_name}="{escaped_value}"')
    return f"[{_STRUCTURED_DATA_ID} {' '.join(parameters)}]" if parameters else "-"


async def _send_datagram(connection: LogServerConnection, message: bytes) -> None:
    """Send one datagram, halving the message until it fits. A very long tag can make it exceed the system's limit."""
    while True:
        try:
            return await connection.send(message)
        except OSError as error:
            if error.errno != errno.EMSGSIZE:
                raise
            message = message[: len(message) // 2]


def _parse_facility(name: str) -> int:
    if name in _FACILITIES:
        return _FACILITIES.index(name)
    if name.isdecimal() and int(name) < len(_FACILITIES):
        return int(name)
    raise InvalidArgument(
        f"invalid syslog facility {name!r}: must be a name such as daemon or local0, or a number between 0 and 23"
    )


def _tls_context(options: Mapping[str, str]) -> ssl.SSLContext:
    files = [options.get(f"syslog-tls-{name}", "") for name in ("ca-cert", "cert", "key")]
    try:
        context = tls_trust.create_tls_client_context(files[0])
        if files[1]:
            context.load_cert_chain(files[1], files[2] or None)
    except OSError as error:  # includes ssl.SSLError
        paths = ", ".join(filter(None, files))
        missing = next((file for file in files if file and not Path(file).exists()), "")
        raise InvalidArgument(f"failed to load syslog TLS certificates: {missing or paths}: {error}") from None
    # Docker treats any value as true, so values such as "yes" must keep working.
    if parse_bool(options.get("syslog-tls-skip-verify", ""), empty=False) is not False:
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    return context
