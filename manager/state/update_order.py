"""Decides whether a task's replacement starts before the task stops, in updates, rollbacks, drains and rebalancing.

The service's policy (manager/state/policy.py) sets the order. This module adds the obstacles that only the cluster's state shows.
"""

from __future__ import annotations

from common.compose.runtime_policy import runtime_policy
from common.model import Service, Task
from common.model.service_policy import START_FIRST, STOP_FIRST
from manager.state.policy import service_policy
from manager.state.slot_pins import has_pinned_ports
from manager.state.slots import should_task_run
from manager.state.volumes import single_writer_volume
from manager.store.base import StoreView


def starts_replacement_first(view: StoreView, service: Service, task: Task, *, rollback: bool = False) -> bool:
    """Return whether `task` keeps running until its replacement is ready."""
    policies = service_policy(service)
    policy = policies.rollback if rollback else policies.update
    return (
        policy.order == START_FIRST
        and (policy.is_configured or task.status.stateless)  # only the worker knows the volumes that the image declares
        and not single_writer_volume(view, service)
        and not _inherits_anonymous_volume(service)
        and not has_pinned_ports(service.spec)  # the replacement needs the same port on the same node
    )


def _inherits_anonymous_volume(service: Service) -> bool:
    """Return whether the spec declares a volume that a task can take over only from a predecessor that has stopped."""
    container = service.spec.task_template.container_spec
    if container is None or not runtime_policy(service.spec.labels).retains_data:
        return False
    return any(mount.anonymous and not mount.read_only for mount in container.mounts)


def expected_update_order(view: StoreView, service: Service) -> str:
    """Return the order in which an update will replace the service's current tasks."""
    tasks = filter(should_task_run, view.find(Task, "service", service.id))
    return START_FIRST if any(starts_replacement_first(view, service, task) for task in tasks) else STOP_FIRST
