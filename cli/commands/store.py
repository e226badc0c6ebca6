"""Implements `shoal secret` and `shoal config`, which share most of their code."""

from __future__ import annotations

import base64
from typing import Any

import click

from cli.api.client import DaemonClient
from cli.api.urls import object_path
from cli.flags.command import ShoalCommand
from cli.flags.field import build_request_body, pairs_to_dict, request_field_list_option, request_field_option
from cli.flags.shared import filter_option, format_option, list_format_option, quiet_option
from cli.flags.types import LABEL
from cli.names.arguments import name_argument, names_argument
from cli.session import CliSession
from cli.show.files import read_input_bytes
from cli.show.listing import Columns, format_labels, print_list, raw_fields
from cli.show.objects import for_each_name, print_objects
from cli.show.units import format_timestamp_age
from cli.stack.confirm.announce import announce_remote_target

COLUMNS: Columns = {
    "ID": ("ID", lambda s: s["ID"]),
    "Name": ("NAME", lambda s: s["Spec"]["Name"]),
    "Driver": ("DRIVER", lambda s: (s["Spec"].get("Driver") or {}).get("Name", "")),
    "CreatedAt": ("CREATED", lambda s: format_timestamp_age(s["CreatedAt"])),
    "UpdatedAt": ("UPDATED", lambda s: format_timestamp_age(s["UpdatedAt"])),
    "Labels": ("LABELS", lambda s: format_labels(s["Spec"].get("Labels"))),
}
_SECRET_COLUMNS = ["ID", "Name", "Driver", "CreatedAt", "UpdatedAt"]
_CONFIG_COLUMNS = ["ID", "Name", "CreatedAt", "UpdatedAt"]


@click.command(
    cls=ShoalCommand,
    usage="SECRET [FILE|-]",
    examples=["shoal secret create db-password ./password.txt", "openssl rand -hex 16 | shoal secret create key -"],
)
@request_field_option("Driver.Name", "-d", "--driver", help="Secret driver")
@request_field_list_option("Labels", "-l", "--label", type=LABEL, shape=pairs_to_dict, help="Label, key=value")
@request_field_option("Templating.Name", "--template-driver", help="Template driver")
@name_argument("SECRET")
@click.argument("source", metavar="[FILE|-]", required=False, default="")
@click.pass_obj
def secret_create(session: CliSession, /, name: str, source: str, **_: object) -> None:
    _create_object(session.client, "secrets", name, source)


@click.command(cls=ShoalCommand, usage="CONFIG FILE|-", examples=["shoal config create nginx.conf ./nginx.conf"])
@request_field_list_option("Labels", "-l", "--label", type=LABEL, shape=pairs_to_dict, help="Label, key=value")
@request_field_option("Templating.Name", "--template-driver", help="Template driver (golang)")
@name_argument("CONFIG")
@click.argument("source", metavar="FILE|-")
@click.pass_obj
def config_create(session: CliSession, /, name: str, source: str, **_: object) -> None:
    _create_object(session.client, "configs", name, source)


def _create_object(client: DaemonClient, kind: str, name: str, source: str) -> None:
    request: dict[str, Any] = {"Name": name, "Labels": {}, **build_request_body(click.get_current_context())}
    if source or "Driver" not in request:
        request["Data"] = base64.b64encode(read_input_bytes(source, f"the content of {name}")).decode()
    print(client.post(f"/{kind}/create", request)["ID"])


@click.command(cls=ShoalCommand, usage="SECRET [SECRET...]")
@format_option
@click.option("--pretty", is_flag=True, help="Print the information in a human-friendly format")
@names_argument("SECRET")
@click.pass_obj
def secret_inspect(session: CliSession, form: str, pretty: bool, names: tuple[str, ...]) -> None:
    print_objects(
        names, lambda n: session.client.get(object_path("secrets", n)), form, _pretty_lines if pretty else None
    )


@click.command(cls=ShoalCommand, usage="CONFIG [CONFIG...]")
@format_option
@click.option("--pretty", is_flag=True, help="Print the information and content in a human-friendly format")
@names_argument("CONFIG")
@click.pass_obj
def config_inspect(session: CliSession, form: str, pretty: bool, names: tuple[str, ...]) -> None:
    print_objects(
        names, lambda n: session.client.get(object_path("configs", n)), form, _pretty_lines if pretty else None
    )


def _pretty_lines(obj: dict[str, Any]) -> list[str]:
    spec = obj["Spec"]
    lines = [
        f"ID:\t\t{obj['ID']}",
        f"Name:\t\t{spec['Name']}",
        f"Labels:\t\t{format_labels(spec.get('Labels'))}",
        f"Created at:\t{obj['CreatedAt']}",
        f"Updated at:\t{obj['UpdatedAt']}",
    ]
    if spec.get("Data"):
        lines += ["Data:", *base64.b64decode(spec["Data"]).decode(errors="replace").split("\n")]
    return lines


@click.command(cls=ShoalCommand)
@filter_option("name=db-password, label=key")
@list_format_option
@quiet_option
@click.pass_obj
def secret_ls(session: CliSession, filters: dict[str, list[str]], form: str, quiet: bool) -> None:
    _list_objects(session.client, "/secrets", _SECRET_COLUMNS, filters, form, quiet)


@click.command(cls=ShoalCommand)
@filter_option("name=nginx.conf, label=key")
@list_format_option
@quiet_option
@click.pass_obj
def config_ls(session: CliSession, filters: dict[str, list[str]], form: str, quiet: bool) -> None:
    _list_objects(session.client, "/configs", _CONFIG_COLUMNS, filters, form, quiet)


def _list_objects(
    client: DaemonClient, path: str, visible: list[str], filters: dict[str, list[str]], form: str, quiet: bool
) -> None:
    objects = sorted(client.get(path, filters=filters), key=lambda s: s["Spec"]["Name"])
    print_list(
        objects,
        COLUMNS,
        visible,
        form=form,
        quiet="ID" if quiet else "",
        minor=("Driver", "UpdatedAt", "ID"),
        raw=raw_fields(CreatedAt="CreatedAt", UpdatedAt="UpdatedAt"),
    )


@click.command(cls=ShoalCommand, usage="SECRET [SECRET...]")
@names_argument("SECRET")
@click.pass_obj
def secret_rm(session: CliSession, names: tuple[str, ...]) -> None:
    announce_remote_target(session, "Secret", *names)
    for_each_name(names, lambda n: session.client.delete(object_path("secrets", n)))


@click.command(cls=ShoalCommand, usage="CONFIG [CONFIG...]")
@names_argument("CONFIG")
@click.pass_obj
def config_rm(session: CliSession, names: tuple[str, ...]) -> None:
    announce_remote_target(session, "Config", *names)
    for_each_name(names, lambda n: session.client.delete(object_path("configs", n)))
