"""Derives a stack's volumes from its services' mounts. Nodes create a volume when the first container mounts it."""

from __future__ import annotations

from collections.abc import Iterable

from common.compose.names import STACK_LABEL
from common.model import Service, ServiceSpec
from common.model.service import TaskSpec
from manager.stacks.plans.plan import DeployPlanStep
from manager.stacks.plans.translate import PreparedDeployment
from manager.store.base import StoreView


def stack_volume_names(specs: Iterable[ServiceSpec], stack: str) -> set[str]:
    """Return the names of the mounted volumes that are labeled as belonging to the stack."""
    containers = (spec.task_template.container_spec for spec in specs)
    mounts = [mount for container in containers if container for mount in container.mounts if mount.type == "volume"]
    names = {m.source for m in mounts if m.volume_options and m.volume_options.labels.get(STACK_LABEL) == stack}
    return names - {""}


def volume_driver_options(template: TaskSpec) -> dict[str, dict[str, str]]:
    """Map each volume name to its driver options, skipping volumes whose name or options use per-task templates."""
    mounts = template.container_spec.mounts if template.container_spec else ()
    drivers = {m.source: m.volume_options and m.volume_options.driver_config for m in mounts if m.type == "volume"}
    by_volume = {name: driver.options if driver else {} for name, driver in drivers.items()}
    return {name: options for name, options in by_volume.items() if "{{" not in "".join((name, *options.values()))}


def plan_new_volumes(view: StoreView, prepared: PreparedDeployment) -> list[DeployPlanStep]:
    """Return a create step for each volume that is new to the stack and missing on the requesting node."""
    mounted = stack_volume_names(
        (service.spec for service in view.find(Service, "stack", prepared.name)), prepared.name
    )
    missing = stack_volume_names(prepared.services.values(), prepared.name) - mounted - {*prepared.deployment.volumes}
    return [DeployPlanStep(kind="volume", name=name, action="create") for name in sorted(missing)]
