"""Implements `shoal web hostnames`."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from cli.api.urls import CLUSTER_PATH, object_path
from cli.escape import echo, escape_control_chars
from cli.flags.command import ShoalCommand
from cli.flags.shared import list_format_option, quiet_option
from cli.names.arguments import name_argument
from cli.names.project_services import fetch_service
from cli.session import CliSession
from cli.show.listing import ColumnsOf, print_list, raw_fields

if TYPE_CHECKING:
    from common.responses.web import HostnameListJson, ListedHostnameJson

COLUMNS: ColumnsOf[ListedHostnameJson] = {
    "Hostname": ("HOSTNAME", lambda entry: escape_control_chars(entry["Hostname"])),
    "State": ("STATE", lambda entry: entry["State"]),
    "Certificate": ("CERTIFICATE", lambda entry: f"until {entry['Until'][:10]}" if entry["Until"] else ""),
    "Reason": ("REASON", lambda entry: escape_control_chars(entry["Reason"])),
}


@click.command(
    cls=ShoalCommand,
    usage="[OPTIONS] SERVICE",
    examples=["shoal web hostnames web", "shoal web hostnames --refresh web"],
)
@click.option("--refresh", is_flag=True, help="Poll the service's list first")
@list_format_option
@quiet_option
@name_argument("SERVICE")
@click.pass_obj
def hostnames(session: CliSession, refresh: bool, form: str, quiet: bool, name: str) -> None:
    """STATE is active, pending, failed or ignored."""
    client = session.client
    path = CLUSTER_PATH + object_path("services", fetch_service(client, name)["ID"], "hostnames")
    if refresh:
        client.post(f"{path}/refresh")

    listing: HostnameListJson = client.get(path)
    print_list(
        listing["Hostnames"],
        COLUMNS,
        [*COLUMNS],
        form=form,
        quiet="Hostname" if quiet else "",
        raw=raw_fields(Certificate="Until"),
        minor=("Certificate",),
    )
    if listing["Error"]:
        echo(f"WARNING: cannot poll service {name}: {listing['Error']}", err=True)
