"""Implements `shoal node update`, `promote` and `demote`."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import click

from cli.api.client import DaemonClient
from cli.api.errors import ApiError, CliError
from cli.api.urls import object_path
from cli.commands.node.inspect import fetch_node
from cli.escape import echo, escape_control_chars
from cli.flags.command import ShoalCommand
from cli.flags.types import LABEL
from cli.names.arguments import name_argument, names_argument
from cli.provision.saved_context import refresh_context
from cli.session import CliSession
from cli.show.objects import for_each_name
from cli.stack.confirm.announce import announce_remote_target

Spec = dict[str, Any]


@click.command(
    cls=ShoalCommand,
    usage="NODE",
    examples=["shoal node update --availability drain node1", "shoal node update --label-add zone=a node1"],
)
@click.option(
    "--availability",
    type=click.Choice(["active", "pause", "drain"]),
    help="Availability of the node: active, pause or drain",
)
@click.option("--label-add", multiple=True, type=LABEL, help="Add or replace a label, key=value")
@click.option("--label-rm", multiple=True, help="Remove a label")
@click.option("--role", type=click.Choice(["worker", "manager"]), help="Role of the node")
@name_argument("NODE")
@click.pass_obj
def update(
    session: CliSession,
    availability: str | None,
    label_add: tuple[tuple[str, str], ...],
    label_rm: tuple[str, ...],
    role: str | None,
    name: str,
) -> None:
    def apply_options(spec: Spec) -> None:
        labels = dict(spec.get("Labels") or {})
        for key in label_rm:
            if key not in labels:
                raise CliError(f"key {key} doesn't exist in node's labels")
            del labels[key]
        spec["Labels"] = {**labels, **dict(label_add)}
        spec["Availability"] = availability or spec["Availability"]
        spec["Role"] = role or spec["Role"]

    announce_remote_target(session, "Node", name)
    warnings = _fetch_drain_warnings(session.client, name) if availability == "drain" else []
    _update_node_spec(session.client, name, apply_options)
    for text in warnings:
        echo(f"WARNING: {escape_control_chars(text)}", err=True)
    print(name)


def _fetch_drain_warnings(client: DaemonClient, name: str) -> list[str]:
    from cli.provision.removal import fetch_node_data  # importing it is slow

    try:
        return fetch_node_data(client, fetch_node(client, name)["ID"], images=False).drain_stops
    except ApiError:  # Docker Engine lacks the endpoint, and the update reports any other cause
        return []


def _update_node_spec(client: DaemonClient, name: str, change: Callable[[Spec], None]) -> None:
    node = fetch_node(client, name)
    spec = dict(node["Spec"])
    change(spec)
    client.post(object_path("nodes", node["ID"], "update"), spec, version=node["Version"]["Index"])


@click.command(cls=ShoalCommand, usage="NODE [NODE...]")
@names_argument("NODE")
@click.pass_obj
def promote(session: CliSession, names: tuple[str, ...]) -> None:
    for_each_name(names, lambda n: _set_role(session.client, n, "manager"), None)
    refresh_context(session.context_name)


@click.command(cls=ShoalCommand, usage="NODE [NODE...]")
@names_argument("NODE")
@click.pass_obj
def demote(session: CliSession, names: tuple[str, ...]) -> None:
    announce_remote_target(session, "Node", *names)
    for_each_name(names, lambda n: _set_role(session.client, n, "worker"), None)


def _set_role(client: DaemonClient, name: str, role: str) -> None:
    if fetch_node(client, name)["Spec"]["Role"] == role:
        print(f"Node {name} is already a {role}.")
        return
    _update_node_spec(client, name, lambda spec: spec.update(Role=role))
    print(
        f"Node {name} promoted to a manager in the swarm."
        if role == "manager"
        else f"Manager {name} demoted in the swarm."
    )
