"""Implements `shoal system prune`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import click

from cli.api.errors import CliError
from cli.api.node_info import is_development_node
from cli.commands.image.prune import print_kept_images
from cli.commands.image.rm import print_removed_images
from cli.commands.volume.manage import print_kept_volumes
from cli.flags.command import ShoalCommand
from cli.flags.shared import filter_option, force_option
from cli.session import CliSession
from cli.show.prompt import confirm
from cli.stack.confirm.announce import announce_remote_target
from common.text.sizes import format_size

if TYPE_CHECKING:
    from common.responses.registry import GarbageCollectionJson

_COLLECT_PATH = "/shoal/v1/registry/collect"


@click.command(cls=ShoalCommand, examples=["shoal system prune -f", "shoal system prune -af --volumes"])
@click.option("-a", "--all", "everything", is_flag=True, help="Remove all unused images, not just dangling ones")
@filter_option("until=24h, label=key", "--filter")
@force_option
@click.option("--volumes", is_flag=True, help="Also remove anonymous volumes")
@click.pass_obj
def prune(session: CliSession, everything: bool, filters: dict[str, list[str]], force: bool, volumes: bool) -> None:
    if volumes and "until" in filters:
        raise CliError('the "until" filter is not supported with "--volumes"')
    announce_remote_target(session, "Unused data")
    confirm(force, _confirmation_text(everything, volumes))
    reclaimed = 0
    for title, path, query in _prune_requests(everything, volumes, filters):
        all_flag = "1" if everything and title == "Caches" else None
        report = session.client.post(path, filters=query, all=all_flag)
        reclaimed += report.get("SpaceReclaimed") or 0
        _print_removed(title, report)
        print_kept_images(report)
        print_kept_volumes(report)
    if everything and not filters and is_development_node(session.client.get("/info")):
        _prune_registry(session)
    print(f"Total reclaimed space: {format_size(reclaimed)}")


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
