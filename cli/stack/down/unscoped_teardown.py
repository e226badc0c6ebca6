"""Keeps `down -v` within a VolumeScope if the managers, of release 0.5.0 or older, ignore it.

If their plan exceeds the scope, the client removes the services without their volumes, and then deletes volumes by name.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NamedTuple

from cli.api.client import DaemonClient
from cli.api.errors import ApiError
from cli.api.urls import object_path
from cli.names.services import Service
from cli.names.volumes import fetch_cluster_volumes, find_volume_stack
from common.compose.names import STACK_LABEL
from common.specs.volume_names import matches_mount_source
from common.volume_retention import (
    NamedVolume,
    VolumeScope,
    deletes_attached_volumes,
    deletes_named_volume,
    describe_kept_named_volumes,
)

if TYPE_CHECKING:
    from common.responses.plans import Plan, Step


class LimitedRemoval(NamedTuple):
    deleted: list[str]
    kept: list[str]


def list_planned_volumes(plan: Plan) -> list[str]:
    return [step["Name"] for step in plan["Steps"] if step["Kind"] == "volume"]


def limit_unscoped_removal(
    plan: Plan, body: dict[str, Any], listed: list[Service], scope: VolumeScope
) -> LimitedRemoval | None:
    """Split the named volumes in the plan for the request `body`. Return None if the plan is within the scope."""
    planned = list_planned_volumes(plan)
    deleted = [name for name in planned if deletes_named_volume(NamedVolume(name, _list_users(name, listed)), scope)]
    services = body.get("Services") or [step["Name"] for step in plan["Steps"] if step["Kind"] == "service"]
    if deleted == planned and all(deletes_attached_volumes(service, scope) for service in services):
        return None
    return LimitedRemoval(deleted, [name for name in planned if name not in deleted])


def delete_volumes_by_name(client: DaemonClient, stack: str, removal: LimitedRemoval) -> Plan:
    """Request the deletions, and return them as a plan."""
    steps: list[Step] = []
    prune = f"shoal volume prune --filter label={STACK_LABEL}={stack}"
    notes = [f"keeping any anonymous volumes, because the managers run an older release: to delete them, run `{prune}`"]
    # Nodes do not check the stack in a deletion by name.
    owned = [name for name in removal.deleted if find_volume_stack(client, name) == stack]
    for name in owned:
        try:
            client.delete(object_path("shoal/v1/cluster/volumes", name))
        except ApiError as error:
            if error.status != 404:
                raise
        else:
            steps.append({"Kind": "volume", "Name": name, "Action": "remove"})

    existing = fetch_cluster_volumes(client) or {}
    if kept := [name for name in (*removal.kept, *removal.deleted) if name in existing and name not in owned]:
        notes.append(describe_kept_named_volumes(kept))
    return {"Name": stack, "Changed": bool(steps), "Steps": steps, "Notes": notes}


def _list_users(volume: str, services: list[Service]) -> list[str]:
    users = []
    for service in services:
        mounts = service["Spec"]["TaskTemplate"]["ContainerSpec"].get("Mounts") or ()
        if any(matches_mount_source(mount.get("Source", ""), volume) for mount in mounts):
            users.append(service["Spec"]["Name"])
    return users
