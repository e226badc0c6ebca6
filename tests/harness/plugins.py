"""The docker command line with its plugins buildx and compose (packaging/plugins fetches them), as users have it."""

import os
import subprocess
from pathlib import Path
from typing import IO

import pytest

from tests.harness.daemon import REPO, Daemon

PLUGINS = REPO / ".venv" / "docker" / "cli-plugins"


def requires_plugin(plugin: str) -> pytest.MarkDecorator:
    """Skips tests where the plugin is not there."""
    there = (PLUGINS / f"docker-{plugin}").exists()
    return pytest.mark.skipif(not there, reason=f"{plugin} is not there: packaging/plugins fetches it")


class DockerCli:
    """Against one daemon; its configuration lies in `folder`."""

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
        done = subprocess.run(
            ["docker", *arguments],
            input=stdin,
            capture_output=True,
            timeout=60,
            check=False,
            env=self.environment,
            cwd=cwd,
        )
        return subprocess.CompletedProcess(done.args, done.returncode, done.stdout.decode(), done.stderr.decode())

    def start(self, *arguments: str, output: IO[bytes] | int = subprocess.DEVNULL) -> subprocess.Popen[bytes]:
        return subprocess.Popen(
            ["docker", *arguments],
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            env=self.environment,
        )

    def output(self, image: str, *command: str) -> str:
        """What a command in a container of the image writes."""
        return self.shoald.docker("run", "--rm", "--network", "none", image, *command)
