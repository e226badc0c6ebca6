"""Implements `shoal volume create`, `ls`, `inspect`, `rm` and `prune`."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import TYPE_CHECKING, Any

import click

from cli.api.client import DaemonClient
from cli.api.errors import ApiError
from cli.api.urls import object_path
from cli.escape import echo
from cli.flags.command import ShoalCommand
from cli.flags.field import build_request_body, pairs_to_dict, request_field_list_option, request_field_option
from cli.flags.shared import filter_option, force_option, format_option, list_format_option, no_trunc_option
from cli.flags.types import DRIVER_OPTION, LABEL
from cli.names.arguments import complete_argument, names_argument
from cli.names.removal import remove_by_any_name
from cli.names.volumes import fetch_cluster_volumes, list_standalone_containers, resolve_volume_name, survey_volumes
from cli.session import CliSession
from cli.show.listing import Columns, ColumnsOf, format_labels, print_list
from cli.show.node_scope import print_single_node_hint
from cli.show.objects import print_objects, remove_each
from cli.show.prompt import confirm, is_interactive
from cli.show.units import format_timestamp_age
from cli.show.unreachable import warn_about_unreachable_nodes
from cli.stack.confirm.announce import announce_remote_target
from common.text.sizes import format_size

if TYPE_CHECKING:
    from common.responses.volumes import (
        ClusterVolumeJson,
        PendingRemovalJson,
        SurveyedVolumeJson,
        VolumeNodeJson,
        VolumeReplicaJson,
    )

CLUSTER_VOLUMES_PATH = "shoal/v1/cluster/volumes"


@click.command(
    cls=ShoalCommand,
    usage="[VOLUME]",
    examples=["shoal volume create data", "shoal volume create -o type=tmpfs -o device=tmpfs -o o=size=64m scratch"],
)
@request_field_option("Driver", "-d", "--driver", default="local", help="Driver (default local)")
@request_field_list_option("Labels", "--label", type=LABEL, shape=pairs_to_dict, help="Label, key=value")
@request_field_list_option(
    "DriverOpts", "-o", "--opt", type=DRIVER_OPTION, shape=pairs_to_dict, help="Driver option: type, device or o"
)
@request_field_option("Name", "--name", help="Volume name, in place of the argument")
@click.argument("volume", required=False, default="", metavar="[VOLUME]", shell_complete=complete_argument)
@click.pass_obj
def create(session: CliSession, /, volume: str, **_: object) -> None:
    request = build_request_body(click.get_current_context())
    if volume and request.get("Name"):
        raise click.UsageError("specify the name either with --name or as an argument, not both")
    if volume:
        request["Name"] = volume
    print(session.client.post("/volumes/create", request)["Name"])


@click.command(cls=ShoalCommand, examples=["shoal volume ls -f dangling=true -q", "shoal volume ls --cluster"])
@filter_option("dangling=true, driver=local, label=key, name=data")
@list_format_option
@no_trunc_option
@click.option("-q", "--quiet", is_flag=True, help="Only show volume names")
@click.option("--cluster", is_flag=True, help="Show volumes on all nodes, with their primary node")
@click.pass_obj
def ls(
    session: CliSession, filters: dict[str, list[str]], form: str, no_trunc: bool, quiet: bool, cluster: bool
) -> None:
    if cluster:
        if filters:
            raise click.UsageError("--filter cannot be combined with --cluster")
        survey = survey_volumes(session.client, sizes=not quiet)
        rows = [volume for volume in survey["Volumes"] if not volume.get("Anonymous")]
        visible = [
            name
            for name in SURVEY_COLUMNS
            if name in _REQUIRED_COLUMNS or any(SURVEY_COLUMNS[name][1](v) for v in rows)
        ]
        print_list(
            rows,
            SURVEY_COLUMNS,
            visible,
            form=form,
            quiet="Name" if quiet else "",
            minor=("Nodes", "Services", "Size"),
            trunc=not no_trunc,
            raw=_raw_cluster_volume,
        )
        warn_about_unreachable_nodes("volumes", survey["Unreachable"])
        return
    response = session.client.get("/volumes", filters=filters)
    for warning in response.get("Warnings") or []:
        echo(f"WARNING: {warning}", err=True)
    volumes = sorted(response.get("Volumes") or [], key=lambda v: v["Name"])
    print_list(volumes, COLUMNS, ["Driver", "Name"], form=form, quiet="Name" if quiet else "", trunc=not no_trunc)
    if not (quiet or form):
        print_single_node_hint(session.endpoint, "volumes")
        _warn_about_losses(session)


def _warn_about_losses(session: CliSession) -> None:
    with suppress(ApiError):  # only managers know about losses
        volumes: list[ClusterVolumeJson] = session.client.get(f"/{CLUSTER_VOLUMES_PATH}", lost=True)
        for volume in volumes:
            for loss in volume.get("Losses") or ():
                echo(f"WARNING: {loss['Message']}", err=True)


def _usage_value(volume: dict[str, dict[str, int]], name: str) -> int:
    return (volume.get("UsageData") or {}).get(name, -1)


_REQUIRED_COLUMNS = ("Name", "Home", "Nodes", "Services")
CLUSTER_COLUMNS: ColumnsOf[ClusterVolumeJson] = {
    "Name": ("VOLUME NAME", lambda v: v["Name"]),
    "Home": ("PRIMARY", lambda v: v["Home"]),
    "Size": ("SIZE", lambda v: format_size(size, 3) if (size := v.get("Size")) else ""),
    "Copies": ("REPLICAS", lambda v: ", ".join(map(_format_replica, v.get("Copies") or ()))),
    "Nodes": ("NODES", lambda v: ", ".join(map(_format_node, v["Nodes"]))),
    "Services": ("SERVICES", lambda v: ", ".join(v["Services"])),
    "Backup": ("BACKUP", lambda v: ", ".join(_backup_status(v))),
    "Notes": ("NOTES", lambda v: "; ".join(_volume_notes(v))),
}


SURVEY_COLUMNS: ColumnsOf[SurveyedVolumeJson] = {
    **CLUSTER_COLUMNS,
    "Containers": ("CONTAINERS", lambda v: ", ".join(list_standalone_containers(v))),
}


def _backup_status(volume: ClusterVolumeJson) -> Iterator[str]:
    """Yield the backup status, such as "6 hours ago" and the progress of a running backup."""
    if backed_up := volume.get("BackedUp"):
        yield format_timestamp_age(backed_up)
    if running := volume.get("Saving"):
        yield f"in progress: {running['Percent']}% (started {format_timestamp_age(running['Since'])})"


def _format_replica(replica: VolumeReplicaJson) -> str:
    """Format a replica's status, such as "node2 (40 seconds ago)"."""
    state = [] if replica["State"] == "ready" else [replica["State"]]
    if replica.get("Outdated"):
        state.append("outdated")
    return f"{replica['Node']} ({', '.join([*state, format_timestamp_age(replica['Taken']) if replica['Taken'] else 'initial sync'])})"


def _volume_notes(volume: ClusterVolumeJson) -> Iterator[str]:
    prefix, losses = f"volume {volume['Name']} ", volume.get("Losses") or ()
    yield from (f"DATA LOSS: {loss['Message'].removeprefix(prefix)}" for loss in losses)
    if nodes := volume.get("Removing"):
        yield f"removal pending on {', '.join(nodes)}"
    if revert_to := volume.get("RevertTo"):
        yield f"reverting to {revert_to}"
    elif target := volume.get("Moving"):
        yield f"moves to {target}"
    yield from (
        f"data from a former primary is kept on {stale['Node']} as {stale['Name']}"
        for stale in volume.get("Aside") or ()
        if not any((loss["Node"], loss["Aside"]) == (stale["Node"], stale["Name"]) for loss in losses)
    )
    yield from filter(None, (volume.get("Note"), volume.get("Trouble")))


def _format_node(node: VolumeNodeJson) -> str:
    return node["Name"] if node["State"] == "ready" else f"{node['Name']} ({node['State']})"


COLUMNS: Columns = {
    "Driver": ("DRIVER", lambda v: v["Driver"]),
    "Name": ("VOLUME NAME", lambda v: v["Name"]),
    "Scope": ("SCOPE", lambda v: v["Scope"]),
    "Mountpoint": ("MOUNTPOINT", lambda v: v["Mountpoint"]),
    "Labels": ("LABELS", lambda v: format_labels(v.get("Labels"))),
    "Links": ("LINKS", lambda v: "N/A" if _usage_value(v, "RefCount") < 0 else str(_usage_value(v, "RefCount"))),
    "Size": ("SIZE", lambda v: "N/A" if _usage_value(v, "Size") < 0 else format_size(_usage_value(v, "Size"), 3)),
}


@click.command(cls=ShoalCommand, usage="VOLUME [VOLUME...]")
@format_option
@names_argument("VOLUME")
@click.pass_obj
def inspect(session: CliSession, form: str, names: tuple[str, ...]) -> None:
    print_objects(names, partial(_fetch_volume, session.client), form)


def _fetch_volume(client: DaemonClient, name: str) -> Any:
    if is_interactive():  # scripts use `inspect` to test whether a name is taken
        name = resolve_volume_name(client, name)
    with _naming_other_nodes(client, name, "see `shoal volume ls --cluster`"):
        return client.get(object_path("volumes", name))


@contextmanager
def _naming_other_nodes(client: DaemonClient, name: str, remedy: str) -> Iterator[None]:
    """If this node lacks the volume, add the nodes that have it to the error."""
    try:
        yield
    except ApiError as error:
        if error.status != 404:
            raise
        volume = (fetch_cluster_volumes(client) or {}).get(name)
        if not volume or not volume["Nodes"]:
            raise
        nodes = ", ".join(map(_format_node, volume["Nodes"]))
        raise ApiError(error.status, f"{error.reason}. The cluster lists it on {nodes}: {remedy}") from None


@click.command(cls=ShoalCommand, usage="VOLUME [VOLUME...]")
@click.option("-f", "--force", is_flag=True, help="Do not fail if the volume does not exist")
@click.option("--cluster", is_flag=True, help="Remove the volume and its replicas from all nodes")
@names_argument("VOLUME")
@click.pass_obj
def rm(session: CliSession, force: bool, cluster: bool, names: tuple[str, ...]) -> None:
    def remove(name: str) -> None:
        if cluster:
            response: PendingRemovalJson | None = session.client.delete(object_path(CLUSTER_VOLUMES_PATH, name))
            if response:
                echo(f"WARNING: {response['Pending']}", err=True)
        else:
            with _naming_other_nodes(session.client, name, "add --cluster"):
                session.client.delete(object_path("volumes", name), force=force)

    announce_remote_target(session, "Volume", *names)
    resolve = partial(resolve_volume_name, session.client)
    remove_each(names, lambda name: remove_by_any_name("volume", name, remove, resolve), force)


@click.command(cls=ShoalCommand, examples=["shoal volume prune -af"])
@click.option("-a", "--all", "everything", is_flag=True, help="Remove all unused volumes, not just anonymous ones")
@filter_option("label=key", "--filter")
@force_option
@click.pass_obj
def prune(session: CliSession, everything: bool, filters: dict[str, list[str]], force: bool) -> None:
    announce_remote_target(session, "Unused volumes")
    confirm(
        force,
        f"This will remove {'all' if everything else 'anonymous'} local volumes not used by at least one container or service.",
    )
    if everything:
        filters["all"] = ["true"]
    report = session.client.post("/volumes/prune", filters=filters)
    if report.get("VolumesDeleted"):
        print("Deleted Volumes:", *report["VolumesDeleted"], "", sep="\n")
    print_kept_volumes(report)
    print(f"Total reclaimed space: {format_size(report.get('SpaceReclaimed') or 0)}")


def print_kept_volumes(report: dict[str, Any]) -> None:
    for name in report.get("VolumesKept") or ():
        echo(f"Kept volume {name} for a rollback or a returning service: `shoal volume rm` deletes it", err=True)
    for name in report.get("VolumesWithReplicas") or ():
        echo(f"Kept volume {name}, which has replicas: `shoal volume rm --cluster` deletes it with them", err=True)


def _raw_cluster_volume(volume: ClusterVolumeJson) -> dict[str, object]:
    synced_at = {replica["Node"]: replica["Taken"] or None for replica in volume.get("Copies") or ()}
    return {"Size": volume.get("Size"), "Backup": volume.get("BackedUp") or None, "Copies": synced_at}
