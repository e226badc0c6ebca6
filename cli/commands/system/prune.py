"""Implements `shoal system prune`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import click

from cli.api.errors import CliError
from cli.api.node_info import is_development_node
from cli.commands.image.prune import print_kept_images
from cli.commands.image.rm import print_removed_images
from cli.commands.system.old_builds import (
    delete_registry_builds,
    delete_unpacked_builds,
    describe_ended_rollbacks,
    fetch_old_builds,
    suggest_deleting_old_builds,
)
from cli.commands.volume.manage import print_kept_volumes
from cli.escape import escape_control_chars
from cli.flags.command import ShoalCommand
from cli.flags.shared import filter_option, force_option
from cli.session import CliSession
from cli.show.prompt import confirm
from cli.stack.confirm.announce import announce_remote_target
from common.text.sizes import format_size

if TYPE_CHECKING:
    from common.responses.registry import GarbageCollectionJson

_COLLECT_PATH = "/shoal/v1/registry/collect"


@click.command(
    cls=ShoalCommand,
    examples=["shoal system prune -f", "shoal system prune -af --volumes", "shoal system prune --old-builds"],
)
@click.option("-a", "--all", "everything", is_flag=True, help="Remove all unused images, not just dangling ones")
@filter_option("until=24h, label=key", "--filter")
@force_option
@click.option("--volumes", is_flag=True, help="Also remove anonymous volumes")
@click.option(
    "--old-builds",
    is_flag=True,
    help="On a development node, also remove the images of older revisions, except those that `shoal rollback` needs",
)
@click.pass_obj
def prune(
    session: CliSession, everything: bool, filters: dict[str, list[str]], force: bool, volumes: bool, old_builds: bool
) -> None:
    if volumes and "until" in filters:
        raise CliError('the "until" filter is not supported with "--volumes"')
    if old_builds and filters:
        raise CliError('"--old-builds" does not support filters: run it separately')

    announce_remote_target(session, "Unused data")
    warning = _confirmation_text(everything, volumes)
    if old_builds:
        warning += _describe_old_builds(session)
    confirm(force, warning)

    reclaimed = 0
    for title, path, query in _prune_requests(everything, volumes, filters):
        if (
            old_builds and title == "Images"
        ):  # after their containers, and before the build cache that shares their layers
            reclaimed += _prune_old_builds(session)
        all_flag = "1" if everything and title == "Caches" else None
        report = session.client.post(path, filters=query, all=all_flag)
        reclaimed += report.get("SpaceReclaimed") or 0
        _print_removed(title, report)
        print_kept_images(report)
        print_kept_volumes(report)
    if everything and not filters and is_development_node(session.client.get("/info")):
        _prune_registry(session)
        suggest_deleting_old_builds(session.client)
    print(f"Total reclaimed space: {format_size(reclaimed)}")


def _describe_old_builds(session: CliSession) -> str:
    ended = describe_ended_rollbacks(fetch_old_builds(session.client))
    lines = ["  - the images that were built for older revisions", *(f"    ({text})" for text in ended)]
    return "".join(f"{escape_control_chars(line)}\n" for line in lines)


def _prune_old_builds(session: CliSession) -> int:
    """Return the number of bytes freed."""
    report = delete_unpacked_builds(session.client)
    _print_removed("Images", {"ImagesDeleted": report["ImagesDeleted"]})
    return report["SpaceReclaimed"] + delete_registry_builds(session.client)


def _prune_registry(session: CliSession) -> None:
    """Delete the registry's copies of the unused images that `up` built. Only a development node has the registry to itself."""
    report: GarbageCollectionJson = session.client.post(_COLLECT_PATH, {"grace": 0, "unused_builds": True})
    if report["manifests"]:
        print(f"Deleted {report['manifests']} built images from the registry ({format_size(report['size'])})\n")


def _prune_requests(
    everything: bool, volumes: bool, filters: dict[str, list[str]]
) -> list[tuple[str, str, dict[str, list[str]]]]:
    steps = [("Containers", "/containers/prune", filters), ("Networks", "/networks/prune", filters)]
    if volumes:
        steps.append(("Volumes", "/volumes/prune", filters))
    steps.append(("Images", "/images/prune", {**filters, "dangling": ["false" if everything else "true"]}))
    if set(filters) <= {"until"}:  # the build cache has no labels
        steps.append(("Caches", "/build/prune", filters))
    return steps


def _print_removed(title: str, report: dict[str, Any]) -> None:
    removed = report.get(f"{title}Deleted") or []
    if not removed:
        return
    print(f"Deleted {title}:")
    if title == "Images":
        print_removed_images(removed)
    else:
        print(*removed, sep="\n")
    print()


def _confirmation_text(everything: bool, volumes: bool) -> str:
    lines = ["all stopped containers", "all networks not used by at least one container"]
    if volumes:
        lines.append("all anonymous volumes not used by at least one container")
    lines.append("all images without at least one container" if everything else "all dangling images")
    lines.append("all build cache" if everything else "unused build cache")
    return "This will remove:\n" + "\n".join(f"  - {line}" for line in lines) + "\n"
