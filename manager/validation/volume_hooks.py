"""Rejects a volume hook that could never run.

A hook runs only in tasks that declare it, and a sync or backup fails if none of the volume's writers does.
"""

from __future__ import annotations

from collections.abc import Iterator

from common.compose.runtime_policy import runtime_policy
from common.errors import InvalidArgument
from common.model import Service, ServiceSpec
from common.specs.volume_labels import LABEL_PREFIX, PLACEMENT_LABELS
from manager.state.tasks.slots import desired_replicas
from manager.store.base import StoreView

_HOOKS = ("pre_copy", "post_copy")


def check_hooks_can_run(view: StoreView, spec: ServiceSpec) -> None:
    """Raise InvalidArgument if a new service without tasks declares a hook that the volume's other users lack."""
    if desired_replicas(spec.mode) != 0 or spec.autoscale or runtime_policy(spec.labels).is_deployed_with_project:
        return  # a compose file declares a hook for all of its services in one deploy
    for volume, hook in _declared_hooks(spec):
        others = view.find(Service, "volume", volume)
        if others and not any((volume, hook) in _declared_hooks(other.spec) for other in others):
            raise InvalidArgument(
                f"the {hook} hook of volume {volume} would never run, because service {spec.name} has no tasks: "
                f"set the label {LABEL_PREFIX}{hook} on the mount of the service that writes to the volume"
            )


def _declared_hooks(spec: ServiceSpec) -> Iterator[tuple[str, str]]:
    container = spec.task_template.container_spec
    for mount in container.mounts if container else ():
        labels = mount.volume_options.labels if mount.volume_options else {}
        yield from ((mount.source, hook) for label in labels if (hook := PLACEMENT_LABELS.get(label)) in _HOOKS)
