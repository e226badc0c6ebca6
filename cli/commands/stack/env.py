"""Implements `shoal env`, which manages the variables that the cluster stores for a stack."""

from __future__ import annotations

import getpass
import sys
from collections.abc import Mapping, Sequence
from typing import Any

import click

from cli.api.errors import CliError
from cli.compose.diagnostics import reporting_compose_errors
from cli.compose.env_import import read_variables_to_import
from cli.escape import echo
from cli.flags.command import ShoalCommand
from cli.flags.shared import list_format_option
from cli.session import CliSession
from cli.show.listing import Columns, print_list
from cli.show.units import format_timestamp_age
from cli.stack.plan_masking import MASK
from cli.stack.request import deploying_user, stack_api_path
from cli.stack.selection import select_stack
from cli.stack.variables import stored_values_path
from common.compose.variables import check_variable
from common.composefile.reader import ProjectFileReader

_COLUMNS: Columns = {
    "Name": ("NAME", lambda variable: variable["Name"]),
    "Value": ("VALUE", lambda variable: variable["Value"]),
    "At": ("CHANGED", lambda variable: format_timestamp_age(variable["At"])),
    "By": ("BY", lambda variable: variable["By"]),
}
_stack_option = click.option(
    "-p", "--project-name", "stack", metavar="NAME", help="Stack name (default: the project in this directory)"
)


@click.command(cls=ShoalCommand, examples=["shoal env ls", "shoal env ls -p shop --show-values"])
@_stack_option
@list_format_option
@click.option("-q", "--quiet", is_flag=True, help="Only print the names")
@click.option("--show-values", is_flag=True, help="Show the values instead of masking them")
@click.pass_obj
def ls(session: CliSession, stack: str | None, form: str, quiet: bool, show_values: bool) -> None:
    stack = _require_stack(session, stack)
    listed = session.client.get(stack_api_path(stack, "variables"))
    values = session.client.get(stored_values_path(stack)) if show_values else {}
    variables = [{**variable, "Value": values.get(variable["Name"], MASK)} for variable in listed]
    print_list(
        variables,
        _COLUMNS,
        [*_COLUMNS],
        form=form,
        quiet="Name" if quiet else "",
        trunc=False,
        raw=lambda variable: {"At": variable["At"]},
    )


@click.command(
    cls=ShoalCommand,
    usage="NAME[=VALUE]...",
    examples=["shoal env set LOG_LEVEL=debug", "openssl rand -hex 32 | shoal env set -p shop SECRET_KEY"],
)
@_stack_option
@click.argument("settings", nargs=-1, required=True, metavar="NAME[=VALUE]")
@click.pass_obj
def set_variables(session: CliSession, stack: str | None, settings: tuple[str, ...]) -> None:
    """A single NAME takes its value from a prompt or from standard input, which keeps it out of the shell's history."""
    stack = _require_stack(session, stack)
    _update(session, stack, {"Set": _parse_settings(settings)})


@click.command(cls=ShoalCommand, usage="NAME...", examples=["shoal env unset LOG_LEVEL"])
@_stack_option
@click.argument("names", nargs=-1, required=True, metavar="NAME")
@click.pass_obj
def unset(session: CliSession, stack: str | None, names: tuple[str, ...]) -> None:
    _update(session, _require_stack(session, stack), {"Unset": [*names]})


@click.command(
    cls=ShoalCommand, usage="FILE", examples=["shoal env import .env", "sops decrypt secrets.env | shoal env import -"]
)
@_stack_option
@click.argument("file")
@click.pass_obj
def import_file(session: CliSession, stack: str | None, file: str) -> None:
    """Reads FILE as Docker Compose reads .env. Stored variables that are not in the file are kept."""
    stack = _require_stack(session, stack)
    stored = session.client.get(stored_values_path(stack))
    _update(session, stack, {"Set": read_variables_to_import(file, stored)})


def _require_stack(session: CliSession, name: str | None) -> str:
    stack = select_stack(session, name, {})
    if not stack:
        raise click.UsageError("there is no compose file in this directory: name the stack with -p")
    return stack


@reporting_compose_errors()
def _parse_settings(settings: Sequence[str]) -> dict[str, str]:
    values = {}
    for position, setting in enumerate(settings, 1):
        name, equals, value = setting.partition("=")
        if not equals and len(settings) > 1:  # it is not quoted in the message, because it may be a password
            raise CliError(f"argument {position} has no =: write NAME=VALUE, and quote a value that has spaces")
        values[name] = value if equals else _read_value(name)
        check_variable(name, values[name])
    return values


def _read_value(name: str) -> str:
    value = getpass.getpass(f"Value of {name}: ") if sys.stdin.isatty() else _read_piped_value()
    if not value:  # the command that should have printed it has probably failed
        raise CliError(f"no value was entered for {name}: to store an empty one, pass {name}=")
    return value


def _read_piped_value() -> str:
    return ProjectFileReader().read_text("-").removesuffix("\n")


def _update(session: CliSession, stack: str, update: Mapping[str, Any]) -> None:
    session.client.post(stack_api_path(stack, "variables"), {**update, "By": deploying_user()})
    for verb, names in update.items():
        echo(f"{verb} {', '.join(names)} for stack {stack} on context {session.context_name}")
    echo("The change takes effect with the next deploy.", err=True)
