"""Reads the facts for manager/state/services/rerun_decision.py from the store."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from common.compose.service_names import compose_service_key
from common.model import Service, Stack, Task
from common.model.service import STOPPED_AS_CANCELED, STOPPED_AS_FINISHED, Dependency
from common.model.stack import StackProject
from common.one_off import ONE_OFF_LABEL
from manager.state.lookup import stack_name_of
from manager.state.main_project import is_main_project
from manager.state.progress_lookup import find_service_stack, is_skipped_migration
from manager.state.services.dependencies import is_blocked_by_stopped, resolve_dependency
from manager.state.services.kinds import is_server
from manager.state.services.policy import is_exposed
from manager.state.services.rerun_decision import (
    ENDED_STATES,
    RerunRequest,
    RunState,
    ServiceRunFacts,
    SkipReason,
    find_skipped_jobs,
)
from manager.state.tasks.finished import has_exited, has_failed_slot
from manager.state.tasks.slots import awaits_dependencies, desired_replicas, restart_policy
from manager.store.base import StoreView


def service_key(service: Service) -> str:
    return compose_service_key(service.spec.name, service.spec.labels)


def read_run_state(view: StoreView, service: Service) -> RunState:
    if service.stopped and service.stop_cause == STOPPED_AS_FINISHED:
        return RunState.FINISHED
    if is_skipped_migration(view, service):
        return RunState.FINISHED
    if has_exited(view, service):
        return RunState.FAILED if has_failed_slot(view, service) else RunState.FINISHED
    if not service.stopped:
        return RunState.RUNNING

    restarts = restart_policy(service).condition != "none" or service.spec.schedule is not None
    if service.stop_cause == STOPPED_AS_CANCELED and not restarts:
        return RunState.CANCELED
    was_only_created = not view.size(Task, "service", service.id)
    return RunState.CANCELED if was_only_created and not is_server(service) else RunState.STOPPED


def decide_reruns(
    view: StoreView, stack: str, request: RerunRequest, projects: Collection[StackProject]
) -> dict[str, SkipReason]:
    """Return the covered services that must not start, by compose key."""
    if request.covered <= request.named.union(request.enabled or ()):
        return {}  # spares an ordinary deploy from reading all tasks

    services = {service_key(each): each for each in view.find(Service, "stack", stack) if _can_run(each)}
    states = {key: read_run_state(view, service) for key, service in services.items()}
    record = next(iter(view.find(Stack, "name", stack)), None)
    enabled = _read_last_enabled(record, services, states)
    groups = [frozenset(project.services) for project in projects]
    project_of = {key: group for group in groups for key in group}
    recorded = {key: project for project in projects for key in project.services}

    facts = [
        ServiceRunFacts(
            key=key,
            state=states[key],
            was_enabled=enabled[key],
            project=project_of.get(key),
            is_in_main_project=is_main_project(recorded.get(key), projects),
            is_exposed=is_exposed(service.spec),
            dependencies=frozenset(dependency.service for dependency in service.spec.depends_on),
            needs=_find_needed(view, service, states, is_deploy=request.is_deploy),
        )
        for key, service in services.items()
    ]
    return find_skipped_jobs(request, facts)


def is_rerun_prevented(view: StoreView, service: Service) -> bool:
    """Return whether the service is a job that must not run again because of a change to another service."""
    if not stack_name_of(service) or read_run_state(view, service) is RunState.RUNNING:
        return False
    stack = find_service_stack(view, service)
    request = RerunRequest(covered=frozenset([service_key(service)]))
    return bool(decide_reruns(view, stack_name_of(service), request, stack.projects if stack else ()))


def _can_run(service: Service) -> bool:
    if service.pending_delete or ONE_OFF_LABEL in service.spec.labels:
        return False
    return desired_replicas(service.spec.mode) != 0 or service.spec.autoscale is not None


def _read_last_enabled(
    stack: Stack | None, services: Mapping[str, Service], states: Mapping[str, RunState]
) -> dict[str, bool | None]:
    if stack is not None and stack.enabled_services is not None:
        recorded = set(stack.enabled_services)
        return {key: key in recorded for key in services}
    if stack is None or stack.origin is None:
        return dict.fromkeys(services, True)  # only a deploy from a checkout has profiles

    # Versions before 0.7.0 recorded no profiles. A job was certainly enabled only if a server depends on it.
    enabled: dict[str, bool | None] = dict.fromkeys(services)
    unfinished = (key for key in services if states[key] is not RunState.FINISHED)
    pending = [key for key in unfinished if states[key] not in ENDED_STATES or is_server(services[key])]
    while pending:
        key = pending.pop()
        if key in services and not enabled[key]:
            enabled[key] = True
            pending += (dependency.service for dependency in services[key].spec.depends_on)
    return enabled


def _find_needed(
    view: StoreView, service: Service, states: Mapping[str, RunState], *, is_deploy: bool
) -> frozenset[str]:
    required = [dependency for dependency in service.spec.depends_on if dependency.required]
    if not is_deploy:
        required = [dependency for dependency in required if _would_wait(view, service, dependency, states)]
    return frozenset(dependency.service for dependency in required)


def _would_wait(view: StoreView, service: Service, dependency: Dependency, states: Mapping[str, RunState]) -> bool:
    """Return whether starting the service requires starting the dependency."""
    target = resolve_dependency(view, service, dependency)
    if target is None or not target.stopped:
        return False
    if states[service_key(service)] is RunState.RUNNING and not awaits_dependencies(service):
        return False  # it restarts in place
    if has_exited(view, target):
        return service.stopped and dependency.condition != "completed"
    return is_blocked_by_stopped(view, service, dependency, target)
