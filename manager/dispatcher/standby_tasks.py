"""Describes the tasks that a node would run after a failover (manager/state/images/standby.py), so that it can pull their images."""

from __future__ import annotations

from msgspec.structs import replace

from common.compose.names import STACK_LABEL
from common.model import ContainerSpec, Node, Service, Task, TaskSpec, TaskState
from common.model.shared import Mount
from common.specs.project_mounts import mounted_images
from manager.dispatcher.registry_auth import has_registry_credentials
from manager.dispatcher.standby_selections import StandbySelections
from manager.scheduling.scheduler.filters import node_satisfies_placement
from manager.state.images.foreign_images import find_foreign_images
from manager.state.images.image_waits import find_tasks_awaiting_node, list_awaited_versions
from manager.state.images.standby import find_standby_services, is_volume_moving_to, standby_group
from manager.state.tasks.specs import task_template_at_version
from manager.store.base import StoreView


def build_standby_tasks(view: StoreView, group: str, node_id: str, selections: StandbySelections) -> list[Task]:
    node = view.get(Node, node_id)
    if node is None:
        return []
    found = find_standby_services(view, group, node_id, lambda service: node_id in selections.get(view, service))
    services = sorted(found, key=lambda service: service.id)
    eligible = (service for service in services if node_satisfies_placement(node, service.spec.task_template))
    tasks = {service.id: _build_current_task(view, service, node_id) for service in eligible}
    return [*(tasks | _build_awaited_tasks(view, group, node_id)).values()]


def _build_current_task(view: StoreView, service: Service, node_id: str) -> Task:
    """Return the standby task of the current spec. It has the desired state READY if a volume's move waits for it."""
    task = _build_standby_task(view, service, service.spec.task_template)
    return replace(task, desired_state=TaskState.READY) if is_volume_moving_to(view, service, node_id) else task


def _build_awaited_tasks(view: StoreView, group: str, node_id: str) -> dict[str, Task]:
    """Return the standby tasks that a drain waits for, by service ID. They have the desired state READY, and a spec version."""
    tasks: dict[str, Task] = {}
    for waiting in find_tasks_awaiting_node(view, node_id):
        versions = list_awaited_versions(view, waiting, waiting.image_wait.spec_version) if waiting.image_wait else {}
        for service_id, version in versions.items():
            service = view.get(Service, service_id)
            if service is None or service.id in tasks or standby_group(service) != group:
                continue
            task = _build_standby_task(view, service, task_template_at_version(service, version.index), is_awaited=True)
            tasks[service.id] = replace(task, desired_state=TaskState.READY, spec_version=version)
    return tasks


def _build_standby_task(view: StoreView, service: Service, template: TaskSpec, *, is_awaited: bool = False) -> Task:
    """Return a task with only the fields that a pull needs. In particular, it has no environment."""
    container = template.container_spec or ContainerSpec()
    # After a drain, the task fails if its policy needs a registry that refuses.
    kept_policies = ("never", "always") if is_awaited else ("never",)
    images = ContainerSpec(
        image=container.image,
        mounts=[Mount(type="image", source=image) for image in mounted_images(container.mounts)],
        pull_policy=container.pull_policy if container.pull_policy in kept_policies else "missing",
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
