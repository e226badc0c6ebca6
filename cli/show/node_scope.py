"""Points out that a list covers only one of a cluster's nodes."""

from __future__ import annotations

import sys

from cli.api.address import Endpoint
from cli.api.client import DaemonClient
from cli.api.errors import CliError
from cli.escape import echo, escape_control_chars

_INFO_TIMEOUT = 0.5  # seconds; a manager without a quorum may respond slowly


def print_single_node_hint(endpoint: Endpoint, objects: str) -> None:
    """Print the hint to stderr if the output is a terminal and the daemon manages several nodes."""
    if sys.stdout.isatty() and (hint := format_single_node_hint(endpoint, objects)):
        echo(hint, err=True)


def format_single_node_hint(endpoint: Endpoint, objects: str, advice: str = "Add --cluster for all nodes.") -> str:
    """Return "" unless the daemon manages several nodes."""
    try:
        info = DaemonClient(endpoint, timeout=_INFO_TIMEOUT).get("/info")
    except (CliError, OSError):
        return ""  # the list is useful without the hint

    if (info.get("Swarm") or {}).get("Nodes", 0) <= 1:
        return ""
    return f"Showing {objects} on {escape_control_chars(info['Name'])} only. {advice}"
