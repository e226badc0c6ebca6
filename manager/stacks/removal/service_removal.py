"""Removes some services of a stack. Its networks, secrets and configs stay, for the next deploy."""

from __future__ import annotations

from collections.abc import Callable, Collection

from common.errors import NotFound
from common.ids import random_object_id
from common.model import Service
from common.volume_retention import VolumeScope
from manager.stacks.plans.plan import DeployPlanStep
from manager.stacks.removal.teardown import RemoveServices, remove_immediately
from manager.stacks.volumes.volume_removal import (
    find_deployed_volumes,
    request_anonymous_volume_removal,
    request_volume_removal,
    select_deleted_volumes,
)
from manager.state.volumes.volumes import mounted_volume_names
from manager.store.base import Change, StoreView


def plan_service_removal(
    view: StoreView,
    stack: str,
    names: Collection[str],
    *,
    volumes: bool = False,
    anonymous_volumes: bool = False,
    dependents: Collection[str] = (),
    scope: VolumeScope | None = None,
    remove: RemoveServices = remove_immediately,
    ids: Callable[[], str] = random_object_id,
) -> tuple[list[Change], list[DeployPlanStep]]:
    """Return the changes and plan steps that remove the services with these full names. Raises NotFound.

    `volumes` also removes the named volumes that no other service needs. `dependents` are removed too, but keep their own volumes.
    """
    deployed = {service.spec.name: service for service in view.find(Service, "stack", stack)}
    removed = dict.fromkeys((*dependents, *names))
    for name in removed:
        if name not in deployed:
            raise NotFound(f"no such service in stack {stack}: {name}", ("service", name))
    changes = remove(view, [deployed[name] for name in removed])
    steps = [DeployPlanStep(kind="service", name=name, action="remove") for name in removed]

    named = [deployed[name] for name in dict.fromkeys(names)]
    if anonymous_volumes:
        changes += request_anonymous_volume_removal(view, stack, named, deployed.keys() - removed, scope, ids)

    if volumes:
        mounted = {volume for service in named for volume in mounted_volume_names(view, service)}
        candidates = mounted & find_deployed_volumes(view, stack)
        for volume in select_deleted_volumes(view, stack, candidates, deployed.keys() - removed, scope):
            changes += request_volume_removal(view, volume, stack, ids)
            steps.append(DeployPlanStep(kind="volume", name=volume, action="remove"))
    return changes, steps
