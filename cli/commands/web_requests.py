"""Implements `shoal web requests`, which lists the latest slow and failed requests of all nodes."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import click

from cli.api.errors import CliError
from cli.commands.web import WEB_PATH, parse_hostname
from cli.escape import echo, escape_control_chars
from cli.flags.command import ShoalCommand
from cli.flags.shared import list_format_option, no_trunc_option
from cli.flags.types import TIMESTAMP
from cli.session import CliSession
from cli.show.listing import ColumnsOf, print_list, raw_fields
from cli.show.units import format_timestamp_age, short_id

if TYPE_CHECKING:
    from common.responses.web import NotableRequestJson, NotableRequestsJson

COLUMNS: ColumnsOf[NotableRequestJson] = {
    "Time": ("TIME", lambda request: format_timestamp_age(request["Time"])),
    "Count": ("COUNT", lambda request: str(request.get("Count", 1))),
    "Route": ("ROUTE", lambda request: request["Route"]),
    "Method": ("METHOD", lambda request: escape_control_chars(request["Method"])),
    "Path": ("PATH", lambda request: escape_control_chars(request["Path"]) or "(other paths)"),
    "Status": ("STATUS", lambda request: str(request["Status"])),
    "Duration": ("DURATION", lambda request: f"{request['Seconds']:.2f}s"),
    "Service": ("SERVICE", lambda request: request["Service"]),
    "Task": ("TASK", lambda request: short_id(request["TaskID"])),
    "Node": ("NODE", lambda request: request["Node"]),
    "Cause": ("CAUSE", lambda request: request["Cause"]),
}


@click.command(
    cls=ShoalCommand,
    usage="[HOSTNAME]",
    examples=["shoal web requests", "shoal web requests --since 12h --status 5xx --path /api shop.example.com"],
)
@click.option("--path", "prefix", metavar="PREFIX", help="Only show paths that begin with this text")
@click.option("--since", type=TIMESTAMP, help="Show requests since a timestamp or a relative time (42m, 3d)")
@click.option("--status", multiple=True, help="Only show this status (502) or class (5xx)")
@click.option("--until", type=TIMESTAMP, help="Show requests before a timestamp or a relative time")
@list_format_option
@no_trunc_option
@click.argument("hostname", default="")
@click.pass_obj
def requests(session: CliSession, /, form: str, no_trunc: bool, hostname: str, **selection: Any) -> None:
    """Lists 5xx responses, and requests that waited more than a second.

    A row counts equal requests, and shows the latest one. NODE is the node whose proxy received it.
    """
    selection["status"] = ",".join(selection["status"])
    response: NotableRequestsJson = session.client.get(
        f"{WEB_PATH}/requests", host=parse_hostname(hostname), **selection
    )
    if any(selection.values()) and "Total" not in response:
        raise CliError("filtering requests needs Shoal 0.9.0, but the daemon is older: upgrade it, or omit the filters")

    print_list(
        response["Requests"],
        COLUMNS,
        [*COLUMNS],
        form=form,
        trunc=not no_trunc,
        raw=raw_fields(Time="Time", Count="Count", Status="Status", Duration="Seconds", Task="TaskID"),
        minor=("Node", "Service", "Method"),
    )
    if missing := escape_control_chars(", ".join(response["Missing"])):
        echo(f"WARNING: the list omits nodes that are unreachable: {missing}", err=True)
