"""Remembers which of a stack's jobs have ended, so that a rollback that recreates a removed one does not run it again.

A revision cannot tell: a job that ran for long before it finished or failed is recorded as stable, like a server.
"""

from __future__ import annotations

from common.compose.service_names import cluster_service_name
from common.model import Service, Stack
from common.one_off import ONE_OFF_LABEL
from manager.state.services.kinds import is_server
from manager.state.services.rerun_decision import ENDED_STATES
from manager.state.services.rerun_facts import read_run_state, service_key
from manager.state.tasks.task_counts import count_service_tasks, permanently_finished_tasks
from manager.store.base import StoreView


def list_ended_jobs(view: StoreView, stack: Stack) -> list[str]:
    """Return their compose keys. A removed service keeps its record while a revision defines it."""
    keys = {key for revision in stack.revisions for key in revision.project.get("services", {})}
    ended = keys.intersection(stack.ended_jobs)
    for key in keys:
        for service in view.find(Service, "name", cluster_service_name(stack.spec.name, key)):
            if not is_job_record_outdated(view, stack, service):
                continue
            if key in ended:
                ended.remove(key)
            else:
                ended.add(key)
    return sorted(ended)


def is_job_record_outdated(view: StoreView, stack: Stack, service: Service) -> bool:
    if service.pending_delete or ONE_OFF_LABEL in service.spec.labels:
        return False
    return is_ended_job(view, service) != (service_key(service) in stack.ended_jobs)


def is_ended_job(view: StoreView, service: Service) -> bool:
    if is_server(service) or not (service.stopped or has_finished(view, service)):
        return False
    return read_run_state(view, service) in ENDED_STATES


def has_finished(view: StoreView, service: Service) -> bool:
    """Return whether no task runs, and one has ended for good. Unlike `has_exited`, this does not read all tasks."""
    if service.spec.schedule or count_service_tasks(view, service).running:
        return False
    return any(next(permanently_finished_tasks(view, service, phase), None) for phase in ("complete", "failed"))
