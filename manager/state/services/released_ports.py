"""Decides when a service on a development node gives up its published ports, as a container does when it stops.

So does an abandoned one-off command, on any node. The allocator follows this decision, so `Service.endpoint` has no ports meanwhile.
Admission lets another service take them.
"""

from __future__ import annotations

from collections.abc import Iterator

from common.compose.runtime_policy import runtime_policy
from common.model import PortConfig, Service, Task
from common.one_off import ONE_OFF_LABEL
from common.specs.ports import claimed_ports
from manager.state.services.abandoned_jobs import is_abandoned_job
from manager.state.services.stop_order import may_stop_tasks
from manager.state.tasks.slots import desired_replicas, group_by_slot, has_job_mode, is_slot_finished, should_task_run
from manager.store.base import StoreView
from manager.store.indices import port_key


def has_released_ports(view: StoreView, service: Service) -> bool:
    """Return whether the service needs no ports until a user starts it again."""
    if is_abandoned_job(view, service):
        return True
    if not runtime_policy(service.spec.labels).releases_ports_when_stopped:
        return False
    if service.stopped:
        return may_stop_tasks(service) and not service.resumes_after_restore
    return _has_exited(view, service)


def _has_exited(view: StoreView, service: Service) -> bool:
    tasks = view.find(Task, "service", service.id)
    if not tasks or not all(task.status.state.terminal for task in tasks):
        return False
    if has_job_mode(service):
        return ONE_OFF_LABEL in service.spec.labels  # other jobs can be retried or scheduled
    if any(map(should_task_run, tasks)):
        return False

    finished = sum(is_slot_finished(service, slot) for slot in group_by_slot(tasks).values())
    return finished >= (desired_replicas(service.spec.mode) or 1)


def requested_ports(service: Service) -> list[PortConfig]:
    """Return the fixed ports in the service's spec."""
    endpoint = service.spec.endpoint_spec
    return [*claimed_ports(endpoint.ports)] if endpoint else []


def find_port_rivals(view: StoreView, service: Service) -> Iterator[tuple[PortConfig, Service]]:
    """Yield each of the service's ports that another service requests too, with that service. Host-mode ports can be shared."""
    for port in requested_ports(service):
        key = port_key(port)
        for other in view.find(Service, "port", key):
            modes = {each.publish_mode for each in requested_ports(other) if port_key(each) == key}
            is_exclusive = bool(modes) and "ingress" in {port.publish_mode, *modes}
            if is_exclusive and other.id != service.id and not other.pending_delete:
                yield port, other
