"""Decides when requests wait for a backend whose update has to stop it first.

The routes of its frontends hold new requests, and its VIP delays new connections. The VIP covers published ports, and the requests
that had already passed the route. If the proxy bypasses the VIP or times out quickly, its published ports delay connections too.
"""

from __future__ import annotations

from collections.abc import Iterator
from datetime import timedelta

from common.model import Service, Task, TaskState
from common.model.service_policy import BackendRole
from manager.state.dependencies import is_replacing_tasks
from manager.state.lookup import stack_name_of
from manager.state.replacement import is_replacing_task
from manager.state.slots import should_task_run
from manager.store.base import StoreView

# Shorter than a route's hold and than nginx's connect timeout, so that static files are still served afterward.
MAX_HOLD_TIME = timedelta(seconds=45)


def _stored_role(service: Service) -> BackendRole | None:
    return service.policy.backend if service.policy else None


def is_backend(service: Service) -> bool:
    return _stored_role(service) is not None


def frontend_ids(service: Service) -> tuple[str, ...]:
    role = _stored_role(service)
    return role.frontends if role else ()


def backend_ports(service: Service) -> tuple[int, ...]:
    """Return the ports that the worker waits for when a task starts and stops. A stopped service does not wait."""
    role = _stored_role(service)
    if service.stopped or role is None:
        return ()
    return role.ports


def is_in_update_gap(view: StoreView, service: Service) -> bool:
    """Return whether an update has stopped the backend's last task, and the next one is expected to work."""
    if not is_backend(service) or not is_replacing_tasks(service):
        return False
    if service.fallback and not service.fallback.healthy:
        return False
    live = filter(should_task_run, view.find(Task, "service", service.id))
    return not any(task.status.state is TaskState.RUNNING for task in live) and is_replacing_task(view, service)


def is_backend_held(view: StoreView, service: Service) -> bool:
    is_overdue = service.update_gap is not None and service.update_gap.is_overdue
    return not is_overdue and is_in_update_gap(view, service)


def awaits_backend(view: StoreView, frontend: Service) -> bool:
    return any(_find_awaited_roles(view, frontend))


def are_ports_held(view: StoreView, frontend: Service) -> bool:
    return any(role.holds_ports for role in _find_awaited_roles(view, frontend))


def _find_awaited_roles(view: StoreView, frontend: Service) -> Iterator[BackendRole]:
    for member in view.find(Service, "stack", stack_name_of(frontend)):
        role = _stored_role(member)
        if role and frontend.id in role.frontends and is_backend_held(view, member):
            yield role
