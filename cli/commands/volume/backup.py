"""Implements `shoal volume backup`, `snapshots`, `restore` and `check`, which work on restic repositories."""

from __future__ import annotations

import json
from collections import defaultdict
from collections.abc import Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any

import click

from cli.api.errors import ApiError, CliError
from cli.api.urls import object_path
from cli.commands.volume.in_place import cancel_restore, follow_restore, restore_in_place
from cli.commands.volume.restore_warnings import require_consent_to_restore, use_reserve_option
from cli.consent import yes_option
from cli.escape import echo, escape_control_chars
from cli.flags.command import ShoalCommand
from cli.flags.shared import list_format_option, no_progress_option, quiet_option
from cli.names.arguments import complete_argument, name_argument
from cli.names.volumes import resolve_volume_name
from cli.session import CliSession
from cli.show.files import read_input_text
from cli.show.listing import ColumnsOf, print_list, raw_fields
from cli.show.progress import print_progress_messages
from cli.show.tasks import IdToNameResolver
from cli.show.units import format_timestamp_age
from cli.show.unreachable import warn_about_unreachable_nodes
from cli.stack.confirm.announce import announce_remote_target
from common.specs.inner_volumes import describe_missed_paths
from common.text.sizes import format_size

if TYPE_CHECKING:
    from common.responses.backups import BackupListingJson, BackupSnapshotJson

VOLUMES_PATH = "/shoal/v1/volumes"
key_file_option = click.option(
    "--key-file",
    default="",
    metavar="FILE",
    help="Read the repository key from a file, or - for STDIN, if this node does not have it",
)
on_node_option = click.option(
    "--on", default="", metavar="NODE", help="Node to run on (default: the node that holds the volume)"
)


def read_backup_key_file(file: str) -> dict[str, str]:
    """Return the request's Key field. The daemon decides whether surrounding whitespace is part of the key."""
    key = read_input_text(file, "the key", strip=False).rstrip("\n") if file else ""
    if file and not key.strip():
        raise CliError(f"the key file {file} is empty")
    return {"Key": key} if key else {}


def _list_snapshots(session: CliSession, source: dict[str, str], volume: str) -> BackupListingJson:
    """`source` holds the request's fields that select the repository. The previous release responds with a bare list."""
    response: BackupListingJson | list[BackupSnapshotJson] = session.client.post(
        f"{VOLUMES_PATH}/snapshots", {**source, "Volume": volume}, nodes=True
    )
    return {"Snapshots": response, "Unreachable": []} if isinstance(response, list) else response


def resolve_backed_up_volume(session: CliSession, source: dict[str, str], name: str) -> str:
    """Resolve the name of a volume that may exist only in its backups."""

    def has_backups(volume: str) -> bool:
        if volume.startswith((".", "~")):  # a project path, which saves a slow request
            return False
        return bool(source["Target"] and _list_snapshots(session, source, volume)["Snapshots"])

    return resolve_volume_name(session.client, name, has_backups)


def _post_with_progress(
    session: CliSession,
    action: str,
    request: dict[str, Any],
    *,
    quiet: bool = False,
    accepted: Sequence[str] = (),
) -> None:
    """Send a request and print its progress, without the warnings that the user has `accepted`."""

    def filter_warning(message: dict[str, Any]) -> dict[str, Any]:
        if message.get("warning") in accepted:
            del message["warning"]
        return message

    with session.client.stream(
        "POST",
        f"{VOLUMES_PATH}/{action}",
        body=json.dumps(request, separators=(",", ":")).encode(),
        content_type="application/json",
    ) as response:
        print_progress_messages(map(filter_warning, response.iter_json()), quiet=quiet)


@click.command(
    cls=ShoalCommand,
    usage="VOLUME [--to TARGET]",
    examples=["shoal volume backup data --to offsite", "shoal volume backup data --to /mnt/backups"],
)
@click.option(
    "--to",
    "target",
    default="",
    metavar="TARGET",
    help="Target name, directory on the node, or restic repository (default: the target of the volume's backup schedule)",
)
@on_node_option
@key_file_option
@no_progress_option
@name_argument("VOLUME", "volume")
@click.pass_obj
def backup(session: CliSession, volume: str, target: str, on: str, key_file: str, quiet: bool) -> None:
    """Containers that write to the volume are paused for up to 10 seconds.

    The first backup creates the repository and prints its key.
    """
    volume = resolve_volume_name(session.client, volume)
    _post_with_progress(
        session, "backup", {"Volume": volume, "Target": target, "On": on, **read_backup_key_file(key_file)}, quiet=quiet
    )


COLUMNS: ColumnsOf[BackupSnapshotJson] = {
    "ID": ("SNAPSHOT", lambda s: s["ID"][:8]),
    "Volume": ("VOLUME", lambda s: escape_control_chars(s["Volume"])),
    "Node": ("NODE", lambda s: escape_control_chars(s["Node"])),
    "Time": ("TIME", lambda s: s["Time"][:19] + "Z"),
    "Age": ("AGE", lambda s: format_timestamp_age(s["Time"])),
    "Size": ("SIZE", lambda s: "" if (size := s.get("Size")) is None else format_size(size, 3)),
    "Lineage": ("LINEAGE", lambda s: s.get("Lineage", "")[:8]),
    "Epoch": ("EPOCH", lambda s: str(s.get("Epoch") or "")),
}
DEFAULT_COLUMNS = ("ID", "Volume", "Hostname", "Time", "Age", "Size")


@click.command(cls=ShoalCommand, usage="TARGET [VOLUME]", examples=["shoal volume snapshots /mnt/backups data"])
@list_format_option
@on_node_option
@key_file_option
@quiet_option
@click.argument("target", metavar="TARGET")
@click.argument("volume", required=False, default="", metavar="[VOLUME]", shell_complete=complete_argument)
@click.pass_obj
def snapshots(session: CliSession, target: str, volume: str, form: str, on: str, key_file: str, quiet: bool) -> None:
    source = {"Target": target, "On": on, **read_backup_key_file(key_file)}
    listing = _list_snapshots(session, source, volume)
    rows = listing["Snapshots"]
    if volume and not rows:
        rows = _list_snapshots_by_short_name(session, source, volume)
    warn_about_unreachable_nodes("backups", listing["Unreachable"])
    if listing["Unreachable"] and not rows:
        raise CliError("no backups were found, but those nodes may have some: try again when they respond")

    names = IdToNameResolver(session.client)
    columns: ColumnsOf[BackupSnapshotJson] = {
        **COLUMNS,
        "Hostname": ("NODE", lambda s: escape_control_chars(names.node_name(s["Node"]))),
    }
    has_several_lineages = len({(row["Volume"], row.get("Lineage")) for row in rows}) > len(
        {row["Volume"] for row in rows}
    )
    shown = (*DEFAULT_COLUMNS, "Lineage") if has_several_lineages else DEFAULT_COLUMNS
    print_list(
        rows,
        columns,
        shown,
        form=form,
        quiet="ID" if quiet else "",
        raw=raw_fields(Time="Time", Epoch="Epoch", Size="Size"),
        minor=("Age",),
    )
    _warn_about_missed_paths(rows)


def _warn_about_missed_paths(rows: Sequence[BackupSnapshotJson]) -> None:
    """Print one warning for the snapshots of a volume that miss the same paths. `rows` are ordered from oldest to newest."""
    groups = defaultdict[tuple[str, str], list[str]](list)
    for row in rows:
        if missed := describe_missed_paths(row.get("Tags", ())):
            groups[row["Volume"], missed].append(row["ID"][:8])

    for (volume, missed), ids in groups.items():
        subject = f"snapshot {ids[0]}" if len(ids) == 1 else f"each of {len(ids)} snapshots ({ids[0]} to {ids[-1]})"
        echo(escape_control_chars(f"WARNING: {subject} of volume {volume} {missed}"), err=True)


def _list_snapshots_by_short_name(session: CliSession, source: dict[str, str], given: str) -> list[BackupSnapshotJson]:
    """Return the snapshots of the local project's volume, or explain on stderr why there are none."""
    listing = _list_snapshots(session, source, "")
    backed_up = sorted({row["Volume"] for row in listing["Snapshots"]})
    name = given
    with suppress(ApiError):  # an unknown volume is not an error here
        name = resolve_volume_name(session.client, name, lambda volume: volume in backed_up)
    if name != given and (rows := _list_snapshots(session, source, name)["Snapshots"]):
        return rows
    if backed_up and not listing["Unreachable"]:
        echo(escape_control_chars(f"Volume {name} has no backups. These have: {', '.join(backed_up)}"), err=True)
    return []


def resolve_backup_node_id(session: CliSession, name: str) -> str:
    """Return the node ID that backups record. An unknown name is returned unchanged: it may be a removed node's ID."""
    try:
        return str(session.client.get(object_path("nodes", name))["ID"]) if name else ""
    except ApiError:
        return name


@click.command(
    cls=ShoalCommand,
    usage="VOLUME [--from TARGET]",
    examples=[
        "shoal volume restore shop_data --in-place",
        "shoal volume restore data --from offsite --to data-before",
        "shoal volume restore data --from offsite --at 2026-05-01T12:00:00Z --on node3",
    ],
)
@click.option(
    "--from",
    "target",
    default="",
    metavar="TARGET",
    help="Backup target to restore from (default: the target of the volume's backup schedule)",
)
@click.option("--to", default="", metavar="NAME", help="Name of the new volume (default: the original name)")
@click.option("--in-place", is_flag=True, help="Stop the volume's services, replace its data, and start them again")
@click.option("--wait", is_flag=True, help="Wait for the volume's latest in-place restore, and show its result")
@click.option("--cancel", is_flag=True, help="Abort the volume's in-place restore")
@click.option("--rename-existing", "set_aside", is_flag=True, help="If a volume with that name exists, rename it first")
@click.option(
    "--at",
    default="",
    metavar="TIME",
    help="Point in time to restore, as a date or a duration before now (default: the latest backup)",
)
@click.option(
    "--snapshot", default="", metavar="ID", help="Restore this snapshot, as listed by `shoal volume snapshots`"
)
@click.option(
    "--from-node",
    "node",
    default="",
    metavar="NODE",
    help="Restore a backup taken on this node (default: prefer backups of the existing volume)",
)
@click.option(
    "--on", default="", metavar="NODE", help="Node to create the volume on (default: the node that holds the original)"
)
@use_reserve_option
@key_file_option
@no_progress_option
@yes_option
@name_argument("VOLUME", "volume")
@click.pass_obj
def restore(
    session: CliSession,
    volume: str,
    target: str,
    to: str,
    in_place: bool,
    wait: bool,
    cancel: bool,
    set_aside: bool,
    at: str,
    snapshot: str,
    node: str,
    on: str,
    use_reserve: bool,
    key_file: str,
    quiet: bool,
    yes: bool,
) -> None:
    """Never overwrites data. With --in-place or --rename-existing, the current data is kept as VOLUME.before-N.

    The cluster finishes an in-place restore even if this command is interrupted.
    """
    if (wait or cancel) and any((in_place, target, to, set_aside, at, snapshot, node, on, use_reserve, key_file)):
        raise click.UsageError("--wait and --cancel apply to a restore that has begun, and take no other options")
    if in_place and to:
        raise click.UsageError("--in-place and --to are mutually exclusive")
    if snapshot and at:
        raise click.UsageError("--snapshot and --at are mutually exclusive")

    announce_remote_target(session, "Volume", volume)
    source = {"Target": target, "On": on, **read_backup_key_file(key_file)}
    volume = resolve_backed_up_volume(session, source, volume)
    if cancel:
        cancel_restore(session.client, volume, quiet=quiet)
        return
    if wait:
        follow_restore(session.client, volume, quiet=quiet)
        return

    request = {
        "Volume": volume,
        "To": to,
        "At": f"snapshot:{snapshot}" if snapshot else at,
        "Node": resolve_backup_node_id(session, node),
        "SetAside": set_aside,
        **source,
    }
    if use_reserve:
        request["UseReserve"] = True

    accepted = [] if yes else require_consent_to_restore(session.client, request, in_place=in_place)
    if in_place:
        restore_in_place(session.client, request, quiet=quiet, accepted=accepted)
    else:
        _post_with_progress(session, "restore", request, quiet=quiet, accepted=accepted)


@click.command(
    cls=ShoalCommand,
    usage="TARGET [VOLUME]",
    examples=[
        "shoal volume check /mnt/backups",
        "shoal volume check --read-data offsite",
        "shoal volume check --restore offsite shop_data",
    ],
)
@click.option("--read-data", is_flag=True, help="Also verify all data, which takes as long as downloading it")
@click.option(
    "--restore",
    is_flag=True,
    help="Restore the newest backup of VOLUME, or of every volume, to a temporary directory and verify it",
)
@click.option("--on", default="", metavar="NODE", help="Node to run on (default: this node)")
@use_reserve_option
@key_file_option
@name_argument("TARGET", "target")
@click.argument("volume", required=False, default="", metavar="[VOLUME]", shell_complete=complete_argument)
@click.pass_obj
def check(
    session: CliSession,
    target: str,
    volume: str,
    read_data: bool,
    restore: bool,
    on: str,
    use_reserve: bool,
    key_file: str,
) -> None:
    """Fails if any data is missing or corrupt. Never changes a volume."""
    if volume and not restore:
        raise click.UsageError("a volume name requires --restore: without it, the whole repository is checked")
    source = {"Target": target, "On": on, **read_backup_key_file(key_file)}
    volume = resolve_backed_up_volume(session, source, volume)
    request = {**source, "Data": read_data}
    if restore:
        request |= {"Restore": True, "Volume": volume, "UseReserve": use_reserve}
    _post_with_progress(session, "check", request)
