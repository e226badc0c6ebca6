"""Selects a daemon from a context that lists several managers."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from typing import Any

from cli.api.address import Endpoint
from cli.api.client import DaemonClient
from cli.api.errors import ApiError, ConnectError
from cli.escape import escape_controls_keep_newlines

PROBE_TIMEOUT = 20.0  # seconds, including the SSH login


def select_manager(endpoints: Sequence[Endpoint]) -> Endpoint:
    """Return the first working manager, or else the first daemon that responds, so that it can be repaired. Raises ConnectError."""
    problems: list[str] = []
    responding: list[Endpoint] = []
    for endpoint in endpoints:
        try:
            problem = _probe_manager(endpoint)
        except ConnectError as error:
            problems.append(error.message)
            continue
        if not problem:
            _report_selection(endpoint, problems)
            return endpoint
        problems.append(f"{endpoint.url} {problem}")
        responding.append(endpoint)
    if not responding:
        raise ConnectError("\n  ".join(["none of the context's managers responds:", *problems]))
    _report_selection(responding[0], problems)
    return responding[0]


def _probe_manager(endpoint: Endpoint) -> str:
    """Return why a daemon cannot manage its cluster, or "". Raises ConnectError."""
    try:
        info = DaemonClient(endpoint, timeout=PROBE_TIMEOUT).get("/info")
    except ApiError as error:
        return "" if error.status in (401, 403) else f"failed: {error.reason}"  # the others would deny this user too
    swarm: dict[str, Any] = (info or {}).get("Swarm") or {}
    if swarm.get("Error"):
        return f"is unavailable: {swarm['Error']}"
    if not swarm.get("ControlAvailable"):
        return "is not a manager"
    has_cluster_ca = ((swarm.get("Cluster") or {}).get("TLSInfo") or {}).get("TrustRoot")
    return "" if has_cluster_ca else "is not part of a cluster"


def _report_selection(selected: Endpoint, problems: list[str]) -> None:
    if problems:
        lines = [*(f"Warning: {problem}" for problem in problems), f"Using {selected.url}"]
        print(escape_controls_keep_newlines("\n".join(lines)), file=sys.stderr)
