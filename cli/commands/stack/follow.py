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
from cli.consent import require_consent, yes_option
from cli.credentials import CredentialStore, RegistryAuth, encode_auth_header, registry_key_for_image
from cli.escape import echo
from cli.flags.command import ShoalCommand
from cli.flags.types import DURATION
from cli.flags.usage import warn_ignored
from cli.follow.sync import fetch_builds, request_poll, wait_for_build
from cli.follow.undone_rollback import describe_undone_rollback
from cli.session import CliSession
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
    "--admin", is_flag=True, help="Give commits the admin role, so that anyone who can push controls the cluster"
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
@yes_option
@click.argument("repository", required=False, default="", metavar="REPOSITORY")
@click.pass_obj
def follow(
    session: CliSession,
    registries: Sequence[str],
    admin: bool,
    branch: str,
    every: int | None,
    path: str | None,
    project: str,
    secret: str,
    stop: str | None,
    timeout: int | None,
    user: str | None,
    yes: bool,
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
    if user and admin:
        raise click.UsageError("--user and --admin cannot be combined: choose one role for the commits")
    if stop:
        ignored = {
            "--admin": admin,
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
    if admin:
        request["Role"] = "admin"
    if path is not None:
        request |= {"Path": path, "ExplicitPath": True}
    headers = {"X-Registry-Config": encode_auth_header(_require_credentials(registries))} if registries else {}

    name = stack_name(project, hide_git_login(repository).url)
    if not project:
        name = _find_stack_name(session.client, name, request)
    announce_remote_target(session, "Stack", name)
    found = _confirm_and_follow(session.client, name, request, headers, yes=yes)
    _print_commit_role(session.client, name)
    if found.get("NewOverrideFile"):
        _report_blocked_commit(session.client, name, yes=yes)


def _confirm_and_follow(
    client: DaemonClient, stack: str, changes: Mapping[str, Any], headers: dict[str, str], *, yes: bool
) -> FollowedFilesJson:
    """Apply the `changes` to the stack's settings, and return the files of its next commit. Raises Stopped or SilentExit."""
    deployed = _fetch_stack(client, stack)
    previous = dict(deployed.get("Follow", {})) if deployed else {}
    with reporting_compose_errors():
        request = merge_follow_settings(previous, changes)
        settings = request | {"URL": normalize_git_url(request["URL"])} if previous else request

    if deployed and previous and (harm := describe_undone_rollback(deployed, settings, has_credentials=bool(headers))):
        require_consent([harm], yes=yes)

    found = _find_files(client, stack, request)
    client.post(stack_api_path(stack, "follow"), request, headers)
    print(f"Stack {stack} now follows the repository. Run `shoal stack sync {stack}` to watch its deployment.")
    if previous:
        _print_source_changes(stack, previous, settings)
    if files := found.get("Files"):
        echo(f"Compose files: {', '.join(files)}")
    return found


def _report_blocked_commit(client: DaemonClient, stack: str, *, yes: bool) -> None:
    """Wait for a commit that adds an override file, because the leader may block it. Raises CliError if it stays blocked."""
    with suppress(CliError):  # the stack already follows, and `stack sync` reports other failures
        if build := request_poll(client, stack, force=False):
            wait_for_build(client, stack, build["Number"])

    builds = fetch_builds(client, stack)["Builds"]
    if not builds or not builds[-1].get("IsBlocked"):
        return
    if not yes:
        raise CliError(
            f"stack {stack} follows the repository, but its latest commit is blocked for the reason above, and was not "
            "deployed. To deploy it anyway, run the command again with --yes."
        )
    request_poll(client, stack, force=False, yes=True)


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
