"""Implements a client for HAProxy's runtime API, which applies changes without a reload (management guide, section 9.3)."""

from __future__ import annotations

import asyncio
import csv
import errno
import socket
from collections.abc import Iterable, Iterator
from pathlib import Path

from common.errors import Unavailable
from common.text.addresses import join_host_port
from worker.proxy.layout import CRT_LIST_FILE
from worker.proxy.slots import FREE_SLOT, HAProxyServerSlot, ServerSlots

RESPONSE_TIMEOUT = 5.0  # seconds
BACKEND_STATS, SERVER_STATS = 2, 4  # object types for "show stat"
_MAX_LINE_LENGTH = 8192  # bytes; HAProxy accepts 16 kB
_SUCCESS_MESSAGES = (
    *("IP changed", "no need to change", "port changed", "nothing changed"),
    *("New server registered", "Already exists a server with the same name"),
)
_MAINTENANCE = 1  # srv_admin_state flag for servers disabled through this API


class CertificateRejected(Unavailable):
    """HAProxy has responded, but has not loaded the certificate."""


class HAProxyClient:
    """Sends commands to the runtime API at `path`. Methods raise Unavailable if HAProxy does not respond as expected."""

    def __init__(self, path: Path) -> None:
        self._socket = path

    def is_listening(self) -> bool:
        """Return whether a process has the socket open. The kernel decides this, so it also holds for a stalled process."""
        with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_NONBLOCK) as probe:
            return probe.connect_ex(str(self._socket)) in (0, errno.EAGAIN)  # the latter if the backlog is full

    async def run_commands(self, commands: Iterable[str]) -> list[str]:
        """Run the commands and return HAProxy's error messages for those that it rejected."""
        output = [
            line.strip() for command in _batch_commands(commands) for line in (await self.request(command)).splitlines()
        ]
        return [line for line in output if line and not line.startswith(_SUCCESS_MESSAGES)]

    async def get_pid(self, timeout: float | None = RESPONSE_TIMEOUT) -> int:
        """Return HAProxy's PID. If `timeout` is None, wait until it is ready to serve."""
        return int((await self.get_info(timeout))["Pid"])

    async def get_info(self, timeout: float | None = RESPONSE_TIMEOUT) -> dict[str, str]:
        lines = (await self.request("show info", timeout)).splitlines()
        info = dict(line.split(": ", 1) for line in lines if ": " in line)
        if "Pid" not in info:
            raise Unavailable("HAProxy has exited")
        return info

    async def get_servers(self) -> ServerSlots:
        output = await self.request("show servers state")
        rows = [line.split() for line in output.splitlines() if line.count(" ") > 18 and not line.startswith("#")]
        return {(row[1], row[3]): _parse_server(row) for row in rows if "." in row[3]}

    async def get_counters(self, kind: int = SERVER_STATS, backend: str = "") -> list[dict[str, str]]:
        """Return the counters of each server or backend, named as in the management guide, section 9.1."""
        output = await self.request(f"show stat {backend or -1} {kind} -1")
        return [*csv.DictReader(output.removeprefix("# ").strip().splitlines())]

    async def set_certificate(
        self, certificate: str, pem: bytes, host: str = "", crt_list: str = CRT_LIST_FILE
    ) -> None:
        """Load `pem` under the file name `certificate`. Pass `host` if the certificate is new and must be added to the crt-list."""
        create, add_to_list = "", ""
        if host:
            create, add_to_list = (
                f"new ssl cert {certificate};",
                f";add ssl crt-list {crt_list} <<\n{certificate} {host}\n",
            )
        await self.request(f"{create}set ssl cert {certificate} <<\n{pem.decode().strip()}\n")
        output = await self.request(f"commit ssl cert {certificate}{add_to_list}")
        if output.count("Success") <= bool(host):
            raise CertificateRejected(f"HAProxy rejected certificate {certificate}: {' '.join(output.split())}")

    async def remove_certificate(self, certificate: str, crt_list: str = CRT_LIST_FILE) -> None:
        await self.request(f"del ssl crt-list {crt_list} {certificate};del ssl cert {certificate}")

    async def request(self, command: str, limit: float | None = RESPONSE_TIMEOUT) -> str:
        try:
            async with asyncio.timeout(limit):
                reader, writer = await asyncio.open_unix_connection(self._socket)
                try:
                    writer.write(f"{command}\n".encode())
                    return (await reader.read()).decode(errors="replace")
                finally:
                    writer.close()
        except (OSError, TimeoutError) as error:
            raise Unavailable(f"HAProxy is not responding: {str(error) or 'timed out'}") from None


def _batch_commands(commands: Iterable[str]) -> Iterator[str]:
    line = ""
    for command in commands:
        if len(line) + len(command) > _MAX_LINE_LENGTH:
            yield line
            line = ""
        line += f"{';' if line else ''}{command}"
    if line:
        yield line


def _parse_server(row: list[str]) -> HAProxyServerSlot:
    """Parse a row of "show servers state". The management guide lists the columns."""
    address, state, weight, port = row[4], int(row[6]), int(row[7]), row[18]
    if state & _MAINTENANCE or port == "1":
        return FREE_SLOT
    return HAProxyServerSlot(join_host_port(address, port), weight)
