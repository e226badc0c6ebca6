"""Runs a command that may abandon data. A user on a terminal confirms it first, and a script gets warnings."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterable, Mapping
from typing import TYPE_CHECKING, Any

import click

from cli.api.client import DaemonClient
from cli.api.errors import ApiError
from cli.escape import escape_control_chars
from cli.show.prompt import confirm, is_interactive

if TYPE_CHECKING:
    from common.responses.nodes import DataLossWarningsJson, InitResultJson

yes_option = click.option("-y", "--yes", is_flag=True, help="Do not ask for confirmation if data would be lost")


def run_with_data_loss_check(client: DaemonClient, plan_path: str, action: Callable[[], Any], *, yes: bool) -> None:
    """Run `action`, whose response lists warnings, as does a GET of `plan_path`. Raises SilentExit if the user declines."""
    confirmed = _plan_warnings(client, plan_path) if is_interactive() and not yes else []
    if confirmed:
        confirm(
            False,
            "This abandons data:" + "".join(f"\n  - {escape_control_chars(text)}" for text in confirmed),
            "Nothing was changed.",
        )
    warnings = (action() or {}).get("Warnings") or ()
    print_data_loss_warnings(warning for warning in warnings if warning not in confirmed)


def force_new_cluster(client: DaemonClient, request: Mapping[str, Any]) -> InitResultJson:
    """Make the daemon the only manager. The result names the data that the other managers had."""
    response: InitResultJson | str = client.post("/swarm/init", {**request, "ForceNewCluster": True}, warnings="1")
    if isinstance(response, str):  # from Docker Engine
        return {"NodeID": response, "Warnings": []}
    return response


def print_data_loss_warnings(warnings: Iterable[str]) -> None:
    for warning in warnings:
        print(f"WARNING: {escape_control_chars(warning)}", file=sys.stderr)


def _plan_warnings(client: DaemonClient, path: str) -> list[str]:
    try:
        plan: DataLossWarningsJson = client.get(path)
        return plan["Warnings"]
    except ApiError:  # Docker Engine lacks the endpoint, and the action reports any other error
        return []
