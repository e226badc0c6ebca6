"""Remembers which of Shoal's optional ports belong to other programs on this host.

The registry's default port and the ports of `localhost` routes are conveniences. If Shoal took one while its owner restarts, the
owner could not start again. Each record is an empty file, so it also applies at boot, and an administrator can delete it.
"""

from __future__ import annotations

import asyncio
import json
import time
from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from pathlib import Path

import structlog

from worker.host.docker_roots import find_docker_roots

MIN_CONFLICT_DURATION = 1.0  # seconds; a shorter conflict may be with an exiting process of Shoal's own
SCAN_INTERVAL = 5.0  # seconds
SCAN_INTERVAL_WITHOUT_DOCKER = 60.0  # seconds

log = structlog.get_logger()


class ForeignPorts:
    """Contains those of the `optional` TCP ports that Shoal leaves alone.

    `is_own(port)` returns whether one of Shoal's containers or services has the port. `release(port)` closes its optional listeners.
    """

    def __init__(
        self,
        directory: Path,
        optional: Collection[int],
        is_own: Callable[[int], bool],
        release: Callable[[int], object],
    ) -> None:
        self._directory = directory
        self._optional = optional
        self._is_own = is_own
        self._release = release
        self._conflict_times: dict[int, float] = {}  # when each current conflict began
        self._unsaved: set[int] = set()  # their records could not be written
        self._scanned: set[Path] = set()  # a container's ports never change
        self._docker_host: Path | None = None  # the root directory of the last scan
        self._scan_lock = asyncio.Lock()

    def __contains__(self, port: int) -> bool:
        return port in self._optional and (port in self._unsaved or self._record_path(port).exists())

    def describe(self, port: int) -> str:
        return f"port {port} is left to another program that uses it; if none does anymore, delete {self._record_path(port)}"

    def record_bind_result(self, port: int, *, is_in_use: bool) -> None:
        if not is_in_use or self._is_own(port):
            self._conflict_times.pop(port, None)
            return
        now = time.monotonic()
        if now - self._conflict_times.setdefault(port, now) >= MIN_CONFLICT_DURATION:
            self._add(port)

    async def watch_docker(self) -> None:
        while True:
            has_docker = await self.scan_docker()
            await asyncio.sleep(SCAN_INTERVAL if has_docker else SCAN_INTERVAL_WITHOUT_DOCKER)

    async def scan_docker(self, host: Path = Path("/")) -> bool:
        """Record the ports of Docker's containers, and return whether it is installed. Its files are readable before it starts."""
        self._docker_host = host
        async with self._scan_lock:
            roots = await asyncio.to_thread(find_docker_roots, host)
            for port in await asyncio.to_thread(self._read_new_containers, roots):
                self._add(port)
        return bool(roots)

    async def rescan_docker(self) -> None:
        """Repeat the last scan, if this daemon scans at all."""
        if self._docker_host is not None:
            await self.scan_docker(self._docker_host)

    def _read_new_containers(self, roots: list[Path]) -> set[int]:
        files = {file for root in roots for file in root.glob("containers/*/hostconfig.json")}
        self._scanned &= files
        ports = set[int]()
        for file in files - self._scanned:
            with suppress(OSError, ValueError):
                for published in _read_published_ranges(file):
                    ports.update(port for port in self._optional if port in published)
                self._scanned.add(file)
        return ports

    def _add(self, port: int) -> None:
        if port not in self._optional or port in self:
            return
        try:
            self._directory.mkdir(exist_ok=True)
            self._record_path(port).touch()
        except OSError:
            self._unsaved.add(port)
        log.info("leaving a port to another program", port=port, record=str(self._record_path(port)))
        self._release(port)

    def _record_path(self, port: int) -> Path:
        return self._directory / str(port)


def _read_published_ranges(host_config: Path) -> Iterator[range]:
    """Yield the host's TCP ports. Raises OSError and ValueError."""
    published = json.loads(host_config.read_bytes()).get("PortBindings") or {}
    for target, bindings in published.items():
        if target.endswith(("/udp", "/sctp")):
            continue
        for binding in bindings or ():
            first, _, last = (binding.get("HostPort") or "0").partition("-")
            yield range(int(first), int(last or first) + 1)
