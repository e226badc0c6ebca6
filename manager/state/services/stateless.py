"""Recognizes stateless tasks. A second one does no harm, so even a manager that may be cut off replaces them."""

from __future__ import annotations

from common.model import Node, Service, Task
from manager.state.services.kinds import runs_to_completion
from manager.state.tasks.specs import task_spec
from manager.store.base import StoreView


def is_stateless(view: StoreView, service: Service, task: Task) -> bool:
    """Return whether the task is no job's, and writes to no mount."""
    return not runs_to_completion(view, service) and writes_to_no_mount(view, service, task)


def writes_to_no_mount(view: StoreView, service: Service, task: Task) -> bool:
    """A tmpfs does not count. Only the task's node knows the volumes that the image declares."""
    status = task.status
    if status.stateless:
        return True
    if status.container_status:
        return status.has_writable_mount is False  # unknown in a status that an earlier release stored

    template = task_spec(view, task) or service.spec.task_template
    container = template.container_spec
    if container is None or container.volumes_from:
        return False
    return all(mount.read_only or mount.type == "tmpfs" for mount in container.mounts)


def is_presumed_lost(view: StoreView, service: Service, task: Task) -> bool:
    """Return whether the task is stateless and its node may have failed, so that another task need not wait for it to stop."""
    node = view.get(Node, task.node_id)
    return node is not None and node.status.may_have_failed and is_stateless(view, service, task)
