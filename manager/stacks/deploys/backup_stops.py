"""Stops a deploy with a backup schedule that could not work, or with a new, empty volume of which its target has a backup."""

from __future__ import annotations

import shlex
from collections.abc import Iterator

from common.masking import mask_credentials
from common.model import Deployment
from common.specs.volume_names import matches_mount_source
from common.specs.volume_placement import is_global
from manager.stacks.deploys.empty_volumes import is_new_volume
from manager.stacks.deploys.footprints import DeployedFootprints, list_backup_schedules, list_mounts
from manager.stacks.plans.translate import PreparedDeployment
from manager.stacks.selection.coverage import find_services_by_key
from manager.state.backups.backup_targets import find_backup_target, is_backup_target_missing
from manager.state.stack_policy import stack_policy
from manager.store.base import StoreView


def find_unknown_target_stops(
    view: StoreView, prepared: PreparedDeployment, deployed: DeployedFootprints
) -> Iterator[str]:
    """Only a new or changed schedule stops. `shoal status` reports the others."""
    footprints = (*deployed.current.values(), *deployed.removed.values())
    unchanged = {pair for footprint in footprints for pair in footprint.backups.items()}

    volumes_by_target: dict[str, list[str]] = {}
    for volume, schedule in _list_schedules(view, prepared).items():
        target = schedule.partition(" ")[0]
        if (volume, schedule) not in unchanged and _is_unknown(view, prepared.deployment, target):
            volumes_by_target.setdefault(target, []).append(volume)

    for target, volumes in volumes_by_target.items():
        yield (
            f"backup target {mask_credentials(target)} does not exist, so no backups of {', '.join(volumes)} would be made: "
            "check `shoal volume target ls`, or run `shoal volume target add NAME REPOSITORY` first"
        )


def find_ignored_backup_stops(view: StoreView, prepared: PreparedDeployment) -> dict[str, str]:
    """Return the stops by volume name. The receiving daemon has searched the targets (worker/api/projects/backups.py)."""
    services = find_services_by_key(view, prepared.name).values()
    mounted = {mount.source for service in services for mount in list_mounts(service.spec)}

    stops = {}
    for source, schedule in _list_schedules(view, prepared).items():
        for volume in prepared.deployment.backed_up_volumes:
            if source in mounted or not matches_mount_source(source, volume):
                continue
            if not (is_new_volume(view, prepared, source) and is_new_volume(view, prepared, volume)):
                continue
            target = mask_credentials(schedule.partition(" ")[0])
            stops[volume] = (
                f"volume {volume} would start empty, although backup target {target} has a backup of it. "
                f"To use that data, run `shoal volume restore {volume} --from {shlex.quote(target)}` first"
            )
    return stops


def _list_schedules(view: StoreView, prepared: PreparedDeployment) -> dict[str, str]:
    """Return the schedules by volume name. Those of global services and previews have no effect."""
    if not stack_policy(view, prepared.name).protects_volumes:
        return {}
    specs = (spec for spec in prepared.services.values() if not is_global(spec.mode))
    return dict(pair for spec in specs for pair in list_backup_schedules(spec))


def _is_unknown(view: StoreView, deployment: Deployment, target: str) -> bool:
    """A standalone node keeps its targets outside the store, so its daemon looks them up."""
    if is_backup_target_missing(view, target):
        return True
    return target in deployment.unknown_local_targets and not find_backup_target(view, target)
