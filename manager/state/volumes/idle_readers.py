"""Finds the services that a volume's failover has to consider.

An *idle reader* of a volume is a job or a stopped service that mounts it only read-only, such as a nightly backup. The volume fails
over even if that service cannot follow. The reader's next task then waits until all of its data is on one node again.
"""

from __future__ import annotations

from collections.abc import Sequence

from common.model import Service, Task
from common.model.shared import Mount
from manager.state.tasks.slots import desired_replicas, has_job_mode, should_task_run
from manager.state.volumes.volumes import services_pinned_to_volume
from manager.store.base import StoreView


def find_failover_users(view: StoreView, name: str) -> Sequence[tuple[Service, Mount]]:
    """Return the `services_pinned_to_volume` without its idle readers, unless the volume has no other users."""
    users = [*services_pinned_to_volume(view, name)]
    return [(service, mount) for service, mount in users if not is_idle_reader(view, service, mount)] or users


def is_idle_reader(view: StoreView, service: Service, mount: Mount) -> bool:
    return mount.read_only and (has_job_mode(service) or _is_stopped(view, service))


def _is_stopped(view: StoreView, service: Service) -> bool:
    """Return whether a user has stopped the service or scaled it to zero, or its tasks have exited and are not restarted."""
    if service.stopped or desired_replicas(service.spec.mode) == 0:
        return True
    tasks = view.find(Task, "service", service.id)
    return bool(tasks) and not any(map(should_task_run, tasks))
