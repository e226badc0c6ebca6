"""Implements `shoal node inspect`."""

from __future__ import annotations

from typing import Any

import click

from cli.api.client import DaemonClient
from cli.api.urls import object_path
from cli.flags.command import ShoalCommand
from cli.flags.shared import format_option
from cli.names.arguments import names_argument
from cli.session import CliSession
from cli.show.listing import format_labels
from cli.show.objects import print_objects
from common.text.sizes import format_binary_size


@click.command(cls=ShoalCommand, usage="self|NODE [NODE...]", examples=["shoal node inspect self --pretty"])
@format_option
@click.option("--pretty", is_flag=True, help="Print the information in a human-friendly format")
@names_argument("NODE")
@click.pass_obj
def inspect(session: CliSession, form: str, pretty: bool, names: tuple[str, ...]) -> None:
    if pretty and form:
        raise click.UsageError("conflicting options: --format and --pretty")
    print_objects(names, lambda n: fetch_node(session.client, n), form, _pretty_lines if pretty else None)


def fetch_node(client: DaemonClient, name: str) -> Any:
    """Fetch a node by name or ID. "self" is the node that serves the request."""
    return client.get(object_path("nodes", local_node_id(client) if name == "self" else name))


def local_node_id(client: DaemonClient) -> str:
    return str(client.get("/info")["Swarm"].get("NodeID") or "self")


def _pretty_lines(node: dict[str, Any]) -> list[str]:
    description = node["Description"]
    resources = description.get("Resources") or {}
    platform = description.get("Platform") or {}
    lines = [
        f"ID:\t\t\t{node['ID']}",
        f"Labels:\t\t\t{format_labels(node['Spec'].get('Labels'))}",
        f"Hostname:\t\t{description['Hostname']}",
        f"Role:\t\t\t{node['Spec']['Role']}",
        "Status:",
        f" State:\t\t\t{node['Status']['State'].capitalize()}",
        *([f" Message:\t\t{node['Status']['Message']}"] if node["Status"].get("Message") else []),
        f" Availability:\t\t{node['Spec']['Availability'].capitalize()}",
        f" Address:\t\t{node['Status'].get('Addr', '')}",
        "Platform:",
        f" Operating System:\t{platform.get('OS', '')}",
        f" Architecture:\t\t{platform.get('Architecture', '')}",
        "Resources:",
        f" CPUs:\t\t\t{resources.get('NanoCPUs', 0) / 1e9:g}",
        f" Memory:\t\t{format_binary_size(resources.get('MemoryBytes', 0))}",
    ]
    generic = [spec for resource in resources.get("GenericResources") or () for spec in resource.values()]
    if generic:
        lines.append(" Generic:\t\t" + ", ".join(f"{spec['Kind']}={spec['Value']}" for spec in generic))
    if description.get("Devices"):
        lines.append(f" Devices:\t\t{', '.join(description['Devices'])}")
    manager = node.get("ManagerStatus")
    if manager:
        leader = "Yes" if manager.get("Leader") else "No"
        lines += ["Manager Status:", f" Address:\t\t{manager.get('Addr', '')}"]
        lines += [f" Raft Status:\t\t{manager.get('Reachability', '').capitalize()}", f" Leader:\t\t{leader}"]
    engine = description.get("Engine") or {}
    lines.append(f"Engine Version:\t\t{engine.get('EngineVersion', '')}")
    lines += (
        ["Engine Labels:", *(f" - {k}={v}" for k, v in sorted(engine["Labels"].items()))]
        if engine.get("Labels")
        else []
    )
    return lines
