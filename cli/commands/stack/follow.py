"""Implements `shoal stack follow`, which configures GitOps sync for a stack."""

from __future__ import annotations

from collections.abc import Sequence

from cli.api.errors import CliError
from cli.compose.find import stack_name
from cli.credentials import CredentialStore, RegistryAuth, encode_auth_header, registry_server
from cli.flags import grammar
from cli.flags.grammar import command
from cli.flags.types import DURATION
from cli.session import Session
from cli.stack.request import stack_path


@command(
    usage="REPOSITORY",
    examples=[
        "shoal stack follow --path deploy/compose.yaml --branch main https://git.example.com/shop.git",
        "shoal stack follow --secret git-token --every 5m -p shop https://git.example.com/shop.git",
        "shoal stack follow --account registry.example.com https://git.example.com/shop.git",
        "shoal stack follow --stop shop",
    ],
)
@grammar.option(
    "--account",
    "registries",
    multiple=True,
    metavar="REGISTRY",
    help="Registry of private images, whose account here the services get",
)
@grammar.option("--branch", default="", metavar="NAME", help="The branch (default: the repository's own)")
@grammar.option("--every", type=DURATION, default="1m", help="How often to look for a new commit (default 1m)")
@grammar.option(
    "--path", default="compose.yaml", metavar="FILE", help="The compose file in the repository (default compose.yaml)"
)
@grammar.option(
    "-p", "--project-name", "project", default="", metavar="NAME", help="Name of the stack (default: the repository's)"
)
@grammar.option("--secret", default="", metavar="NAME", help="The cluster's secret with [USER:]TOKEN, or an SSH key")
@grammar.option("--stop", default="", metavar="STACK", help="Follow no more; what was deployed stays")
@grammar.argument("repository", required=False, default="", metavar="REPOSITORY")
@grammar.pass_session
def follow(
    session: Session,
    registries: Sequence[str],
    branch: str,
    every: int,
    path: str,
    project: str,
    secret: str,
    stop: str,
    repository: str,
) -> None:
    """The leading manager deploys the newest commit at once, and later ones as they come."""
    if bool(stop) == bool(repository):
        raise grammar.UsageError("name a repository, or a stack by --stop")
    if stop:
        session.client.delete(stack_path(stop, "follow"))
        print(f"Stack {stop} follows no repository any more")
        return
    name = stack_name(project, repository)
    request = {"URL": repository, "Branch": branch, "Path": path, "Every": every, "Secret": secret}
    headers = {"X-Registry-Config": encode_auth_header(_require_credentials(registries))} if registries else {}
    session.client.post(stack_path(name, "follow"), request, headers)
    print(f"Stack {name} follows the repository: `shoal stack history {name}` shows what was deployed")


def _require_credentials(registries: Sequence[str]) -> dict[str, RegistryAuth]:
    store = CredentialStore()
    auths = {server: store.get(server) for server in (registry_server(f"{name}/") for name in registries)}
    if missing := [server for server, auth in auths.items() if not auth]:
        raise CliError(f"there is no account for {missing[0]} here: log in by `shoal login`")
    return auths
