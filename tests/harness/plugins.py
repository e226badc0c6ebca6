"""Runs the Docker CLI with its buildx and compose plugins, which packaging/plugins downloads."""

import os
import subprocess
from pathlib import Path
from typing import IO

import pytest

from tests.harness.daemon import REPO, Daemon

PLUGINS = REPO / ".venv" / "docker" / "cli-plugins"


def requires_plugin(plugin: str) -> pytest.MarkDecorator:
    """Return a mark that skips tests if the plugin is not installed."""
    installed = (PLUGINS / f"docker-{plugin}").exists()
    return pytest.mark.skipif(not installed, reason=f"{plugin} is not installed: run packaging/plugins to download it")


class DockerCli:
    """Runs the Docker CLI against one daemon, with its configuration under `folder`."""

    def __init__(self, shoald: Daemon, folder: Path) -> None:
        self.shoald = shoald
        config = folder / "docker"
        config.mkdir()
        (config / "cli-plugins").symlink_to(PLUGINS)
        self.environment = {**os.environ, "DOCKER_CONFIG": str(config), "DOCKER_HOST": shoald.url}
        self.environment.pop("DOCKER_BUILDKIT", None)

    def run(
        self, *arguments: str, stdin: bytes | None = None, cwd: Path | None = None
    ) -> subprocess.CompletedProcess[str]:
        result = subprocess.run(
            ["docker", *arguments],
            input=stdin,
            capture_output=True,
            timeout=60,
            check=False,
            env=self.environment,
            cwd=cwd,
        )
        return subprocess.CompletedProcess(
            result.args, result.returncode, result.stdout.decode(), result.stderr.decode()
        )

    def start(self, *arguments: str, output: IO[bytes] | int = subprocess.DEVNULL) -> subprocess.Popen[bytes]:
        return subprocess.Popen(
            ["docker", *arguments],
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            env=self.environment,
        )

    def output(self, image: str, *command: str) -> str:
        """Run a command in a new container of the image and return its output."""
        return self.shoald.docker("run", "--rm", "--network", "none", image, *command)
