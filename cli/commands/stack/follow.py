"""Implements `shoal stack follow`, which configures GitOps sync for a stack."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any

import click

from cli.api.client import DaemonClient
from cli.api.errors import ApiError, CliError
from cli.api.urls import stack_api_path
from cli.build.git_login import hide_git_login
from cli.compose.diagnostics import reporting_compose_errors
from cli.compose.find import stack_name
from cli.credentials import CredentialStore, RegistryAuth, encode_auth_header, registry_key_for_image
from cli.escape import echo
from cli.flags.command import ShoalCommand
from cli.flags.types import DURATION
from cli.flags.usage import warn_ignored
from cli.follow.undone_rollback import describe_undone_rollback
from cli.session import CliSession
from cli.show.prompt import confirm, is_interactive
from cli.stack.confirm.announce import announce_remote_target
from common.follow_settings import merge_follow_settings
from common.fs.gitsource import normalize_git_url

if TYPE_CHECKING:
    from common.responses.stacks import FollowedFilesJson, FollowedNameJson, StackDetailJson


@click.command(
    cls=ShoalCommand,
    usage="REPOSITORY",
    examples=[
        "shoal stack follow --path deploy -p shop --branch main https://git.example.com/shop.git",
        "shoal stack follow --secret git-token --user ci --every 5m -p shop https://git.example.com/shop.git",
        "shoal stack follow --registry-auth registry.example.com https://git.example.com/shop.git",
        "shoal stack follow --stop shop",
    ],
)
@click.option(
    "--registry-auth",
    "registries",
    multiple=True,
    metavar="REGISTRY",
    help="Send your stored credentials for this registry to the stack's services",
)
@click.option(
    "--branch", default="", metavar="NAME", help="Branch to deploy (default: the repository's default branch)"
)
@click.option("--every", type=DURATION, help="How often to poll for new commits (default 1m)")
@click.option(
    "--path",
    metavar="PATH",
    help="Project directory or compose file in the repository (default: its root)",
)
@click.option(
    "-p",
    "--project-name",
    "project",
    default="",
    metavar="NAME",
    help="Stack name (default: as for `shoal up` in a clone)",
)
@click.option(
    "--secret", default="", metavar="NAME", help="Secret that holds [USER:]TOKEN or an SSH key for the repository"
)
@click.option(
    "--stop",
    is_flag=False,
    flag_value="",
    metavar="[STACK]",
    help="Stop following the repository; the stack keeps running",
)
@click.option("--timeout", type=DURATION, help="Time limit for fetching and building a commit (default 30m)")
@click.option("--user", metavar="NAME", help="Build and deploy with the restrictions of this deploy user")
@click.argument("repository", required=False, default="", metavar="REPOSITORY")
@click.pass_obj
def follow(
    session: CliSession,
    registries: Sequence[str],
    branch: str,
    every: int | None,
    path: str | None,
    project: str,
    secret: str,
    stop: str | None,
    timeout: int | None,
    user: str | None,
    repository: str,
) -> None:
    """The leader builds and deploys the latest commit immediately, and then each new commit that it finds.

    Repeating the command changes only the settings that you pass. To clear one, use --stop first.
    """
    if stop == "":
        stop = project
    if stop == "" or bool(stop) == bool(repository):
        raise click.UsageError("specify either a repository or --stop STACK")
    if user == "":
        raise click.UsageError("--user is empty: name a deploy user")
    if stop:
        ignored = {
            "--registry-auth": registries,
            "--branch": branch,
            "--project-name": project not in ("", stop),
            "--secret": secret,
        }
        warn_ignored({**ignored, "--path": path, "--timeout": timeout, "--user": user}, "with --stop")
        announce_remote_target(session, "Stack", stop)
        session.client.delete(stack_api_path(stop, "follow"))
        print(f"Stack {stop} no longer follows a repository")
        return

    request: dict[str, Any] = {"URL": repository}
    request |= {key: value for key, value in (("Branch", branch), ("Secret", secret), ("User", user)) if value}
    request |= {key: value for key, value in (("Every", every), ("Timeout", timeout)) if value is not None}
    if path is not None:
        request |= {"Path": path, "ExplicitPath": True}
    headers = {"X-Registry-Config": encode_auth_header(_require_credentials(registries))} if registries else {}

    name = stack_name(project, hide_git_login(repository).url)
    if not project:
        name = _find_stack_name(session.client, name, request)
    announce_remote_target(session, "Stack", name)
    _confirm_and_follow(session.client, name, request, headers)
    _print_commit_role(session.client, name)


def _confirm_and_follow(client: DaemonClient, stack: str, changes: Mapping[str, Any], headers: dict[str, str]) -> None:
    """Apply the `changes` to the stack's settings. Raises SilentExit if the user declines."""
    deployed = _fetch_stack(client, stack)
    previous = dict(deployed.get("Follow", {})) if deployed else {}
    with reporting_compose_errors():
        request = merge_follow_settings(previous, changes)
        settings = request | {"URL": normalize_git_url(request["URL"])} if previous else request

    found = _find_files(client, stack, request)
    warnings = [_describe_override_file(stack, found)]
    if deployed and previous:
        warnings.append(describe_undone_rollback(deployed, settings, has_credentials=bool(headers)))
    _confirm_warnings([*filter(None, warnings)])

    client.post(stack_api_path(stack, "follow"), request, headers)
    print(f"Stack {stack} now follows the repository. Run `shoal stack sync {stack}` to watch its deployment.")
    if previous:
        _print_source_changes(stack, previous, settings)
    if files := found.get("Files"):
        echo(f"Compose files: {', '.join(files)}")


def _print_commit_role(client: DaemonClient, stack: str) -> None:
    with suppress(CliError):  # the stack already follows, so the command has succeeded
        deployed = _fetch_stack(client, stack)
        if deployed and (role := deployed.get("CommitRole")):
            echo(role["Description"])


def _print_source_changes(stack: str, before: Mapping[str, Any], after: Mapping[str, Any]) -> None:
    """Show what the command has switched, because the stack may have been chosen without -p."""
    for key, noun in (("URL", "repository"), ("Branch", "branch"), ("Path", "path")):
        old = before.get(key) or "(default)"
        new = after.get(key) or "(default)"
        if old != new:
            echo(f"Stack {stack} switches from {noun} {old} to {new}")


def _find_files(client: DaemonClient, stack: str, request: Mapping[str, Any]) -> FollowedFilesJson:
    """Return the files that the next commit uses, if they are known."""
    try:
        found: FollowedFilesJson = client.post(stack_api_path(stack, "follow/name"), request, files=True)
    except ApiError as error:
        # A repository can be followed before its first commit. The next request reports any other error.
        if error.status == 400:
            echo(f"WARNING: cannot list the compose files: {error.message}", err=True)
        return {}
    return found


def _describe_override_file(stack: str, found: FollowedFilesJson) -> str:
    override = found.get("NewOverrideFile")
    files = found.get("Files")
    if not (override and files):
        return ""
    return (
        f"Stack {stack} will also use {override}, which often holds development settings. "
        f"To deploy without it, pass the path of {files[0]} as --path."
    )


def _confirm_warnings(warnings: Sequence[str]) -> None:
    """Ask one question on a terminal, and only warn a script. Raises SilentExit if the user declines."""
    if warnings and is_interactive():
        confirm(False, "\n".join(warnings), "Nothing was changed.")
        return
    for warning in warnings:
        echo(f"WARNING: {warning}", err=True)


def _find_stack_name(client: DaemonClient, default: str, request: Mapping[str, Any]) -> str:
    found: FollowedNameJson = client.post(stack_api_path(default, "follow/name"), request)
    return found["Name"]


def _fetch_stack(client: DaemonClient, stack: str) -> StackDetailJson | None:
    try:
        deployed: StackDetailJson = client.get(stack_api_path(stack), projects=0)
    except ApiError as error:
        if error.status != 404:
            raise
        return None
    return deployed


def _require_credentials(registries: Sequence[str]) -> dict[str, RegistryAuth]:
    store = CredentialStore()
    auths = {server: store.get(server) for server in (registry_key_for_image(f"{name}/") for name in registries)}
    if missing := [server for server, auth in auths.items() if not auth]:
        raise CliError(f"no stored credentials for {missing[0]}: run `shoal login` first")
    return auths
