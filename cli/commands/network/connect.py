"""Implements `shoal network connect` and `disconnect`."""

from __future__ import annotations

import click

from cli.api.urls import object_path
from cli.flags.command import ShoalCommand
from cli.flags.field import build_request_body, pairs_to_dict, request_field_list_option, request_field_option
from cli.flags.types import PAIR
from cli.names.arguments import name_argument
from cli.session import CliSession
from cli.stack.confirm.announce import announce_remote_target

_IPAM = "EndpointConfig.IPAMConfig"


@click.command(cls=ShoalCommand, usage="NETWORK CONTAINER", examples=["shoal network connect --alias db back postgres"])
@request_field_list_option("EndpointConfig.Aliases", "--alias", help="Add a network-scoped alias for the container")
@request_field_list_option(
    "EndpointConfig.DriverOpts", "--driver-opt", type=PAIR, shape=pairs_to_dict, help="Driver option"
)
@request_field_option(
    "EndpointConfig.GwPriority",
    "--gw-priority",
    type=int,
    help="Priority; the network with the highest one provides the default gateway",
)
@request_field_option(f"{_IPAM}.IPv4Address", "--ip", help="IPv4 address")
@request_field_option(f"{_IPAM}.IPv6Address", "--ip6", help="IPv6 address")
@request_field_list_option("EndpointConfig.Links", "--link", help="Link to another container")
@request_field_list_option(f"{_IPAM}.LinkLocalIPs", "--link-local-ip", help="Link-local address")
@name_argument("NETWORK")
@name_argument("CONTAINER", "container")
@click.pass_obj
def connect(session: CliSession, /, name: str, container: str, **_: object) -> None:
    request = {"Container": container, **build_request_body(click.get_current_context())}
    announce_remote_target(session, "Target", container)
    session.client.post(object_path("networks", name, "connect"), request)


@click.command(cls=ShoalCommand, usage="NETWORK CONTAINER")
@click.option("-f", "--force", is_flag=True, help="Disconnect even if the container no longer exists")
@name_argument("NETWORK")
@name_argument("CONTAINER", "container")
@click.pass_obj
def disconnect(session: CliSession, force: bool, name: str, container: str) -> None:
    announce_remote_target(session, "Target", container)
    session.client.post(object_path("networks", name, "disconnect"), {"Container": container, "Force": force})
