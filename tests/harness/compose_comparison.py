"""Runs the same project with `docker compose` and with `shoal`, on separate daemons, for comparison."""

from __future__ import annotations

import os
import subprocess
import sys
from collections import defaultdict
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import Any

from tests.harness.daemon import REPO, Daemon
from tests.harness.machine import run_in_netns
from tests.harness.plugins import PLUGINS
from tests.harness.services import fetch_index_page

NAME = "shop"
# `make test-compose` sets the variable to compare with the newest Docker Compose instead of Debian's plugin.
COMPOSE_COMMAND = [program] if (program := os.environ.get("COMPOSE_PROGRAM")) else ["docker", "compose"]
_LABELS = ("com.docker.compose.service", "com.docker.swarm.service.name")


class ProjectRunner:
    """Runs the project with one of the two tools, in a separate directory named after the project."""

    def __init__(self, shoald: Daemon, folder: Path, files: Mapping[str, str], *command: str) -> None:
        self.shoald, self.directory, self._command = shoald, folder / NAME, command
        for name, content in files.items():
            path = self.directory / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(content)
            path.chmod(0o755 if content.startswith("#!") else 0o644)

    def run(self, *args: str, fails: bool = False) -> str:
        """Run a command and return its output. Raises AssertionError unless its exit code agrees with `fails`."""
        env = {
            **os.environ,
            "DOCKER_HOST": self.shoald.url,
            "DOCKER_CONFIG": str(PLUGINS.parent),
            "PYTHONPATH": str(REPO),
        }
        result = subprocess.run(
            [*self._command, *args],
            capture_output=True, text=True, cwd=self.directory, env={**env, "FROM_SHELL": "shell"}, check=False, timeout=120,
        )  # fmt: skip
        assert bool(result.returncode) == fails, result.stdout + result.stderr
        return result.stdout + result.stderr

    def containers(self) -> dict[str, list[dict[str, Any]]]:
        """Return the inspect output of all containers, grouped by service, oldest first."""
        by_service = defaultdict(list)
        for container in reversed(self.shoald.call_api("/containers/json", all="1")):
            name = next(filter(None, map(container["Labels"].get, _LABELS)))
            with suppress(AssertionError):  # removed since the listing
                by_service[name.removeprefix(f"{NAME}_")].append(
                    self.shoald.call_api(f"/containers/{container['Id']}/json")
                )
        return by_service

    def fetch_pages(self, port: int) -> tuple[str, str]:
        """Return the port's response on loopback and from outside the host."""
        inside, outside = (Path("/run/netns", name) for name in (self.shoald.netns, self.shoald.outside))
        return run_in_netns(inside, lambda: fetch_index_page("127.0.0.1", port)), run_in_netns(
            outside, lambda: fetch_index_page(self.shoald.address, port)
        )


class ComposeComparison:
    def __init__(self, compose: Daemon, shoal: Daemon, folder: Path, files: Mapping[str, str]) -> None:
        self.compose = ProjectRunner(compose, folder / "compose", files, *COMPOSE_COMMAND)
        self.shoal = ProjectRunner(shoal, folder / "shoal", files, sys.executable, "-m", "shoal")

    @property
    def sides(self) -> tuple[ProjectRunner, ProjectRunner]:
        return self.compose, self.shoal

    def run(self, *args: str, fails: bool = False) -> None:
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda side: side.run(*args, fails=fails), self.sides))
