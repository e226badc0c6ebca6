"""Applies the check for another repository (cli/stack/checks/takeover.py) to the commands that stop or remove services."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

from cli.api.client import DaemonClient
from cli.consent import require_consent
from cli.names.services import Service, compose_service_name
from cli.stack.checkout.repository import describe_git_failure
from cli.stack.checks.takeover import describe_takeovers
from cli.stack.deployed.node import DeployTargetNode
from cli.stack.deployed.stack import is_own_development_stack

if TYPE_CHECKING:
    from cli.stack.service_selection import ServiceSelector


def confirm_takeover(
    client: DaemonClient, stack: str, selector: ServiceSelector, services: Iterable[Service], verb: str, *, yes: bool
) -> None:
    """Call it before the command would `verb` those of the `services` that its files cover."""
    if selector.files is None:
        return
    identity = selector.files["Project"]
    directory = identity["Directory"]
    keys = {*map(compose_service_name, services)}.difference(selector.selection["Others"])
    harms = describe_takeovers(selector.selection, stack, directory, keys, verb, describe_git_failure(identity))
    if not harms:
        return

    node = DeployTargetNode(client)
    if not is_own_development_stack(node, node.fetch_stack_summary(stack), directory):
        require_consent(harms, yes=yes)
