"""Runs the firewalls' command line tools."""

from __future__ import annotations

import os
import shlex
import shutil
import subprocess

_TIMEOUT = 120  # seconds


class FirewallError(OSError):
    """Signals that the firewall could not be read or changed."""


def run_command(command: str) -> str:
    """Run a command line without a shell, and return its output. Raises FirewallError."""
    try:
        result = subprocess.run(
            shlex.split(command),
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            errors="replace",
            env={**os.environ, "LC_ALL": "C"},
            timeout=_TIMEOUT,
            check=False,
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise FirewallError(f"`{command}` failed: {error}") from None
    if result.returncode:
        raise FirewallError(f"`{command}` failed: {' '.join((result.stderr or result.stdout).split())}")
    return result.stdout


def query_if_available(command: str) -> str:
    """Return the output of a query, or "" if its firewall is not installed, not running or not supported by the kernel."""
    if not shutil.which(command.split(maxsplit=1)[0]):
        return ""
    try:
        return run_command(command)
    except FirewallError:
        return ""
