"""Implements `shoal registry login`, `credentials` and `logout`. Nodes use these credentials to pull service images."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from cli.api.urls import object_path
from cli.commands.login import prompt_credentials
from cli.escape import escape_control_chars
from cli.flags.command import ShoalCommand
from cli.flags.shared import list_format_option, quiet_option
from cli.flags.usage import as_usage_error
from cli.names.arguments import names_argument
from cli.session import CliSession
from cli.show.listing import ColumnsOf, print_list, raw_fields
from cli.show.objects import for_each_name
from cli.show.retry_status import format_retry_status
from cli.show.units import format_timestamp_age
from cli.stack.confirm.announce import announce_remote_target
from common.notation.pairs import collect_credentials
from common.text.image_reference import registry_domain

if TYPE_CHECKING:
    from common.responses.registry import RegistryAccountJson, RegistryLoginJson

_CREDENTIALS_PATH = "shoal/v1/cluster/accounts"


@click.command(
    cls=ShoalCommand,
    usage="[SERVER]",
    examples=[
        "shoal registry login registry.example.com",
        "shoal registry login -u robot --password-stdin registry.example.com < password",
        "shoal registry login --helper ecr-login 123456789012.dkr.ecr.eu-central-1.amazonaws.com",
    ],
)
@click.option("-u", "--username", default="", help="Username")
@click.option("--password-stdin", is_flag=True, help="Read the password or token from standard input")
@click.option(
    "--helper", default="", metavar="NAME", help="Get the credentials from docker-credential-NAME on the manager nodes"
)
@click.option(
    "-e", "--env", multiple=True, metavar="NAME[=VALUE]", help="Environment variable for the helper; repeatable"
)
@click.option("--env-file", multiple=True, metavar="FILE", help="Read the helper's environment variables from a file")
@click.option("--shared", is_flag=True, help="Also use the credentials for services of users with the deploy role")
@click.argument("server", required=False, default="")
@click.pass_obj
def login(
    session: CliSession,
    username: str,
    password_stdin: bool,
    helper: str,
    env: tuple[str, ...],
    env_file: tuple[str, ...],
    shared: bool,
    server: str,
) -> None:
    """The credentials are stored encrypted and replace any that the cluster already has for this registry."""
    if helper and (username or password_stdin):
        raise click.UsageError("--helper cannot be combined with --username or --password-stdin")
    with as_usage_error():
        variables = collect_credentials(env_file, env)
    password = ""
    if not helper:
        username, password = prompt_credentials(username, password_stdin=password_stdin)
    request = {
        "Registry": server,
        "Username": username,
        "Password": password,
        "Helper": helper,
        "Env": variables,
        "Shared": shared,
    }
    response: RegistryLoginJson = session.client.post(f"/{_CREDENTIALS_PATH}", request)
    print(f"All nodes can now pull service images from {escape_control_chars(response['Registry'])}")
    if not shared:
        click.echo("The services of deploy users get these credentials only with --shared.", err=True)


COLUMNS: ColumnsOf[RegistryAccountJson] = {
    "ID": ("ID", lambda a: a["ID"]),
    "Registry": ("REGISTRY", lambda a: escape_control_chars(a["Spec"]["Name"])),
    "Username": ("USER", lambda a: escape_control_chars(a["Spec"]["Username"])),
    "Helper": ("HELPER", lambda a: a["Spec"]["Helper"]),
    "Env": ("VARIABLES", lambda a: escape_control_chars(", ".join(a["Spec"]["Variables"]))),
    "Shared": ("SHARED", lambda a: "yes" if a["Spec"]["Shared"] else "no"),
    "Status": ("STATUS", format_retry_status),
    "UpdatedAt": ("UPDATED", lambda a: format_timestamp_age(a.get("UpdatedAt"))),
}


@click.command(cls=ShoalCommand, examples=["shoal registry credentials", "shoal registry credentials --json"])
@list_format_option
@quiet_option
@click.pass_obj
def accounts(session: CliSession, form: str, quiet: bool) -> None:
    """The leader verifies the credentials every hour. STATUS shows the result."""
    visible = ["Registry", "Username", "Helper", "Shared", "UpdatedAt", "Status"]
    rows: list[RegistryAccountJson] = session.client.get(f"/{_CREDENTIALS_PATH}")
    print_list(
        rows,
        COLUMNS,
        visible,
        form=form,
        quiet="Registry" if quiet else "",
        raw=raw_fields(UpdatedAt="UpdatedAt"),
        minor=("UpdatedAt", "Helper"),
    )


@click.command(cls=ShoalCommand, usage="SERVER [SERVER...]", examples=["shoal registry logout registry.example.com"])
@names_argument("SERVER")
@click.pass_obj
def logout(session: CliSession, names: tuple[str, ...]) -> None:
    """Nodes discard the credentials immediately. Running tasks are not affected."""
    announce_remote_target(session, "Registry", *names)
    for_each_name(names, lambda server: session.client.delete(object_path(_CREDENTIALS_PATH, registry_domain(server))))
