"""Describes the tasks that a node would run after a failover (manager/state/standby.py), so that it can pull their images."""

from __future__ import annotations

from common.compose.names import STACK_LABEL
from common.model import ContainerSpec, Node, Service, Task, TaskSpec
from common.model.shared import Mount
from common.specs.project_mounts import mounted_images
from manager.dispatcher.registry_auth import has_registry_credentials
from manager.dispatcher.standby_selections import StandbySelections
from manager.scheduling.scheduler.filters import node_satisfies_placement
from manager.state.foreign_images import find_foreign_images
from manager.state.standby import find_standby_services
from manager.store.base import StoreView


def build_standby_tasks(view: StoreView, group: str, node_id: str, selections: StandbySelections) -> list[Task]:
    node = view.get(Node, node_id)
    if node is None:
        return []
    found = find_standby_services(view, group, node_id, lambda service: node_id in selections.get(view, service))
    services = sorted(found, key=lambda service: service.id)
    eligible = (service for service in services if node_satisfies_placement(node, service.spec.task_template))
    return [_build_standby_task(view, service) for service in eligible]


def _build_standby_task(view: StoreView, service: Service) -> Task:
    """Return a task with only the fields that a pull needs. In particular, it has no environment."""
    template = service.spec.task_template
    container = template.container_spec or ContainerSpec()
    images = ContainerSpec(
        image=container.image,
        mounts=[Mount(type="image", source=image) for image in mounted_images(container.mounts)],
        pull_policy="never" if container.pull_policy == "never" else "missing",
    )
    return Task(
        id=service.id,
        service_id=service.id,
        name=service.spec.name,
        spec=TaskSpec(container_spec=images),
        service_annotations={STACK_LABEL: service.spec.labels.get(STACK_LABEL, "")},
        has_credentials=has_registry_credentials(view, service),
        image_copies=service.image_copies or None,
        confined=service.spec.confined,
        foreign_images=find_foreign_images(view, service, template),
    )
