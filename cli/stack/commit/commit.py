"""Commits a deployment, as the options of its command require."""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple

from cli.api.errors import CliError
from cli.compose.diagnostics import EXIT_INVALID_COMPOSE
from cli.names.actions import request_start
from cli.stack.commit.request import DeploymentBody, send_deployment
from cli.stack.deployed.node import DeployTargetNode
from cli.stack.deployed.stack import DeployedStack

if TYPE_CHECKING:
    from common.responses.plans import Plan, Step


class CommitOptions(NamedTuple):
    """Holds what a command adds to its request.

    - `fields`: further fields of the Deployment.
    - `body`: the whole request, for a command that encodes its own.
    - `one_off`: see send_deployment().
    """

    fields: Mapping[str, Any] = {}
    body: DeploymentBody | None = None
    one_off: Mapping[str, bool | str] | None = None
    no_start: bool = False
    asks_about_tags: bool = False
    exit_code: int = EXIT_INVALID_COMPOSE


def commit_deployment(
    node: DeployTargetNode, stack: DeployedStack, body: DeploymentBody, options: CommitOptions
) -> Plan:
    """Send the deployment and return its plan. The services that --no-recreate keeps are only started."""
    plan: Plan = {"Name": stack.name, "Changed": False, "Steps": [], "Notes": []}
    if project := stack.sent_project:
        send = partial(send_deployment, node, project, exit_code=options.exit_code, one_off=options.one_off)
        if options.no_start:
            body = {**body, "NoStart": True}
            if not send(body, stack.path_plan, dry_run=True).get("NoStart"):
                raise CliError("the cluster runs an older release, which would start the services: upgrade it first")
        plan = send(body, stack.path_plan)

    kept = [*stack.kept_services.values()]
    for service in kept:
        step: Step = {"Kind": "service", "Name": service["Spec"]["Name"], "Action": "keep"}
        if service.get("Stopped") and not options.no_start:
            step |= {"Action": "update", "Fields": [{"Name": "state", "Old": "stopped", "New": "running"}]}
            plan["Changed"] = True
        plan["Steps"].append(step)
    if kept and not options.no_start:
        request_start(node.client, kept)
    return plan
