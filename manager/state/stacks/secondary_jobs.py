"""Recognizes a failed job that does not concern a stack's application, such as a test that was run from another compose file.

1. If the stack has a main project (manager/state/main_project.py), all its other projects are *secondary*.
2. Otherwise, a project is secondary if it has ended while another project is still running.

A project has ended once each of its services is stopped or has finished.
"""

from __future__ import annotations

from common.compose.service_names import cluster_service_name, compose_service_key
from common.model import Service, Stack
from common.model.stack import StackProject
from manager.state.main_project import is_main_project
from manager.state.progress_lookup import find_service_stack
from manager.state.services.health import FAILED, assess_health
from manager.state.services.kinds import is_job
from manager.state.stacks.ended_jobs import has_finished
from manager.store.base import StoreView


def is_failed_secondary_job(view: StoreView, service: Service) -> bool:
    stack = find_service_stack(view, service)
    return stack is not None and is_secondary_job(view, stack, service) and has_failed_for_good(view, service)


def is_secondary_job(view: StoreView, stack: Stack, service: Service) -> bool:
    """A job that has listened on a port may be a server without a restart policy, whose failure is a problem."""
    if len(stack.projects) < 2 or not is_job(service) or service.listening_ports:
        return False
    return _is_in_secondary_project(view, stack, service)


def has_failed_for_good(view: StoreView, service: Service) -> bool:
    health = assess_health(view, service)
    return health.state == FAILED and not health.running


def _is_in_secondary_project(view: StoreView, stack: Stack, service: Service) -> bool:
    key = compose_service_key(service.spec.name, service.spec.labels)
    own = next((project for project in stack.projects if key in project.services), None)
    if own is None or is_main_project(own, stack.projects):
        return False
    if any(is_main_project(project, stack.projects) for project in stack.projects):
        return True
    return _has_ended(view, stack, own) and not all(_has_ended(view, stack, project) for project in stack.projects)


def _has_ended(view: StoreView, stack: Stack, project: StackProject) -> bool:
    names = (cluster_service_name(stack.spec.name, key) for key in project.services)
    services = (service for name in names for service in view.find(Service, "name", name))
    return all(service.stopped or has_finished(view, service) for service in services)
