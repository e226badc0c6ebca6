"""What a service waits for before tasks of a new version run: other services that have to be started, healthy or completed.

health.py says it in words.
"""

from __future__ import annotations

from common.model import Service, ServiceSpec, Task
from common.model.service import Dependency
from common.ways import shortest_path
from manager.state.runs import awaits_first_run
from manager.state.slots import awaits_dependencies, desired_replicas
from manager.state.tally import count_service_tasks, final_tasks
from manager.state.trials import awaits_approval, is_canary_holding
from manager.store.base import View
from manager.store.indices import qualify_service_name

_MAX_CYCLE_SEARCH = 100  # services among which a circle is looked for
UPDATING_STATES = ("updating", "rollback_started")


def resolve_dependency(view: View, service: Service, dependency: Dependency) -> Service | None:
    """The service that `dependency` names."""
    name = qualify_service_name(service.spec, dependency.service)
    return next((found for found in view.find(Service, "name", name) if not found.pending_delete), None)


def first_unmet_dependency(view: View, service: Service) -> Dependency | None:
    """The first dependency that is not as it has to be."""
    for dependency in service.spec.depends_on:
        found = resolve_dependency(view, service, dependency)
        if not _is_condition_met(view, found, dependency.condition) if found else dependency.required:
            return dependency
    return None


def find_dependency_cycle(view: View, spec: ServiceSpec) -> list[str]:
    """The services by which one waits for itself, its own name last; empty where it does not. Never refused: while one service of a
    stack is updated after the other, there may be a circle for a moment."""

    def dependencies_of(name: str) -> list[str]:
        found = (service.spec for service in view.find(Service, "name", name))
        return [qualify_service_name(known, needed.service).lower() for known in found for needed in known.depends_on]

    own = spec.name.lower()
    found = shortest_path(dependencies_of(own), own, dependencies_of, _MAX_CYCLE_SEARCH)
    return [service.spec.name for name in found for service in view.find(Service, "name", name)]


def is_rollout_settled(service: Service) -> bool:
    """No part of the service is about to become another version."""
    updating = service.update_status is not None and service.update_status.state in UPDATING_STATES
    return not awaits_dependencies(service) and not updating and not awaits_approval(service)


def has_service_started(view: View, service: Service) -> bool:
    """Whether all its containers have started, however they do since. Those that wait for a canary do not start for now."""
    return is_canary_holding(service) or _is_condition_met(view, service, "started")


def _is_condition_met(view: View, service: Service, condition: str) -> bool:
    """The loops that make and replace tasks have done what they can for now: see the order in manager/loops/all.py."""
    now, slots = count_service_tasks(view, service), desired_replicas(service.spec.mode) or 0
    if service.stopped or not is_rollout_settled(service) or now.coming:
        return False
    if awaits_first_run(service):
        return condition != "completed"
    if condition == "healthy":
        return not now.starting and now.healthy >= slots
    if condition == "completed":
        return not now.starting and not now.running and now.done >= now.wanted
    missing = slots - now.running - now.starting - now.done
    return missing <= 0 or sum(map(_had_started, final_tasks(view, service, "failed"))) >= missing


def _had_started(task: Task) -> bool:
    """A program that ended before its first health check was never RUNNING, but has an exit code."""
    container = task.status.container_status
    return task.status.up_since is not None or (container is not None and container.exit_code != 0)
