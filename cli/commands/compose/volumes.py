"""Implements `shoal compose volumes`."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from cli.commands.volume.manage import CLUSTER_COLUMNS, CLUSTER_VOLUMES_PATH
from cli.flags.command import ShoalCommand
from cli.flags.shared import list_format_option
from cli.names.arguments import names_argument
from cli.session import CliSession
from cli.show.listing import print_list
from cli.stack.current import find_project_services

if TYPE_CHECKING:
    from common.responses.volumes import ClusterVolumeJson


@click.command(cls=ShoalCommand, usage="[SERVICE...]", examples=["shoal compose volumes -q db"])
@list_format_option
@click.option("-q", "--quiet", is_flag=True, help="Only show volume names")
@names_argument("SERVICE", required=False)
@click.pass_obj
def volumes(session: CliSession, form: str, quiet: bool, names: tuple[str, ...]) -> None:
    services = {service["Spec"]["Name"] for service in find_project_services(session, names, skip_undeployed=True)}
    listed: list[ClusterVolumeJson] = session.client.get(f"/{CLUSTER_VOLUMES_PATH}")
    used = [volume for volume in listed if services.intersection(volume["Services"])]
    print_list(used, CLUSTER_COLUMNS, ["Name", "Nodes", "Services"], form=form, quiet="Name" if quiet else "")
