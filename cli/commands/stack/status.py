"""Implements `shoal status`."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

import click

from cli.api.errors import ApiError, SilentExit, StackNotDeployed
from cli.flags.command import ShoalCommand
from cli.names.arguments import name_argument
from cli.session import CliSession
from cli.show.status_report import StatusReport
from cli.show.style import should_use_color
from cli.stack.deployed.node import DeployTargetNode
from cli.stack.options import project_options, project_options_from
from cli.stack.selection import select_stack
from cli.stack.watch.addresses import service_addresses
from cli.stack.watch.status import STATUS_PATH
from common.reasons import ErrorCode

if TYPE_CHECKING:
    from common.responses.status import ServiceStatusJson, StatusJson

_EXIT_CODES = {"error": 1, "warning": 2}


@click.command(
    cls=ShoalCommand,
    usage="[STACK]",
    examples=["shoal status", "shoal status --all", "shoal status --json shop | jq .Problems"],
)
@project_options
@click.option("-a", "--all", "whole_cluster", is_flag=True, help="Show the whole cluster, even inside a project")
@click.option("--no-trunc", is_flag=True, help="Show everything, even if it does not fit one screen")
@click.option("--json", "as_json", is_flag=True, help="Print the status as JSON")
@name_argument("STACK", required=False, default=None)
@click.pass_obj
def status(
    session: CliSession, /, whole_cluster: bool, no_trunc: bool, as_json: bool, name: str | None, **given: Any
) -> None:
    """Shows the services and their addresses, the last deploy, replication lag, backups, and problems with their remedies.

    Without STACK, shows the project in the current directory, or else the whole cluster. Exits with 0 if no problem is known, 1 if
    something does not work, and 2 if there are only warnings or a service is still starting.
    """
    if whole_cluster and (name or project_options_from(session, given).name):
        raise click.UsageError("--all cannot be combined with a stack name")
    stack = "" if whole_cluster else select_stack(session, name, given)
    try:
        report: StatusJson = session.client.get(STATUS_PATH, requests=True, stack=stack)
    except ApiError as error:
        if error.code == ErrorCode.NO_SUCH_STACK:
            raise StackNotDeployed(stack) from None
        raise

    if as_json:
        print(json.dumps(report, indent=2, ensure_ascii=False))
    else:
        node = DeployTargetNode(session.client)
        addresses = {service["Name"]: _addresses(node, service) for service in report["Services"]}
        print(*StatusReport(report, addresses, trunc=not no_trunc, color=should_use_color()).lines(), sep="\n")
    if exit_code := _EXIT_CODES.get(report["Level"]):
        raise SilentExit(exit_code)


def _addresses(node: DeployTargetNode, service: ServiceStatusJson) -> list[str]:
    return [*service_addresses(node, {**service, "Endpoint": {"Ports": service["Ports"]}})]
