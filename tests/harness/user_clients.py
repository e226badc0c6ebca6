"""Runs the Docker and Shoal CLIs as the users of a node."""

import os
import subprocess
import sys
from pathlib import Path

from tests.harness.daemon import REPO, Daemon


class NodeWithUsers:
    """A node and its users' CLI configurations, which are stored in `directory`."""

    def __init__(self, host: Daemon, folder: Path) -> None:
        self.host = host
        self.directory = folder
        self.env = {
            **os.environ,
            "DOCKER_CONFIG": str(folder / "docker"),
            "SHOAL_CONFIG": str(folder / "shoal"),
            "PYTHONPATH": str(REPO),
        }

    def run(self, *command: str, stdin: str | None = None) -> subprocess.CompletedProcess[str]:
        """Run a command in the node's network namespace."""
        return subprocess.run(
            self.host.inside(*command),
            capture_output=True,
            text=True,
            input=stdin,
            timeout=120,
            check=False,
            cwd=self.directory,
            env=self.env,
        )

    def shoal(self, *arguments: str) -> str:
        """Run the Shoal CLI as root."""
        result = self.run(sys.executable, "-m", "shoal", "-H", self.host.url, *arguments)
        assert result.returncode == 0, result.stderr
        return result.stdout

    def create_user(self, name: str, role: str, *stacks: str) -> None:
        """Create a user, and import a context of the same name into both CLIs."""
        self.shoal("user", "create", name, "--role", role, *(word for stack in stacks for word in ("--stack", stack)))
        for command in (("docker",), (sys.executable, "-m", "shoal")):
            result = self.run(*command, "context", "import", name, f"{name}.dockercontext")
            assert result.returncode == 0, result.stderr

    def docker(self, user: str, *arguments: str) -> str:
        result = self.run("docker", "--context", user, *arguments)
        assert result.returncode == 0, result.stderr
        return result.stdout

    def docker_error(self, user: str, *arguments: str) -> str:
        """Run a Docker command that must fail, and return its error output."""
        result = self.run("docker", "--context", user, *arguments)
        assert result.returncode != 0, result.stdout
        assert "Traceback" not in result.stderr
        return result.stderr
