"""Implements `shoal preview`, which manages preview environments and their groups. `shoal up` deploys them."""

from __future__ import annotations

import sys
import time
from typing import TYPE_CHECKING, Any

import click

from cli.api.clock import PollTimer
from cli.api.errors import ApiError, CliError
from cli.api.urls import object_path
from cli.flags.command import ShoalCommand
from cli.flags.shared import list_format_option, quiet_option
from cli.flags.types import BYTES, DURATION, NANO_CPUS, UINT
from cli.names.arguments import name_argument, names_argument
from cli.session import CliSession
from cli.show.listing import ColumnsOf, print_list, raw_fields
from cli.show.objects import for_each_name
from cli.show.units import format_timestamp_age, humanize_duration
from cli.stack.confirm.announce import announce_remote_target
from common.notation.times import timestamp_seconds
from common.previews import PREVIEW_GROUPS_PATH, PREVIEWS_PATH, parse_preview_name
from common.text.commits import format_commit
from common.text.sizes import format_binary_size

if TYPE_CHECKING:
    from common.responses.previews import PreviewGroupJson, PreviewJson

REMOVAL_POLL_INTERVAL = 0.2  # seconds


@click.command(
    cls=ShoalCommand,
    usage="GROUP",
    examples=[
        "shoal preview create shop-pr --domain preview.example.net --max 5 --expire 7d --memory 512m",
        "shoal preview create shop-pr --constraint node.labels.previews==true",
    ],
)
@click.option("--domain", help="Preview 42 is served at 42.DOMAIN (required for a new group)")
@click.option("--max", "max_previews", type=UINT, help="Maximum number of previews (default 5)")
@click.option("--expire", "expire_after", type=DURATION, help="Time from the last deploy to removal (default 7d)")
@click.option("--memory", "memory_bytes", type=BYTES, help="Default and maximum memory of a task (default 512m)")
@click.option("--cpus", "nano_cpus", type=NANO_CPUS, help="Default and maximum CPUs of a task (default 1)")
@click.option("--max-tasks", type=UINT, help="Maximum number of tasks in a preview (default 20)")
@click.option(
    "--max-certificates",
    type=UINT,
    help="Maximum certificate orders per week (default 20 if production shares the domain)",
)
@click.option("--constraint", "constraints", multiple=True, help="Placement constraint for all tasks; repeatable")
@click.option("--network", "networks", multiple=True, help="External network that previews can use; repeatable")
@click.option("--secret", "secrets", multiple=True, help="External secret that previews can use; repeatable")
@click.option("--config", "configs", multiple=True, help="External config that previews can use; repeatable")
@click.option(
    "--basic-auth", "basic_auth_secret", metavar="SECRET", help="Secret with htpasswd lines that protects all routes"
)
@name_argument("GROUP")
@click.pass_obj
def create(session: CliSession, /, name: str, **settings: Any) -> None:
    """Stacks named GROUP-NUMBER are then previews. For an existing group, only the given settings change, and "" clears one."""
    from common.model.base import swarm_name  # importing the model is slow

    request = {}
    for field, value in settings.items():
        if value is None or value == ():
            continue
        request[swarm_name(field)] = [*filter(None, value)] if isinstance(value, tuple) else value
    group: PreviewGroupJson = session.client.post(_path_of(PREVIEW_GROUPS_PATH, name), request)
    print(name, flush=True)
    print(_describe_max_memory(group), file=sys.stderr)


def _describe_max_memory(group: PreviewGroupJson) -> str:
    total = group["MaxPreviews"] * group["MaxTasks"] * group["MemoryBytes"]
    return (
        f"Its previews can use up to {format_binary_size(total)} of memory "
        f"(--max {group['MaxPreviews']} x --max-tasks {group['MaxTasks']} x --memory {format_binary_size(group['MemoryBytes'])})"
    )


def _format_expiry(preview: PreviewJson) -> str:
    if preview["RemovalBlockers"]:
        return f"removing: {preview['RemovalBlockers'][0]}"
    if preview["IsRemoving"]:
        return "removing"
    remaining = timestamp_seconds(preview["ExpiresAt"]) - time.time()
    return f"in {humanize_duration(remaining).lower()}"


COLUMNS: ColumnsOf[PreviewJson] = {
    "ID": ("ID", lambda preview: preview["ID"]),
    "Name": ("NAME", lambda preview: preview["Name"]),
    "Group": ("GROUP", lambda preview: preview["Group"]),
    "URL": ("URL", lambda preview: next(iter(preview["URLs"]), "")),
    "Commit": ("COMMIT", lambda preview: format_commit(preview["Commit"])),
    "State": ("STATE", lambda preview: preview["State"]),
    "Services": ("SERVICES", lambda preview: str(preview["Services"])),
    "DeployedAt": ("DEPLOYED", lambda preview: format_timestamp_age(preview["DeployedAt"])),
    "ExpiresAt": ("EXPIRES", _format_expiry),
}


@click.command(cls=ShoalCommand)
@list_format_option
@quiet_option
@click.pass_obj
def ls(session: CliSession, form: str, quiet: bool) -> None:
    """The default table is followed by each group's domain and number of previews."""
    previews: list[PreviewJson] = session.client.get(PREVIEWS_PATH)
    print_list(
        previews,
        COLUMNS,
        ["Name", "URL", "Commit", "ExpiresAt", "State"],
        form=form,
        quiet="Name" if quiet else "",
        raw=raw_fields(URLs="URLs", Commit="Commit", DeployedAt="DeployedAt", ExpiresAt="ExpiresAt"),
    )
    if form or quiet:
        return

    sys.stdout.flush()
    for group in _list_groups(session):
        count = sum(preview["Group"] == group["Name"] and not preview["IsRemoving"] for preview in previews)
        print(f"Group {group['Name']} at {group['Domain']}: {count} of {group['MaxPreviews']}", file=sys.stderr)


@click.command(cls=ShoalCommand, usage="NAME [NAME...]", examples=["shoal preview rm shop-pr-42"])
@names_argument("NAME")
@click.pass_obj
def rm(session: CliSession, names: tuple[str, ...]) -> None:
    """Deletes a preview's services, volumes, variables, routes and images. A group must have no previews or users."""
    announce_remote_target(session, "Preview", *names)
    groups = {group["Name"] for group in _list_groups(session)}

    def remove(name: str) -> None:
        if name in groups:
            session.client.delete(_path_of(PREVIEW_GROUPS_PATH, name))
        else:
            _remove_preview(session, name, groups)

    for_each_name(names, remove)


def _remove_preview(session: CliSession, name: str, groups: set[str]) -> None:
    try:
        removed: PreviewJson = session.client.delete(_path_of(PREVIEWS_PATH, name))
    except ApiError as error:
        parsed = parse_preview_name(name)
        if error.status != 404 or parsed is None or parsed.group not in groups:
            raise
        # A pull request often closes after its preview has expired, which must not fail its CI job.
        print(f"Preview {name} does not exist or has expired", file=sys.stderr)
        return

    print(f"Waiting for the nodes to delete {removed['Name']}", file=sys.stderr)
    timer = PollTimer(session.client.clock, REMOVAL_POLL_INTERVAL)
    while preview := _find_preview(session, removed["ID"]):
        if blockers := "; ".join(preview["RemovalBlockers"]):
            raise CliError(f"preview {preview['Name']} is stopped, but {blockers}. It is deleted once that use ends")
        timer.sleep()


def _find_preview(session: CliSession, id: str) -> PreviewJson | None:
    previews: list[PreviewJson] = session.client.get(PREVIEWS_PATH)
    return next((preview for preview in previews if preview["ID"] == id), None)


def _list_groups(session: CliSession) -> list[PreviewGroupJson]:
    groups: list[PreviewGroupJson] = session.client.get(PREVIEW_GROUPS_PATH)
    return groups


def _path_of(collection: str, name: str) -> str:
    return object_path(collection.removeprefix("/"), name)
