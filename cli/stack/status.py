"""Fetches the managers' verdict on a stack, and warns about its problems after a deploy."""

from __future__ import annotations

from collections.abc import Collection
from contextlib import suppress
from threading import Timer

from cli.api.client import DaemonClient
from cli.api.errors import ApiError, CliError
from cli.escape import echo, escape_control_chars

STATUS_PATH = "/shoal/v1/cluster/status"
STARTUP_TIME = 5.0  # seconds for applications to open their ports
_REACHABILITY_CHECKS = ("port", "route", "proxy", "dns", "certificate")


def warn_about_unreachable_services(client: DaemonClient, stack: str, names: Collection[str]) -> None:
    """Print why clients cannot reach the named services although their tasks run. `names` include the stack's prefix."""
    try:
        problems = client.get(STATUS_PATH, stack=stack)["Problems"]
    except ApiError:
        return  # an earlier release lacks the endpoint, or the stack was removed; the deploy itself has succeeded
    for problem in problems:
        is_unreachable = problem["Subject"] in names and problem["Check"] in _REACHABILITY_CHECKS
        if is_unreachable or problem["Check"] == "firewall":
            remedy = f"; {problem['Remedy']}" if problem["Remedy"] else ""
            echo(escape_control_chars(f"WARNING: {problem['Text']}{remedy}"), err=True)


def warn_once_started(client: DaemonClient, stack: str, names: Collection[str]) -> None:
    """Print the same warnings from a background thread, after the applications have had time to start."""

    def warn() -> None:
        with suppress(CliError):  # the foreground reports a lost connection
            warn_about_unreachable_services(client, stack, names)

    timer = Timer(STARTUP_TIME, warn)
    timer.daemon = True
    timer.start()
