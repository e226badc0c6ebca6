"""Stops a command that would abandon the only copy of some data, and prints the daemon's other warnings about data."""

from __future__ import annotations

import sys
from collections.abc import Iterable, Mapping, Sequence
from http import HTTPStatus
from typing import TYPE_CHECKING, Any

from cli.api.client import DaemonClient
from cli.api.errors import ApiError
from cli.consent import require_consent
from cli.escape import escape_control_chars

if TYPE_CHECKING:
    from common.responses.nodes import DataLossWarningsJson, InitResultJson


def require_consent_to_losses(
    client: DaemonClient, plan_paths: Iterable[str], *, yes: bool, removed: Sequence[str] = ()
) -> list[str]:
    """Return the losses that the user has accepted, of those that each path reports. Raises Stopped or SilentExit.

    The copies on the `removed` nodes do not count.
    """
    losses = [loss for path in plan_paths for loss in _fetch_losses(client, path, removed)]
    require_consent(losses, yes=yes)
    return losses


def print_other_warnings(response: Mapping[str, Any] | None, accepted: Sequence[str]) -> None:
    warnings = (response or {}).get("Warnings") or ()
    print_data_loss_warnings(warning for warning in warnings if escape_control_chars(warning) not in accepted)


def force_new_cluster(client: DaemonClient, request: Mapping[str, Any]) -> InitResultJson:
    """Make the daemon the only manager. The result names the data that the other managers had."""
    response: InitResultJson | str = client.post("/swarm/init", {**request, "ForceNewCluster": True}, warnings="1")
    if isinstance(response, str):  # from Docker Engine
        return {"NodeID": response, "Warnings": []}
    return response


def print_data_loss_warnings(warnings: Iterable[str]) -> None:
    for warning in warnings:
        print(f"WARNING: {escape_control_chars(warning)}", file=sys.stderr)


def _fetch_losses(client: DaemonClient, path: str, removed: Sequence[str]) -> list[str]:
    try:
        plan: DataLossWarningsJson = client.get(path, remove=[*removed])
    except ApiError as error:
        if removed and error.status >= HTTPStatus.INTERNAL_SERVER_ERROR:  # a node can always leave, though
            raise
        return []  # Docker Engine lacks the endpoint, and the command reports a bad name
    return [escape_control_chars(warning) for warning in plan["Warnings"] if warning not in plan.get("Notes", ())]
