"""The clients that build, as users start them, and figures of them."""

from __future__ import annotations

import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from bench.figure import Figure
from bench.peers import PLAIN
from tests.harness.plugins import PLUGINS

_FAST = Path("/dev/shm")


class Clients:
    """Each method runs one command in `folder` against the daemon at `url`, and returns its milliseconds."""

    def __init__(self, top: Path) -> None:
        self.folder = top / "project"
        self.folder.mkdir()
        (top / "cli-plugins").symlink_to(PLUGINS)
        self._environment = {**PLAIN, "DOCKER_CONFIG": str(top)}

    def classic(self, url: str, *words: str) -> float:
        return self._time(["docker", *words], DOCKER_HOST=url, DOCKER_BUILDKIT="0")

    def docker(self, url: str, *words: str) -> float:
        """With its plugins buildx and compose."""
        return self._time(["docker", *words], DOCKER_HOST=url, DOCKER_BUILDKIT="1")

    def shoal(self, url: str, *words: str) -> float:
        return self._time([str(Path(sys.executable).with_name("shoal")), "-H", url, *words])

    def _time(self, command: list[str], **more: str) -> float:
        begin = time.perf_counter()
        done = subprocess.run(command, env=self._environment | more, cwd=self.folder, capture_output=True, check=False)
        if done.returncode:
            raise RuntimeError(f"{' '.join(command)} failed:\n{done.stderr.decode(errors='replace')[-2000:]}")
        return (time.perf_counter() - begin) * 1000


@contextmanager
def clients() -> Iterator[Clients]:
    """With an empty folder in memory."""
    with tempfile.TemporaryDirectory(dir=_FAST, prefix="shoal-bench-") as top:
        yield Clients(Path(top))


def has_plugin(name: str) -> bool:
    return (PLUGINS / f"docker-{name}").exists()


def beside(name: str, value: float, peer: str, theirs: Sequence[float]) -> Figure:
    """Milliseconds; `theirs` is empty where the peer is not installed."""
    return Figure(name=name, value=value, unit="ms", peer=peer if theirs else "", peer_value=next(iter(theirs), None))
