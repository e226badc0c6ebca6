"""Implements `shoal service maintenance`."""

from __future__ import annotations

import click

from cli.api.urls import CLUSTER_PATH, object_path
from cli.escape import echo
from cli.flags.command import ShoalCommand
from cli.names.arguments import name_argument
from cli.names.project_services import fetch_service
from cli.session import CliSession
from cli.stack.confirm.announce import announce_remote_target


@click.command(
    cls=ShoalCommand,
    usage="on|off SERVICE",
    examples=["shoal service maintenance on web", "shoal service maintenance off web"],
)
@click.argument("state", type=click.Choice(["on", "off"]))
@name_argument("SERVICE")
@click.pass_obj
def maintenance(session: CliSession, state: str, name: str) -> None:
    """The service's routes respond with 503, and its tasks keep running. Deploys and rollbacks do not end it."""
    announce_remote_target(session, "Service", name)
    client = session.client
    enabled = state == "on"
    service = fetch_service(client, name)
    client.post(CLUSTER_PATH + object_path("services", service["ID"], "maintenance"), enabled=str(enabled).lower())
    client.get(f"{CLUSTER_PATH}/web/ready")  # a script's next command may start a migration
    print(name, flush=True)

    if enabled and service["Spec"].get("EndpointSpec", {}).get("Ports"):
        echo(f"WARNING: the published ports of {name} stay open, because maintenance closes only routes", err=True)
    if not enabled and any(route.get("Maintenance") for route in service["Spec"].get("Web", ())):
        echo(f"WARNING: a route of {name} stays closed until you remove its option `maintenance`", err=True)
