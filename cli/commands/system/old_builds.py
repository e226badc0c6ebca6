"""Implements the client side of `shoal system prune --old-builds`."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

from cli.api.client import DaemonClient
from cli.api.errors import CliError
from cli.api.node_info import is_development_node
from cli.escape import echo
from common.development import OLD_BUILDS_COMMAND, OLD_BUILDS_PATH, PRUNE_BY_DIGEST_PATH
from common.text.sizes import format_size

if TYPE_CHECKING:
    from common.responses.registry import OldBuildsJson, PrunedImagesJson


def fetch_old_builds(client: DaemonClient) -> OldBuildsJson:
    """Raises CliError, also if the daemon is not a development node."""
    if not is_development_node(client.get("/info")):
        raise CliError(
            "only a development node deletes old builds: on a server, `shoal system prune -a` deletes their unpacked copies"
        )

    builds: OldBuildsJson = client.get(OLD_BUILDS_PATH)
    return builds


def describe_ended_rollbacks(builds: OldBuildsJson) -> list[str]:
    lines = []
    for ended in builds["EndedRollbacks"]:
        noun = "revision" if len(ended["Revisions"]) == 1 else "revisions"
        numbers = ", ".join(map(str, ended["Revisions"]))
        lines.append(f"stack {ended['Stack']} can no longer roll back to {noun} {numbers}")
    return lines


def delete_unpacked_builds(client: DaemonClient) -> PrunedImagesJson:
    """Return a report like that of POST /images/prune. Call this first, because the registry's copies identify the old builds."""
    digests = fetch_old_builds(client)["Digests"]
    report: PrunedImagesJson = client.post(PRUNE_BY_DIGEST_PATH, {"Digests": digests})
    return report


def delete_registry_builds(client: DaemonClient) -> int:
    """Print which rollbacks have ended, and return the number of bytes freed."""
    deleted: OldBuildsJson = client.delete(OLD_BUILDS_PATH)
    if deleted["Digests"]:
        echo(f"Deleted the builds of older revisions from the registry ({format_size(deleted['RegistrySize'])}):")
        for line in describe_ended_rollbacks(deleted):
            echo(f"  {line}")
        print()
    return deleted["RegistrySize"]


def suggest_deleting_old_builds(client: DaemonClient) -> None:
    """Name the option on stderr, if it would free space."""
    with suppress(CliError):  # the daemon may be a server, or its manager may be unavailable
        count = len(fetch_old_builds(client)["Digests"])
        if count:
            builds = "1 build" if count == 1 else f"{count} builds"
            echo(f"Older revisions keep {builds}, which `{OLD_BUILDS_COMMAND}` deletes.", err=True)
