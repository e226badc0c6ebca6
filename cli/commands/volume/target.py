"""Implements `shoal volume target`, which manages named backup targets."""

from __future__ import annotations

import os
import stat
import sys
from contextlib import suppress
from typing import TYPE_CHECKING

import click

from cli.api.errors import ApiError
from cli.api.urls import object_path
from cli.commands.volume.backup import VOLUMES_PATH, key_file_option, read_backup_key_file
from cli.escape import echo, escape_control_chars
from cli.flags.command import ShoalCommand
from cli.flags.shared import list_format_option, quiet_option
from cli.flags.usage import as_usage_error
from cli.names.arguments import name_argument, names_argument
from cli.session import CliSession
from cli.show.listing import ColumnsOf, print_list
from cli.show.objects import for_each_name
from cli.stack.confirm.announce import announce_remote_target
from common.notation.pairs import collect_credentials
from common.notation.restic_variables import describe_overridden_variables

if TYPE_CHECKING:
    from common.responses.backups import BackupTargetCreatedJson, BackupTargetJson, BackupTargetKeyJson

_no_verify_option = click.option(
    "--no-verify", is_flag=True, help="Skip the test, if this node cannot reach the repository"
)


@click.command(
    cls=ShoalCommand,
    usage="NAME REPOSITORY",
    examples=[
        "shoal volume target add nas sftp:backup@nas:/srv/shoal",
        "shoal volume target add offsite s3:https://s3.example.com/backups --env-file accounts.env",
        "shoal volume target add spare nodes:node2,node3",
    ],
)
@click.option(
    "-e",
    "--env",
    multiple=True,
    metavar="NAME[=VALUE]",
    help="Environment variable for restic (e.g. AWS_ACCESS_KEY_ID); repeatable",
)
@click.option("--env-file", multiple=True, metavar="FILE", help="Read restic's environment variables from a file")
@key_file_option
@_no_verify_option
@name_argument("NAME")
@click.argument("repository", metavar="REPOSITORY")
@click.pass_obj
def add(
    session: CliSession,
    name: str,
    repository: str,
    env: tuple[str, ...],
    env_file: tuple[str, ...],
    key_file: str,
    no_verify: bool,
) -> None:
    """The target is stored for all nodes, provided that it works. A missing repository is created, and its key is printed.

    A cluster's first off-site target also schedules daily backups of its secrets, stored variables and services.
    """
    with as_usage_error():
        variables = collect_credentials(env_file, env)
    _warn_about_overridden_variables(variables, repository)
    request = {"Name": name, "Repository": repository, "Env": variables, "Verify": not no_verify}
    try:
        response: BackupTargetCreatedJson = session.client.post(
            f"{VOLUMES_PATH}/targets", {**request, **read_backup_key_file(key_file)}
        )
    except ApiError:
        has_own_key = key_file or any(variable.startswith("RESTIC_PASSWORD=") for variable in variables)
        if not has_own_key and _is_stdout_an_empty_file():
            _rewrite_key_file(session, name)
        raise

    if response["Warning"]:
        echo(f"WARNING: this node cannot use the target yet: {response['Warning']}", err=True)
    if note := response.get("Note"):
        echo(escape_control_chars(note), err=True)
    if response["Key"]:
        echo("Store this key outside the cluster. The backups cannot be read without it.", err=True)
        print(response["Key"])


def _is_stdout_an_empty_file() -> bool:
    try:
        status = os.fstat(sys.stdout.fileno())
    except OSError:
        return False
    return stat.S_ISREG(status.st_mode) and status.st_size == 0


def _rewrite_key_file(session: CliSession, name: str) -> None:
    """Print the key if the target exists, because repeating `target add … > FILE` has emptied the user's copy."""
    with suppress(ApiError):
        print(_fetch_key(session, name))
        echo(f"Wrote the key of the existing target {escape_control_chars(name)} to the output file.", err=True)


def _fetch_key(session: CliSession, name: str) -> str:
    response: BackupTargetKeyJson = session.client.post(f"{VOLUMES_PATH}/targets/key", {"Name": name})
    return response["Key"]


@click.command(cls=ShoalCommand, usage="NAME", examples=["shoal volume target key offsite > offsite.key"])
@name_argument("NAME")
@click.pass_obj
def key(session: CliSession, name: str) -> None:
    """Store the key outside the cluster, because you need it after the cluster is lost."""
    print(_fetch_key(session, name))


@click.command(
    cls=ShoalCommand,
    usage="NAME",
    examples=[
        "shoal volume target update offsite --env-file new.env",
        "shoal volume target update nas --repository rest:https://backup:new-password@nas/",
        "shoal volume target update spare --repository nodes:node2,node4",
    ],
)
@click.option("-e", "--env", multiple=True, metavar="NAME[=VALUE]", help="Add or replace a variable; repeatable")
@click.option("--env-file", multiple=True, metavar="FILE", help="Add or replace the variables in a file")
@click.option("--env-rm", multiple=True, metavar="NAME", help="Remove a variable; repeatable")
@click.option("--repository", default="", metavar="REPOSITORY", help="New address of the repository")
@key_file_option
@_no_verify_option
@name_argument("NAME")
@click.pass_obj
def update(
    session: CliSession,
    name: str,
    env: tuple[str, ...],
    env_file: tuple[str, ...],
    env_rm: tuple[str, ...],
    repository: str,
    key_file: str,
    no_verify: bool,
) -> None:
    """The new settings are stored only if they open the repository. Schedules use them from their next backup on."""
    with as_usage_error():
        variables = collect_credentials(env_file, env)
    if not (variables or env_rm or repository or key_file):
        raise click.UsageError("nothing to update: pass --env, --env-file, --env-rm, --repository or --key-file")
    _warn_about_overridden_variables(variables, repository)
    request = {"Name": name, "Repository": repository, "Env": variables, "RemoveEnv": env_rm, "NoVerify": no_verify}
    given = read_backup_key_file(key_file)
    session.client.post(f"{VOLUMES_PATH}/targets/update", {**request, **given})
    print(escape_control_chars(name))
    if given and _fetch_key(session, name) != given["Key"].strip():
        echo(
            "The file has only the repository's password. To recover the cluster too, store the output of "
            f"`shoal volume target key {escape_control_chars(name)}`.",
            err=True,
        )


def _warn_about_overridden_variables(variables: list[str], repository: str) -> None:
    for warning in describe_overridden_variables(variables, repository):
        echo(f"WARNING: {warning}", err=True)


COLUMNS: ColumnsOf[BackupTargetJson] = {
    "Name": ("NAME", lambda t: escape_control_chars(t["Name"])),
    "Repository": ("REPOSITORY", lambda t: escape_control_chars(t["Repository"])),
    "Cluster": ("SCOPE", lambda t: "the cluster" if t["Cluster"] else "this node"),
    "Env": ("VARIABLES", lambda t: escape_control_chars(", ".join(t["Env"]))),
}


@click.command(cls=ShoalCommand)
@list_format_option
@quiet_option
@click.pass_obj
def ls(session: CliSession, form: str, quiet: bool) -> None:
    targets: list[BackupTargetJson] = session.client.get(f"{VOLUMES_PATH}/targets")
    print_list(
        targets,
        COLUMNS,
        [*COLUMNS],
        form=form,
        quiet="Name" if quiet else "",
    )


@click.command(cls=ShoalCommand, usage="NAME [NAME...]")
@names_argument("NAME")
@click.pass_obj
def rm(session: CliSession, names: tuple[str, ...]) -> None:
    """Save the output of `shoal volume target key` first. The backups cannot be read without it."""
    announce_remote_target(session, "Target", *names)
    for_each_name(
        names, lambda target: session.client.delete(object_path(f"{VOLUMES_PATH.removeprefix('/')}/targets", target))
    )
