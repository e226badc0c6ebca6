"""Reruns finished tasks on the next deploy or start, just as `docker compose up` restarts exited containers."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from common.compose.service_names import compose_service_key
from common.errors import Conflict, InvalidArgument
from common.model import Service, Task, Version
from common.one_off import ONE_OFF_LABEL
from manager.loops.tasks.restart_backoff import is_task_start_held
from manager.state.services.dependencies import is_replacing_tasks
from manager.state.services.port_claims import renew_port_claim
from manager.state.services.released_ports import has_released_ports
from manager.state.tasks.finished import disregard_finished_task, has_exited
from manager.state.tasks.held_containers import find_held_containers, with_renewed_hold
from manager.state.tasks.slots import (
    NOT_UNBLOCKED,
    IdGenerator,
    awaits_dependencies,
    choose_task_version,
    current_job_iteration,
    group_by_slot,
    has_job_mode,
    is_handing_over,
    is_slot_finished,
    new_task,
    should_task_run,
)
from manager.state.tasks.task_counts import keeps_completing, keeps_failing, tasks_in_phase
from manager.store.base import PutObject, StoreView
from manager.validation.admission import advance_job_iteration
from manager.validation.references import check_published_ports
from manager.validation.slot_pins import check_host_paths_located


def start_service(view: StoreView, service: Service, ids: IdGenerator) -> Sequence[PutObject]:
    """Return the changes that start a stopped service or rerun its finished tasks. New tasks wait for the service's dependencies.

    Raises Conflict if the node with its data is unknown, or if another service has taken a port that it had released.
    """
    claiming = _prepare_start(view, service)
    if service.stopped:
        return (PutObject(replace(_with_dependency_wait(claiming), stopped=False, stop_cause="")),)
    if tasks := finished_tasks(view, service):
        return rerun_tasks(view, claiming, tasks, ids)
    if claiming is service:
        return ()
    return (PutObject(claiming), *reset_restart_backoff(view, service))


def resume_held_container(view: StoreView, service: Service, task: Task, ids: IdGenerator) -> Sequence[PutObject]:
    """Return the changes that replace one held container. As with `docker start`, it does not wait for its dependencies again.

    Raises Conflict as `start_service` does.
    """
    started = replace(_prepare_start(view, service), stopped=False, stop_cause="")
    others = (other for other in find_held_containers(view, service) if other.id != task.id)
    holds = (PutObject(with_renewed_hold(view, service, other)) for other in others if service.stopped)
    return (*_replace_finished_tasks(view, started, [task], ids), *holds)


def _prepare_start(view: StoreView, service: Service) -> Service:
    if has_released_ports(view, service):
        _check_ports_free(view, service)
    if service.stopped:
        check_host_paths_located(view, service, service.spec)
    return renew_port_claim(view, service)


def _check_ports_free(view: StoreView, service: Service) -> None:
    try:
        check_published_ports(view, service.spec, service.id)
    except InvalidArgument as error:
        raise Conflict(f"cannot start service {service.spec.name}: {error.message}", *error.objects) from None


def finished_tasks(view: StoreView, service: Service) -> list[Task]:
    """Return the last task of each slot that has finished and will not be restarted.

    A job reruns as a whole, and only if all tasks of its last run failed. A scheduled job waits for its next scheduled time.
    A one-off command never reruns.
    """
    if ONE_OFF_LABEL in service.spec.labels:
        return []
    candidates = view.find(Task, "service", service.id)
    if has_job_mode(service):
        candidates = [
            task for task in candidates if task.job_iteration == Version(index=current_job_iteration(service))
        ]
        if service.spec.schedule or any(map(should_task_run, candidates)):
            return []
    slots = group_by_slot(task for task in candidates if not is_handing_over(task)).values()
    return [tasks[-1] for tasks in slots if not any(map(should_task_run, tasks)) and is_slot_finished(service, tasks)]


def list_exited_services(view: StoreView, stack: str) -> list[str]:
    exited = (service for service in view.find(Service, "stack", stack) if has_exited(view, service))
    return sorted(compose_service_key(service.spec.name, service.spec.labels) for service in exited)


def rerun_tasks(view: StoreView, service: Service, tasks: list[Task], ids: IdGenerator) -> tuple[PutObject, ...]:
    """Return the changes that replace `tasks` with new ones, which wait for the service's dependencies again."""
    if has_job_mode(service):
        return (PutObject(advance_job_iteration(view, service, service)),)
    return _replace_finished_tasks(view, _with_dependency_wait(service), tasks, ids)


def _replace_finished_tasks(
    view: StoreView, service: Service, tasks: list[Task], ids: IdGenerator
) -> tuple[PutObject, ...]:
    changes = [PutObject(service)]
    for task in tasks:
        node_id = "" if task.slot else task.node_id
        version = choose_task_version(service, (task,))
        changes.append(PutObject(disregard_finished_task(view, task)))
        rerun = new_task(service, ids(), slot=task.slot, node_id=node_id, version=version)
        original = view.get(Task, task.replaces)
        if original and is_handing_over(original):
            rerun = replace(rerun, replaces=original.id)
        changes.append(PutObject(rerun))
    return tuple(changes)


def reset_restart_backoff(view: StoreView, service: Service) -> list[PutObject]:
    """Return the changes that retry crash-looping slots immediately, because the user may have removed the cause.

    An update keeps its count of failures, which decides on its rollback.
    """
    if has_job_mode(service) or is_replacing_tasks(service):
        return []
    held = filter(is_task_start_held, tasks_in_phase(view, service, "delayed"))
    looping = (task for task in held if keeps_failing(service, task) or keeps_completing(task))
    return [PutObject(replace(task, consecutive_restarts=0, early_completions=0)) for task in looping]


def retry_with_new_credentials(view: StoreView, before: Service, after: Service) -> list[PutObject]:
    """Reset the backoff if an update only supplies registry credentials, which replaces no task."""
    if after.credentials == before.credentials or after.spec_version != before.spec_version:
        return []
    return reset_restart_backoff(view, before)


def _with_dependency_wait(service: Service) -> Service:
    """Make the service wait for its dependencies again. If an update is already waiting for them, the stable version starts meanwhile."""
    if service.fallback and awaits_dependencies(service):
        return service
    return replace(service, unblocked_generation=NOT_UNBLOCKED)
