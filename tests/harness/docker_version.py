"""Detects the docker CLI version, because some messages and flags were introduced in version 23."""

import subprocess
from functools import cache

import pytest


@cache
def docker_major() -> int:
    """Return the client's major version, or 0 if it is not installed."""
    try:
        result = subprocess.run(["docker", "--version"], capture_output=True, text=True, check=True)
    except (OSError, subprocess.CalledProcessError):
        return 0
    return int(result.stdout.split("version ")[1].split(".")[0])


requires_docker_23 = pytest.mark.skipif(docker_major() < 23, reason="needs the Docker CLI 23 or newer")
