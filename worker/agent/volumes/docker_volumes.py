"""Reports the named volumes of the host's Docker, so that managers can warn before a service starts without their data.

It reads Docker's data directories, because a former swarm's dockerd is usually stopped.
"""

from __future__ import annotations

import asyncio
import re
from contextlib import suppress
from pathlib import Path

from msgspec.structs import replace

from common.model import NodeDescription
from worker.host.docker_roots import find_docker_roots

SCAN_INTERVAL = 30.0  # seconds
MAX_REPORT_SIZE = 16 << 10  # bytes; managers refuse a node whose description is too large
_NAMED_VOLUME = re.compile(r"(?![0-9a-f]{64}$)[\w.-]+", re.ASCII)


class DockerVolumeReporter:
    def __init__(self) -> None:
        self._names: list[str] = []

    def describe(self, node: NodeDescription) -> NodeDescription:
        return replace(node, docker_volumes=self._names)

    async def run(self) -> None:
        while True:
            self._names = await asyncio.to_thread(list_docker_volumes)
            await asyncio.sleep(SCAN_INTERVAL)


def list_docker_volumes(host: Path = Path("/")) -> list[str]:
    """Return the names that fit in the report. Blocking."""
    names = set[str]()
    for root in find_docker_roots(host):
        with suppress(OSError):
            names.update(path.name for path in (root / "volumes").iterdir() if _is_named_volume(path))

    selected = []
    size = 0
    for name in sorted(names):
        size += len(name)
        if size > MAX_REPORT_SIZE:
            break
        selected.append(name)
    return selected


def _is_named_volume(path: Path) -> bool:
    return bool(_NAMED_VOLUME.fullmatch(path.name)) and path.is_dir()
