"""Implements `shoal image prune`."""

from __future__ import annotations

import sys
from collections.abc import Mapping
from typing import Any

import click

from cli.commands.image.rm import print_removed_images
from cli.flags.command import ShoalCommand
from cli.flags.shared import filter_option, force_option
from cli.session import CliSession
from cli.show.prompt import confirm
from cli.stack.confirm.announce import announce_remote_target
from common.text.sizes import format_size

_UNKNOWN_REASON = "the cluster may need"
_KEPT_REASONS = {
    "service": "a service needs",
    "previous-revision": "a rollback to the previous revision needs",
    "old-revision": "a rollback to an older revision needs, and that the built-in registry cannot replace",
    "stopped-container": "a stopped container uses (`shoal system prune -a` removes both)",
    "child-image": "another image is based on",
}


@click.command(cls=ShoalCommand, examples=["shoal image prune -f", "shoal image prune -a --filter until=240h"])
@click.option(
    "-a",
    "--all",
    "everything",
    is_flag=True,
    help="Remove all unused images, not just dangling ones",
)
@filter_option("until=24h, label=key", "--filter")
@force_option
@click.pass_obj
def prune(session: CliSession, everything: bool, filters: dict[str, list[str]], force: bool) -> None:
    announce_remote_target(session, "Unused images")
    what = "images without at least one container associated to them" if everything else "dangling images"
    confirm(force, f"This will remove all {what}.")
    report = session.client.post("/images/prune", filters={**filters, "dangling": ["false" if everything else "true"]})
    if report.get("ImagesDeleted"):
        print("Deleted Images:")
        print_removed_images(report["ImagesDeleted"])
        print()
    print_kept_images(report)
    print(f"Total reclaimed space: {format_size(report.get('SpaceReclaimed') or 0)}")


def print_kept_images(report: Mapping[str, Any]) -> None:
    """Explain why images without a running container remain. This goes to stderr, because scripts parse Docker's output."""
    ids_by_reason: dict[str, list[str]] = {}
    for image in report.get("ImagesKept") or ():
        reason = _KEPT_REASONS.get(image["Reason"], _UNKNOWN_REASON)
        ids_by_reason.setdefault(reason, []).append(image["ID"].removeprefix("sha256:")[:12])

    for reason, ids in sorted(ids_by_reason.items()):
        count = "1 image" if len(ids) == 1 else f"{len(ids)} images"
        print(f"Kept {count} that {reason}: {', '.join(sorted(ids))}", file=sys.stderr)
    if ids_by_reason:
        print("To see what needs an image, run `shoal who-uses IMAGE_ID`.", file=sys.stderr)
