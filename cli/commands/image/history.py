"""Implements `shoal history`."""

from __future__ import annotations

import click

from cli.api.urls import image_api_path
from cli.commands.image.ls import raw_image_fields
from cli.flags.command import ShoalCommand
from cli.flags.shared import list_format_option, no_trunc_option, quiet_option
from cli.names.arguments import name_argument
from cli.session import CliSession
from cli.show.listing import Columns, print_list
from cli.show.units import ellipsize, format_age, format_local_time, short_id
from common.text.sizes import format_size

DEFAULT_COLUMNS = ["ID", "CreatedSince", "CreatedBy", "Size", "Comment"]


@click.command(cls=ShoalCommand, usage="IMAGE", examples=["shoal history --no-trunc web"])
@list_format_option
@click.option(
    "-H", "--human", is_flag=True, default=True, help="Print sizes and dates in human-readable format (default true)"
)
@no_trunc_option
@quiet_option
@name_argument("IMAGE")
@click.pass_obj
def history(session: CliSession, form: str, human: bool, no_trunc: bool, quiet: bool, name: str) -> None:
    layers = session.client.get(image_api_path(name, "history"))
    print_list(
        layers,
        _columns(not no_trunc, human),
        DEFAULT_COLUMNS,
        form=form,
        quiet="ID" if quiet else "",
        trunc=not no_trunc,
        minor=("Comment",),
        raw=raw_image_fields,
    )


def _columns(trunc: bool, human: bool) -> Columns:
    return {
        "ID": ("IMAGE", lambda h: short_id(h["Id"]) if trunc else h["Id"]),
        "CreatedSince": ("CREATED", lambda h: format_age(h["Created"]) if human else format_local_time(h["Created"])),
        "CreatedAt": ("CREATED AT", lambda h: format_local_time(h["Created"])),
        "CreatedBy": ("CREATED BY", lambda h: _format_command(h["CreatedBy"], trunc)),
        "Size": ("SIZE", lambda h: format_size(h["Size"], 3) if human else str(h["Size"])),
        "Comment": ("COMMENT", lambda h: h.get("Comment") or ""),
    }


def _format_command(text: str, trunc: bool) -> str:
    line = text.replace("\t", " ")
    return ellipsize(line, 45) if trunc else line
