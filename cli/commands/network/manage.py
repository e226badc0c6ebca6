"""Implements `shoal network ls`, `inspect`, `rm` and `prune`."""

from __future__ import annotations

import click

from cli.api.urls import object_path
from cli.flags.command import ShoalCommand
from cli.flags.shared import (
    filter_option,
    force_option,
    format_option,
    list_format_option,
    no_trunc_option,
    quiet_option,
)
from cli.names.arguments import names_argument
from cli.session import CliSession
from cli.show.listing import Columns, format_labels, print_list
from cli.show.objects import print_objects, remove_each
from cli.show.prompt import confirm
from cli.show.units import short_id
from cli.stack.confirm.announce import announce_remote_target


@click.command(cls=ShoalCommand, examples=["shoal network ls -f driver=bridge"])
@filter_option("driver=bridge, name=front, label=key, scope=local, type=custom")
@list_format_option
@no_trunc_option
@quiet_option
@click.pass_obj
def ls(session: CliSession, filters: dict[str, list[str]], form: str, no_trunc: bool, quiet: bool) -> None:
    networks = sorted(session.client.get("/networks", filters=filters), key=lambda n: n["Name"])
    visible = ["ID", "Name", "Driver", "Scope"]
    print_list(
        networks,
        network_list_columns(not no_trunc),
        visible,
        form=form,
        quiet="ID" if quiet else "",
        trunc=not no_trunc,
    )


def network_list_columns(trunc: bool) -> Columns:
    return {
        "ID": ("NETWORK ID", lambda n: short_id(n["Id"]) if trunc else n["Id"]),
        "Name": ("NAME", lambda n: n["Name"]),
        "Driver": ("DRIVER", lambda n: n["Driver"]),
        "Scope": ("SCOPE", lambda n: n["Scope"]),
        "IPv4": ("IPV4", lambda n: str(n.get("EnableIPv4", True)).lower()),
        "IPv6": ("IPV6", lambda n: str(n.get("EnableIPv6", False)).lower()),
        "Internal": ("INTERNAL", lambda n: str(n.get("Internal", False)).lower()),
        "Labels": ("LABELS", lambda n: format_labels(n.get("Labels"))),
        "CreatedAt": ("CREATED AT", lambda n: n["Created"]),
    }


@click.command(cls=ShoalCommand, usage="NETWORK [NETWORK...]")
@format_option
@click.option("-v", "--verbose", is_flag=True, help="Also show the tasks of services that use the network")
@names_argument("NETWORK")
@click.pass_obj
def inspect(session: CliSession, form: str, verbose: bool, names: tuple[str, ...]) -> None:
    print_objects(names, lambda n: session.client.get(object_path("networks", n), verbose=verbose or None), form)


@click.command(cls=ShoalCommand, usage="NETWORK [NETWORK...]")
@click.option("-f", "--force", is_flag=True, help="Do not fail if the network does not exist")
@names_argument("NETWORK")
@click.pass_obj
def rm(session: CliSession, force: bool, names: tuple[str, ...]) -> None:
    announce_remote_target(session, "Network", *names)
    remove_each(names, lambda n: session.client.delete(object_path("networks", n)), force)


@click.command(cls=ShoalCommand)
@filter_option("until=24h, label=key", "--filter")
@force_option
@click.pass_obj
def prune(session: CliSession, filters: dict[str, list[str]], force: bool) -> None:
    announce_remote_target(session, "Unused networks")
    confirm(force, "This will remove all custom networks not used by at least one container.")
    report = session.client.post("/networks/prune", filters=filters)
    if report.get("NetworksDeleted"):
        print("Deleted Networks:", *report["NetworksDeleted"], sep="\n")
