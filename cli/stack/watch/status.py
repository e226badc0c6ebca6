"""Fetches the managers' verdict on a stack, and warns about its problems after a deploy."""

from __future__ import annotations

import time
from collections.abc import Collection
from contextlib import suppress
from threading import Timer
from typing import TYPE_CHECKING

from cli.api.client import DaemonClient
from cli.api.errors import ApiError, CliError
from cli.escape import echo, escape_control_chars
from cli.show.request_counts import format_request_counts

if TYPE_CHECKING:
    from common.responses.status import StatusJson

STATUS_PATH = "/shoal/v1/cluster/status"
STARTUP_TIME = 5.0  # seconds for applications to open their ports
REQUEST_CHECK_TIMEOUT = 20.0  # seconds to wait for the verdict on requests that are failing
REQUEST_POLL_INTERVAL = 1.0  # seconds
FOREGROUND_POLL_INTERVAL = 10.0  # seconds
_REACHABILITY_CHECKS = ("port", "route", "proxy", "dns", "certificate")


def warn_about_unreachable_services(client: DaemonClient, stack: str, names: Collection[str]) -> list[str]:
    """Print and return why clients cannot use the named services although their tasks run. `names` include the stack's prefix.

    Failing requests are reported for the whole stack, because a change to one service can break the route of another.
    """
    status = _fetch_verdict(client, stack=stack)
    return _print_warnings(status, names) if status else []


def report_release(client: DaemonClient, stack: str, names: Collection[str]) -> list[str]:
    """Print the request counts, and then act like `warn_about_unreachable_services`."""
    status = _fetch_verdict(client, requests=True, stack=stack)
    if status is None:
        return []
    for line in format_request_counts(status):
        echo(line, err=True)
    return _print_warnings(status, names)


def _print_warnings(status: StatusJson, names: Collection[str]) -> list[str]:
    warnings = _format_warnings(status, names)
    for warning in warnings:
        echo(warning, err=True)
    return warnings


def _fetch_status(client: DaemonClient, **query: object) -> StatusJson:
    status: StatusJson = client.get(STATUS_PATH, **query)
    return status


def _fetch_verdict(client: DaemonClient, **query: object) -> StatusJson | None:
    try:
        return _wait_for_request_verdict(client, query)
    except ApiError:
        return None  # the stack may have been removed; the deploy itself has succeeded


def _wait_for_request_verdict(client: DaemonClient, query: dict[str, object]) -> StatusJson:
    deadline = client.clock.monotonic() + REQUEST_CHECK_TIMEOUT
    status = _fetch_status(client, **query)
    if status["CheckingRequests"]:
        echo(f"Requests have been failing; waiting up to {REQUEST_CHECK_TIMEOUT:.0f}s for them to recover", err=True)
    while status["CheckingRequests"] and client.clock.monotonic() < deadline:
        client.clock.sleep(REQUEST_POLL_INTERVAL)
        status = _fetch_status(client, **query)
    return status


def _format_warnings(status: StatusJson, names: Collection[str]) -> list[str]:
    warnings = []
    for problem in (*status["Problems"], *status["Notices"]):
        is_unreachable = problem["Subject"] in names and problem["Check"] in _REACHABILITY_CHECKS
        is_node_proxy = problem["Check"] == "proxy" and problem["SubjectType"] == "node"
        if is_unreachable or is_node_proxy or problem["Check"] in ("firewall", "requests", "files", "logs"):
            remedy = f"; {problem['Remedy']}" if problem["Remedy"] else ""
            warnings.append(escape_control_chars(f"WARNING: {problem['Text']}{remedy}"))
    return warnings


def warn_once_started(client: DaemonClient, stack: str, names: Collection[str]) -> None:
    """Print the same warnings from a background thread once the applications have started, and later if requests begin to fail."""
    timer = Timer(STARTUP_TIME, warn_until_disconnected, (client, stack, names))
    timer.daemon = True
    timer.start()


def warn_until_disconnected(client: DaemonClient, stack: str, names: Collection[str]) -> None:
    with suppress(CliError):  # the foreground reports a lost connection
        printed = report_release(client, stack, names)
        while True:
            time.sleep(FOREGROUND_POLL_INTERVAL)
            try:
                current = _format_warnings(_fetch_status(client, stack=stack), names=())
            except ApiError:
                continue  # the managers may be electing a leader

            for warning in current:
                if warning not in printed:
                    echo(warning, err=True)
            printed = current
