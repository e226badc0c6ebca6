"""HAProxy's runtime API: what it takes at any time, without a new process. Management guide, 9.3."""

from __future__ import annotations

import asyncio
import csv
from collections.abc import Iterable, Iterator
from pathlib import Path

from common.errors import Unavailable
from worker.web.configuration import SHOWN
from worker.web.slots import FREE, Server, Servers

ANSWER = 5.0  # seconds that it may take to answer
WHOLE, SERVERS = 2, 4  # what has counters: backends as a whole, and their servers
_LINE = 8192  # bytes; it takes 16 kB
_EXPECTED = (
    *("IP changed", "no need to change", "port changed", "nothing changed"),
    *("New server registered", "Already exists a server with the same name"),
)
_MAINTENANCE = 1  # in srv_admin_state, of what this API has taken out


class Runtime:
    """`socket`: where the process listens for it. All of this raises Unavailable where it does not do as it is told."""

    def __init__(self, socket: Path) -> None:
        self._socket = socket

    async def do(self, commands: Iterable[str]) -> list[str]:
        """What was refused, in HAProxy's words."""
        said = [line.strip() for command in _lines(commands) for line in (await self.ask(command)).splitlines()]
        return [line for line in said if line and not line.startswith(_EXPECTED)]

    async def process(self, limit: float | None = ANSWER) -> int:
        """Its number. Without a `limit`, waits until it serves."""
        lines = (await self.ask("show info", limit)).splitlines()
        said = dict(line.split(": ", 1) for line in lines if ": " in line)
        if "Pid" not in said:
            raise Unavailable("HAProxy has ended")
        return int(said["Pid"])

    async def servers(self) -> Servers:
        """As they are now."""
        said = await self.ask("show servers state")
        rows = [line.split() for line in said.splitlines() if line.count(" ") > 18 and not line.startswith("#")]
        return {(row[1], row[3]): _server(row) for row in rows if "." in row[3]}

    async def counters(self, of: int = SERVERS) -> list[dict[str, str]]:
        """Of each server or backend, by the names of the management guide, 9.1."""
        said = await self.ask(f"show stat -1 {of} -1")
        return [*csv.DictReader(said.removeprefix("# ").strip().splitlines())]

    async def show(self, certificate: str, pem: bytes, host: str = "") -> None:
        """Use this certificate from now on, as if it were in the file `certificate`. `host`: there was none for this name."""
        new, listed = "", ""
        if host:
            new, listed = f"new ssl cert {certificate};", f";add ssl crt-list {SHOWN} <<\n{certificate} {host}\n"
        await self.ask(f"{new}set ssl cert {certificate} <<\n{pem.decode().strip()}\n")
        said = await self.ask(f"commit ssl cert {certificate}{listed}")
        if said.count("Success") <= bool(host):
            raise Unavailable(f"HAProxy refuses {certificate}: {' '.join(said.split())}")

    async def hide(self, certificate: str) -> None:
        await self.ask(f"del ssl crt-list {SHOWN} {certificate};del ssl cert {certificate}")

    async def ask(self, command: str, limit: float | None = ANSWER) -> str:
        try:
            async with asyncio.timeout(limit):
                reader, writer = await asyncio.open_unix_connection(self._socket)
                try:
                    writer.write(f"{command}\n".encode())
                    return (await reader.read()).decode(errors="replace")
                finally:
                    writer.close()
        except (OSError, TimeoutError) as error:
            raise Unavailable(f"HAProxy does not answer: {str(error) or 'it takes too long'}") from None


def _lines(commands: Iterable[str]) -> Iterator[str]:
    line = ""
    for command in commands:
        if len(line) + len(command) > _LINE:
            yield line
            line = ""
        line += f"{';' if line else ''}{command}"
    if line:
        yield line


def _server(row: list[str]) -> Server:
    """Columns as in the management guide, "show servers state"."""
    address, state, weight, port = row[4], int(row[6]), int(row[7]), row[18]
    if state & _MAINTENANCE or port == "1":
        return FREE
    return Server(f"[{address}]:{port}" if ":" in address else f"{address}:{port}", weight)
