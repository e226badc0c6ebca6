"""Runs and times the command-line clients for the build benchmarks."""

from __future__ import annotations

import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from bench.daemons import USER_ENV
from bench.figure import BenchResult
from tests.harness.plugins import PLUGINS

_TMPFS = Path("/dev/shm")


class BuildClients:
    """Each method runs one command in `project_dir` against the daemon at `url`, and returns the milliseconds it took."""

    def __init__(self, top: Path) -> None:
        self.project_dir = top / "project"
        self.project_dir.mkdir()
        (top / "cli-plugins").symlink_to(PLUGINS)
        self._environment = {**USER_ENV, "DOCKER_CONFIG": str(top), "XDG_CACHE_HOME": str(top / "cache")}

    def time_classic(self, url: str, *words: str) -> float:
        return self._time_command(["docker", *words], DOCKER_HOST=url, DOCKER_BUILDKIT="0")

    def time_docker(self, url: str, *words: str) -> float:
        """Run docker with BuildKit and the buildx and compose plugins."""
        return self._time_command(["docker", *words], DOCKER_HOST=url, DOCKER_BUILDKIT="1")

    def time_shoal(self, url: str, *words: str) -> float:
        return self._time_command([str(Path(sys.executable).with_name("shoal")), "-H", url, *words])

    def _time_command(self, command: list[str], **more: str) -> float:
        started_at = time.perf_counter()
        done = subprocess.run(
            command, env=self._environment | more, cwd=self.project_dir, capture_output=True, check=False
        )
        if done.returncode:
            raise RuntimeError(f"{' '.join(command)} failed:\n{done.stderr.decode(errors='replace')[-2000:]}")
        return (time.perf_counter() - started_at) * 1000


@contextmanager
def build_clients() -> Iterator[BuildClients]:
    """Provide clients with an empty project directory in memory."""
    with tempfile.TemporaryDirectory(dir=_TMPFS, prefix="shoal-bench-") as top:
        yield BuildClients(Path(top))


def has_plugin(name: str) -> bool:
    return (PLUGINS / f"docker-{name}").exists()


def comparison_ms(name: str, value: float, peer: str, theirs: Sequence[float]) -> BenchResult:
    """Return a result in milliseconds, with the reference's value. `theirs` is empty if the reference is not installed."""
    return BenchResult(
        name=name, value=value, unit="ms", peer=peer if theirs else "", peer_value=next(iter(theirs), None)
    )
