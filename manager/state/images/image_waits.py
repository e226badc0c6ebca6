"""Reports what a drain waits for while other nodes pull the images of its tasks (`Task.image_wait`).

manager/loops/images/drain_images.py chooses these nodes. They receive a standby task for the service (manager/state/images/standby.py).
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from common.model import Node, Service, Task, TaskState, Version
from manager.state.images.standby import lacks_standby_image
from manager.state.lookup import node_name, summarize_names
from manager.state.tasks.sidecars import list_live_tasks, list_other_members
from manager.state.tasks.slots import choose_task_version, should_task_run
from manager.store.base import StoreView
from manager.store.indices import slot_key


class ImageWaitStatus(NamedTuple):
    """Describes a wait. `text` completes "waiting for". `has_failed` means that the last pull failed on every node."""

    text: str
    has_failed: bool


def awaited_node_ids(task: Task | None) -> tuple[str, ...]:
    """Return the IDs of the nodes that have to pull the image for the task's successor."""
    if task is None or task.image_wait is None or not should_task_run(task):
        return ()
    return task.image_wait.node_ids


def find_tasks_awaiting_node(view: StoreView, node_id: str) -> Iterator[Task]:
    """Yield the tasks whose image the node has to pull, oldest first."""
    return filter(should_task_run, view.find(Task, "image_wait", node_id))


def list_awaited_versions(view: StoreView, task: Task, version: Version) -> dict[str, Version]:
    """Return the spec versions whose images the task waits for, by service ID. Its sidecar group leaves with it."""
    versions = {task.service_id: version}
    service = view.get(Service, task.service_id)
    for member in list_other_members(view, service) if service else ():
        for other in list_live_tasks(view, member):
            if other.node_id == task.node_id and other.status.state is TaskState.RUNNING:
                versions[member.id] = choose_task_version(member, (other,), other)
    return versions


def has_awaited_images(node: Node, versions: Mapping[str, Version]) -> bool:
    return all(_has_image(node, service_id, version) for service_id, version in versions.items())


def find_pull_error(node: Node, service_ids: Iterable[str]) -> str | None:
    errors = node.description.standby_errors
    return next((errors[id] for id in service_ids if id in errors), None)


def _has_image(node: Node, service_id: str, version: Version) -> bool:
    """Return whether the node has confirmed the image. One that has not reported any only has to report no pull and no error."""
    confirmed = node.description.standby_versions
    if confirmed is None:
        return not lacks_standby_image(node, service_id)
    return confirmed.get(service_id) == version.index


def find_drain_target(view: StoreView, task: Task) -> str:
    """Return the ID of the node that the task's predecessor has waited for, or "". A retry after a failure may go anywhere."""
    if task.consecutive_restarts or not view.size(Node, "availability", "drain"):
        return ""
    started = [other for other in view.find(Task, "slot", slot_key(task)) if other.status.up_since]
    wait = started[-1].image_wait if started else None
    return wait.node_ids[0] if wait and len(wait.node_ids) == 1 else ""


def find_image_wait_status(view: StoreView, task: Task) -> ImageWaitStatus | None:
    """Return None unless the task stays on its drained node because of its image."""
    wait = task.image_wait
    nodes = [node for id in awaited_node_ids(task) if (node := view.get(Node, id))]
    if wait is None or not nodes:
        return None
    versions = list_awaited_versions(view, task, wait.spec_version)
    if any(has_awaited_images(node, versions) for node in nodes):
        return None

    pulling = [node_name(node) for node in nodes if find_pull_error(node, versions) is None]
    if pulling:
        return ImageWaitStatus(f"node {summarize_names(pulling)} to pull the image", has_failed=False)
    error = find_pull_error(nodes[0], versions)
    return ImageWaitStatus(f"node {node_name(nodes[0])} to pull the image: {error}", has_failed=True)


def describe_image_wait_remedy(service: Service) -> str:
    name = service.spec.name
    return (
        f"make the image available to that node, which keeps retrying, or update service {name} to an image that it can pull; "
        "the drain also continues if you stop the service"
    )
