"""Volumes of a stack. Nodes make them with the first container that mounts them, so managers know them by what mounts them alone."""

from __future__ import annotations

from collections.abc import Iterable

from common.compose.names import STACK_LABEL
from common.model import Service, ServiceSpec
from common.model.service import TaskSpec
from manager.stacks.plan import PlanStep
from manager.stacks.prepared import PreparedDeployment
from manager.store.base import View


def stack_volume_names(specs: Iterable[ServiceSpec], stack: str) -> set[str]:
    """Names of those that the services mount and that are the stack's own, by their label."""
    containers = (spec.task_template.container_spec for spec in specs)
    mounts = [mount for container in containers if container for mount in container.mounts if mount.type == "volume"]
    found = {m.source for m in mounts if m.volume_options and m.volume_options.labels.get(STACK_LABEL) == stack}
    return found - {""}


def volume_driver_options(template: TaskSpec) -> dict[str, dict[str, str]]:
    """Name → options with which a node makes the volume, where they do not follow from the task."""
    mounts = template.container_spec.mounts if template.container_spec else ()
    drivers = {m.source: m.volume_options and m.volume_options.driver_config for m in mounts if m.type == "volume"}
    found = {name: driver.options if driver else {} for name, driver in drivers.items()}
    return {name: options for name, options in found.items() if "{{" not in "".join((name, *options.values()))}


def plan_new_volumes(view: View, prepared: PreparedDeployment) -> list[PlanStep]:
    """Those that no service of the stack has mounted yet, and that the asked node does not have."""
    present = stack_volume_names(
        (service.spec for service in view.find(Service, "stack", prepared.name)), prepared.name
    )
    wanted = stack_volume_names(prepared.services.values(), prepared.name) - present - {*prepared.deployment.volumes}
    return [PlanStep(kind="volume", name=name, action="create") for name in sorted(wanted)]
