"""Warns before a deployment about backup schedules, in the cases that only a node can detect."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from cli.api.client import DaemonClient
from cli.api.errors import ApiError
from cli.escape import escape_control_chars
from cli.stack.deployed.node import DeployTargetNode
from common.compose.errors import ComposeError
from common.compose.names import StackContext
from common.notation.backups import format_backup_label

if TYPE_CHECKING:
    from common.responses.backups import BackupSnapshotJson, BackupTargetJson
    from common.responses.volumes import ClusterVolumeJson

_VOLUMES_PATH = "/shoal/v1/volumes"


def find_backup_notes(node: DeployTargetNode, stack: str, volumes: Mapping[str, Any]) -> list[str]:
    """Return the notes for a normalized project's volumes. There are none for roles that cannot read backups."""
    with suppress(ApiError):
        if targets := dict(_scheduled_targets(stack, volumes)):
            return [*map(escape_control_chars, _check_schedules(node, targets))]
    return []


def list_backup_requests(stack: str, volumes: Mapping[str, Any]) -> list[str]:
    """Return the requests of `find_backup_notes`, for a prefetch."""
    if not any(_scheduled_targets(stack, volumes)):
        return []
    return [f"{_VOLUMES_PATH}/targets", "/shoal/v1/cluster/volumes", "/volumes"]


def _scheduled_targets(stack: str, volumes: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
    """Yield the name and the target of each volume with a backup schedule."""
    context = StackContext(stack, {"volumes": volumes})
    for key, volume in volumes.items():
        with suppress(
            KeyError, TypeError, ValueError, ComposeError
        ):  # no schedule, or an error that the managers report
            target = format_backup_label(volume["x-shoal"]["backup"]).partition(" ")[0]
            yield context.resolve_name("volumes", key, f"volumes.{key}"), target


def _check_schedules(node: DeployTargetNode, targets: Mapping[str, str]) -> Iterator[str]:
    client = node.client
    stored: list[BackupTargetJson] = client.get(f"{_VOLUMES_PATH}/targets")
    known = {name for target in stored for name in (target["Name"], target["Repository"])}
    volumes: list[ClusterVolumeJson] = client.get("/shoal/v1/cluster/volumes")
    existing = {volume["Name"] for volume in volumes}
    existing |= {volume["Name"] for volume in client.get("/volumes")["Volumes"] or ()}  # the cluster's list lags behind
    for target in dict.fromkeys(targets.values()):
        if target in known:
            if new := [name for name in targets if targets[name] == target and name not in existing]:
                yield from _describe_earlier_backups(client, target, new)
        elif node.is_standalone:  # in a cluster, the managers report this
            yield (
                f"backup target {target} does not exist, so no backups are made: check `shoal volume target ls`, "
                f"or run `shoal volume target add {target} REPOSITORY`"
            )


def _describe_earlier_backups(client: DaemonClient, target: str, new_volumes: list[str]) -> Iterator[str]:
    try:
        snapshots: list[BackupSnapshotJson] = client.post(f"{_VOLUMES_PATH}/snapshots", {"Target": target})
    except ApiError as error:
        yield f"failed to check backup target {target} for earlier backups: {error}"
        return
    newest = {snapshot["Volume"]: snapshot for snapshot in snapshots if "empty" not in snapshot["Tags"]}
    for name in new_volumes:
        if name in newest:
            yield (
                f"volume {name} is new and starts empty, but target {target} has a backup of it from {newest[name]['Time'][:19]}Z. "
                f"To use that data, run `shoal volume restore {name} --from {shlex.quote(target)} --in-place`"
            )
