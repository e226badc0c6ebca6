"""Implements `shoal stack follow`, which configures GitOps sync for a stack."""

from __future__ import annotations

from collections.abc import Sequence

import click

from cli.api.errors import CliError
from cli.compose.find import stack_name
from cli.credentials import CredentialStore, RegistryAuth, encode_auth_header, registry_key_for_image
from cli.flags.command import ShoalCommand
from cli.flags.types import DURATION
from cli.flags.usage import warn_ignored
from cli.session import CliSession
from cli.stack.request import stack_api_path


@click.command(
    cls=ShoalCommand,
    usage="REPOSITORY",
    examples=[
        "shoal stack follow --path deploy/compose.yaml --branch main https://git.example.com/shop.git",
        "shoal stack follow --secret git-token --every 5m -p shop https://git.example.com/shop.git",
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
@click.option("--every", type=DURATION, default="1m", help="How often to poll for new commits (default 1m)")
@click.option(
    "--path",
    default="compose.yaml",
    metavar="FILE",
    help="Path of the compose file in the repository (default compose.yaml)",
)
@click.option(
    "-p", "--project-name", "project", default="", metavar="NAME", help="Stack name (default: the repository name)"
)
@click.option(
    "--secret", default="", metavar="NAME", help="Secret that holds [USER:]TOKEN or an SSH key for the repository"
)
@click.option("--stop", default="", metavar="STACK", help="Stop following the repository; the stack keeps running")
@click.argument("repository", required=False, default="", metavar="REPOSITORY")
@click.pass_obj
def follow(
    session: CliSession,
    registries: Sequence[str],
    branch: str,
    every: int,
    path: str,
    project: str,
    secret: str,
    stop: str,
    repository: str,
) -> None:
    """The leader deploys the latest commit immediately, and then each new commit that it finds."""
    if bool(stop) == bool(repository):
        raise click.UsageError("specify either a repository or --stop STACK")
    if stop:
        ignored = {"--registry-auth": registries, "--branch": branch, "--project-name": project, "--secret": secret}
        warn_ignored(ignored, "with --stop")
        session.client.delete(stack_api_path(stop, "follow"))
        print(f"Stack {stop} no longer follows a repository")
        return
    name = stack_name(project, repository)
    request = {"URL": repository, "Branch": branch, "Path": path, "Every": every, "Secret": secret}
    headers = {"X-Registry-Config": encode_auth_header(_require_credentials(registries))} if registries else {}
    session.client.post(stack_api_path(name, "follow"), request, headers)
    print(f"Stack {name} now follows the repository. Run `shoal stack history {name}` to see its deployments.")


def _require_credentials(registries: Sequence[str]) -> dict[str, RegistryAuth]:
    store = CredentialStore()
    auths = {server: store.get(server) for server in (registry_key_for_image(f"{name}/") for name in registries)}
    if missing := [server for server, auth in auths.items() if not auth]:
        raise CliError(f"no stored credentials for {missing[0]}: run `shoal login` first")
    return auths
