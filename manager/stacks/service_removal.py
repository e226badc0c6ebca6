"""Removes some services of a stack. Its networks, secrets and configs stay, for the next deploy."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator

from common.compose.names import STACK_LABEL
from common.compose.service_names import compose_service_key
from common.errors import NotFound
from common.ids import random_object_id
from common.model import Service, Volume, VolumeSpec
from common.specs.anonymous_volumes import service_anonymous_volume_pattern
from manager.stacks.plan import DeployPlanStep
from manager.stacks.teardown import RemoveServices, plan_stack_removal, remove_immediately
from manager.state.volumes import mounted_volume_names
from manager.store.base import Change, PutObject, StoreView


def plan_service_removal(
    view: StoreView,
    stack: str,
    names: Collection[str],
    *,
    volumes: bool = False,
    anonymous_volumes: bool = False,
    dependents: Collection[str] = (),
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

    if anonymous_volumes:
        changes += remove_anonymous_volumes(view, stack, names, ids)

    if volumes:
        others = [
            compose_service_key(name, other.spec.labels) for name, other in deployed.items() if name not in removed
        ]
        stack_changes, stack_steps = plan_stack_removal(view, stack, volumes=True, keep=others, ids=ids)
        # If no other service remains, that plan includes the volumes of services that were removed earlier.
        mounted = {volume for name in names for volume in mounted_volume_names(view, deployed[name])}
        for change in stack_changes:
            if isinstance(change.object, Volume) and change.object.spec.name in mounted:
                changes.append(change)
        steps += [step for step in stack_steps if step.kind == "volume" and step.name in mounted]
    return changes, steps


def remove_anonymous_volumes(
    view: StoreView, stack: str, names: Iterable[str], ids: Callable[[], str] = random_object_id
) -> Iterator[Change]:
    """Yield the requests to delete the anonymous volumes of the services with these full names."""
    for name in dict.fromkeys(names):
        pattern = service_anonymous_volume_pattern(name)
        if not view.find(Volume, "name", pattern):
            yield PutObject(Volume(id=ids(), spec=VolumeSpec(name=pattern, labels={STACK_LABEL: stack})))
