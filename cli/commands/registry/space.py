"""Implements `shoal registry df`, `gc` and `update`: disk usage, garbage collection and replication settings."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from cli.api.errors import CliError
from cli.flags.command import ShoalCommand
from cli.flags.shared import force_option, list_format_option
from cli.flags.types import DURATION
from cli.session import CliSession
from cli.show.listing import ColumnsOf, print_list, raw_fields
from cli.show.prompt import confirm
from cli.stack.confirm.announce import announce_remote_target
from common.text.sizes import format_size

if TYPE_CHECKING:
    from common.responses.registry import GarbageCollectionJson, RegistryNodeUsageJson, RegistryUsageJson

_REGISTRY_PATH = "/shoal/v1/registry"
_NODE_COLUMNS: ColumnsOf[RegistryNodeUsageJson] = {
    "Node": ("NODE", lambda n: n["hostname"] or n["id"]),
    "Blobs": ("BLOBS", lambda n: str(n["blobs"])),
    "Size": ("SIZE", lambda n: format_size(n["size"])),
    "Waiting": ("PENDING", lambda n: str(n["waiting"])),
}


@click.command(cls=ShoalCommand, examples=["shoal registry df", "shoal registry df --json"])
@list_format_option
@click.pass_obj
def df(session: CliSession, form: str) -> None:
    """PENDING is the number of blobs that have not yet been replicated to the node."""
    usage: RegistryUsageJson = session.client.get(f"{_REGISTRY_PATH}/usage")
    print_list(
        usage["nodes"],
        _NODE_COLUMNS,
        [*_NODE_COLUMNS],
        form=form,
        raw=raw_fields(Blobs="blobs", Size="size", Waiting="waiting"),
    )
    if not form:
        print(*format_registry_usage(usage), sep="\n")


def format_registry_usage(usage: RegistryUsageJson) -> list[str]:
    config = usage["config"]
    lines = [
        "",
        f"Blobs:            {usage['blobs']}, {format_size(usage['size'])} (each counted once)",
        f"Replicas:         {config['Copies']} per blob; replaced after a node has been down for {config['Patience']}s",
        f"Unreferenced:     {format_size(usage['idle'])} (reclaim with `shoal registry gc`)",
    ]
    if usage["thin"]:
        lines.append(f"Under-replicated: {usage['thin']} blobs")
    return lines


@click.command(cls=ShoalCommand, examples=["shoal registry gc", "shoal registry gc --untagged --grace 1h"])
@click.option("--untagged", is_flag=True, help="Also remove manifests that no tag, index or service uses")
@click.option("--grace", type=DURATION, default="0s", help="Keep content newer than this (default 0s)")
@force_option
@click.pass_obj
def gc(session: CliSession, untagged: bool, grace: int, force: bool) -> None:
    """Without --grace, a push in progress may lose blobs and have to be repeated."""
    announce_remote_target(session, "Registry")
    what = "unreferenced blobs" + (" and manifests that no tag, index or service uses" if untagged else "")
    confirm(force, f"This will remove all {what} from the cluster's registry.")
    report: GarbageCollectionJson = session.client.post(
        f"{_REGISTRY_PATH}/collect", {"grace": grace / 1e9, "untagged": untagged}
    )
    print(
        f"Removed {report['manifests']} manifests and {report['blobs']} blobs ({format_size(report['size'])} per replica)"
    )


@click.command(
    cls=ShoalCommand, examples=["shoal registry update --copies 3", "shoal registry update --replace-after 10m"]
)
@click.option("--copies", type=int, help="Number of nodes that store each blob")
@click.option(
    "--replace-after", type=DURATION, help="How long a node can be down before its blobs are replicated elsewhere"
)
@click.pass_obj
def update(session: CliSession, copies: int | None, replace_after: int | None) -> None:
    if copies is None and replace_after is None:
        raise CliError("nothing to update: pass --copies or --replace-after")
    seconds = None if replace_after is None else round(replace_after / 1e9)
    session.client.post(f"{_REGISTRY_PATH}/configure", {"copies": copies, "patience": seconds})
