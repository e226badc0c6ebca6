"""Decides which connections wait while a planned replacement leaves a `shoal up` service without a task.

Its VIP holds each port on which the old task listened, until the new one has opened it. A connection therefore waits only if it would
have been refused, and a task that needs a client to become healthy still gets it. Some proxies time out quickly or bypass the VIP, so
the routes and published ports of a service that depends on nothing else wait too.
"""

from __future__ import annotations

from common.compose.runtime_policy import runtime_policy
from common.compose.unhealthy import keeps_running_unhealthy
from common.model import Node, Service, Task, TaskState
from common.model.task import UNIX_SOCKET_PORT, NetworkUse
from common.reasons import Reason
from manager.state.services.dependencies import is_rollout_settled, resolve_dependency
from manager.state.services.policy import is_exposed
from manager.state.services.replacement import is_replacing_task
from manager.state.services.task_condition import find_previous_task
from manager.state.services.update_order import starts_replacement_first
from manager.state.tasks.slots import should_task_run
from manager.state.tasks.specs import is_rolling_back
from manager.state.tasks.task_counts import count_service_tasks
from manager.store.base import StoreView


def backend_ports(service: Service) -> tuple[int, ...]:
    """Return the ports that the worker waits for when a task starts and stops. A stopped service does not wait."""
    return () if service.stopped or service.pending_delete else service.listening_ports


def published_tcp_targets(service: Service) -> tuple[int, ...]:
    """Return the container ports that a `shoal up` service publishes. Workers report no other service's listening ports."""
    endpoint = service.spec.endpoint_spec
    if endpoint is None or not runtime_policy(service.spec.labels).guards_updates:
        return ()
    return tuple(sorted({port.target_port for port in endpoint.ports if port.protocol == "tcp"}))


def drains_connections(view: StoreView, service: Service, task: Task) -> bool:
    """Return whether the worker waits for a stopping task's connections. With `stop-first`, that would prolong the gap."""
    if should_task_run(task) or not backend_ports(service):
        return False
    return starts_replacement_first(view, service, task, rollback=is_rolling_back(service))


def is_restoring_version_without_ports(view: StoreView, service: Service) -> bool:
    """Return whether a rollback returns to a version that has run without reporting a port, so it may open none."""
    version = service.spec_version.index
    if is_rollout_settled(service) or version > max(service.past_templates, default=0):
        return False
    earlier = [task for task in view.find(Task, "service", service.id) if task.spec_version.index <= version]
    has_run = any(task.status.up_since and task.status.state is TaskState.SHUTDOWN for task in earlier)
    return has_run and not any(map(reported_ports, earlier))


def reported_ports(task: Task) -> tuple[int, ...]:
    report = task.status.network_use or NetworkUse()
    return (UNIX_SOCKET_PORT, *report.ports) if report.socket_mounts else report.ports


def is_in_update_gap(view: StoreView, service: Service) -> bool:
    """Return whether the service's last task was stopped on purpose, and the next one is expected to work."""
    if not backend_ports(service) or count_service_tasks(view, service).healthy:
        return False
    if service.fallback and not service.fallback.healthy:
        return False

    live = _list_live_tasks(view, service)
    statuses = [task.status for task in live]
    if any(status.state is TaskState.RUNNING and status.reason != Reason.RESTARTING for status in statuses):
        return False
    return any(_awaits_reboot(view, task) for task in live) or is_replacing_task(view, service)


def _awaits_reboot(view: StoreView, task: Task) -> bool:
    """Return whether a clean shutdown has stopped the task, or the predecessor of a task that no other node has accepted."""
    if task.status.state is TaskState.SHUTDOWN:
        return True
    if task.node_id or task.consecutive_restarts:
        return False

    previous = find_previous_task(view, task)
    node = view.get(Node, previous.node_id) if previous else None
    return node is not None and node.status.shutdown is not None


def find_held_ports(view: StoreView, service: Service) -> tuple[int, ...]:
    """Return the ports whose clients wait, which may include UNIX_SOCKET_PORT."""
    is_overdue = service.update_gap is not None and service.update_gap.is_overdue
    if is_overdue or not is_in_update_gap(view, service):
        return ()
    if not keeps_running_unhealthy(service.spec.labels, service.spec.task_template):
        return service.listening_ports  # its VIP leads only to healthy tasks

    opened = {port for task in _list_live_tasks(view, service) for port in task.status.early_ports}
    return tuple(port for port in service.listening_ports if port not in opened)


def awaits_sole_dependency(view: StoreView, service: Service) -> bool:
    if not _can_await_dependency(service):
        return False
    dependency = resolve_dependency(view, service, service.spec.depends_on[0])
    return dependency is not None and bool(find_held_ports(view, dependency))


def find_sole_dependents(view: StoreView, service: Service) -> list[Service]:
    """Return the services whose requests wait while this one is held."""
    return [*filter(_can_await_dependency, view.find(Service, "depends_on", service.spec.name.lower()))]


def _can_await_dependency(service: Service) -> bool:
    dependencies = service.spec.depends_on
    return len(dependencies) == 1 and dependencies[0].condition != "completed" and is_exposed(service.spec)


def _list_live_tasks(view: StoreView, service: Service) -> list[Task]:
    return [*filter(should_task_run, view.find(Task, "service", service.id))]
