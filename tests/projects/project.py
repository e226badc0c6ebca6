"""Writes a compose project and deploys it with the CLI, as its user would."""

import os
import shlex
import subprocess
import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from textwrap import dedent
from typing import Any

from examples.lab.host import REPO, Host
from examples.lab.layout import LabError
from examples.lab.processes import load_factor
from tests.harness.lab import call_host_api
from tests.harness.wait import until


@dataclass(frozen=True)
class Target:
    """The nodes to deploy to. The client connects to the first. They see the client's files only if `is_local`."""

    hosts: Sequence[Host]
    is_local: bool


@dataclass(frozen=True)
class Project:
    """The stack `name`, deployed from `directory` by a user with the home directory `home`."""

    target: Target
    name: str
    directory: Path
    home: Path
    client_source: Path = REPO
    command_timeout: float = 120  # seconds

    def write(self, files: Mapping[str, str]) -> None:
        """Write files by relative path. Those that start with #! are executable."""
        for name, content in files.items():
            path = self.directory / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(dedent(content).lstrip("\n"))
            if content.startswith("#!"):
                path.chmod(0o755)

    def try_shoal(self, *arguments: str, terminal: int | None = None) -> subprocess.CompletedProcess[str]:
        """Run `shoal`. `terminal` is a file descriptor for its standard input and output."""
        settings = {"HOME": str(self.home), "PWD": str(self.directory), "PYTHONPATH": str(self.client_source)}
        return subprocess.run(
            [sys.executable, "-m", "shoal", "-H", self.target.hosts[0].url, *arguments],
            cwd=self.directory,
            env={**os.environ, **settings, "COMPOSE_PROJECT_NAME": self.name},
            stdin=terminal or subprocess.DEVNULL,
            stdout=terminal or subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            timeout=self.command_timeout * load_factor(),
            check=False,
        )

    def shoal(self, *arguments: str) -> str:
        """Run `shoal`, which must succeed, and return its standard output."""
        result = self.try_shoal(*arguments)
        assert result.returncode == 0, f"shoal {shlex.join(arguments)} failed:\n{result.stdout}{result.stderr}"
        return result.stdout.strip()

    def compose(self, *arguments: str) -> str:
        return self.shoal("compose", *arguments)

    def up(self, *arguments: str) -> None:
        self.compose("up", "--wait", *arguments)

    def exec(self, service: str, script: str) -> str:
        return self.compose("exec", "-T", service, "sh", "-ec", script)

    def running_task(self, service: str) -> dict[str, Any]:
        filters = {"service": [f"{self.name}_{service}"], "desired-state": ["running"]}
        (task,) = call_host_api(self.target.hosts[0], "/tasks", filters=filters)
        return task

    def host_of(self, service: str) -> Host:
        node = call_host_api(self.target.hosts[0], f"/nodes/{self.running_task(service)['NodeID']}")
        return next(host for host in self.target.hosts if host.name == node["Description"]["Hostname"])


def wait_for_page(host: Host, url: str) -> str:
    """Request a URL from within a host until it responds, and return the body."""

    def try_request() -> str:
        try:
            return host.run("curl", "--silent", "--fail", "--max-time", "5", url).strip()
        except LabError:
            return ""

    return until(try_request, f"{url} responds on {host.name}", every=0.2)
