"""Starts scheduled job runs, records their results and prunes the run history.

The next run time is kept in the store, so a new leader neither repeats nor skips a run, even if its clock differs. If several runs
were missed while there was no leader, only the latest is started.
"""

from __future__ import annotations

from collections.abc import Iterable
from datetime import datetime, timedelta

from msgspec.structs import replace

from common.model import Service, Task
from common.model.service import Schedule
from manager.loops.base import Requeue
from manager.loops.reaper import task_history_limit
from manager.state.cron import last_scheduled_time, next_scheduled_time
from manager.state.runs import (
    RUNNING,
    evaluate_job_run,
    has_run_history,
    list_job_runs,
    prune_job_runs,
    record_skipped_run,
    run_blocked_reason,
    start_job_run,
    stop_active_runs,
)
from manager.state.slots import task_lifecycle_changed, timedelta_from_ns
from manager.store.base import Change, ObjectChange, PutObject, StoreView

MAX_CLOCK_STEP_BACK = timedelta(hours=3)  # as in cron, setting the clock back by less than this repeats no runs


class CronLoop:
    """Keys are service IDs."""

    name = "schedules"
    serial = False
    kinds = (Service, Task)

    def keys(self, change: ObjectChange) -> Iterable[str]:
        subject = change.object
        if isinstance(subject, Service):
            return (subject.id,) if change.after and has_run_history(subject) else ()
        if isinstance(subject, Task) and subject.job_iteration is not None and task_lifecycle_changed(change):
            return (subject.service_id,)
        return ()

    def start(self, view: StoreView) -> Iterable[str]:
        return [service.id for service in view.all(Service) if has_run_history(service)]

    def reconcile(self, view: StoreView, key: str) -> list[Change | Requeue]:
        service = view.get(Service, key)
        if service is None or service.pending_delete or service.job_status is None or not has_run_history(service):
            return []
        updated = _record_run_results(view, service)
        if service.spec.schedule:
            updated = _start_due_run(updated, service.spec.schedule, view.now)
        status = updated.job_status or service.job_status
        updated = replace(
            updated, job_status=replace(status, runs=prune_job_runs(status.runs, task_history_limit(view)))
        )
        changes: list[Change | Requeue] = [PutObject(updated)] if updated != service else []
        return [*changes, Requeue(key, status.next_run)] if status.next_run else changes


def _record_run_results(view: StoreView, service: Service) -> Service:
    """Return the service with the results of finished runs recorded. Stopping a scheduled service permanently ends its active runs."""
    runs = [evaluate_job_run(view, service, run) if run.state == RUNNING else run for run in list_job_runs(service)]
    if service.stopped and service.spec.schedule:
        runs = stop_active_runs(runs, view.now, "the service was stopped")
    return _with_job_status(service, runs=runs)


def _start_due_run(service: Service, schedule: Schedule, now: datetime) -> Service:
    status = service.job_status
    if status is None or status.next_run is None:
        return service
    if status.next_run > now:
        latest = next_scheduled_time(schedule, now + MAX_CLOCK_STEP_BACK)
        invalid = latest is not None and status.next_run > latest  # computed while the clock was far ahead
        return _with_job_status(service, next_run=next_scheduled_time(schedule, now)) if invalid else service
    due = last_scheduled_time(schedule, status.next_run, now)
    service = _with_job_status(service, next_run=next_scheduled_time(schedule, now))
    if service.stopped:
        return service
    late = schedule.start_deadline and now - due > timedelta_from_ns(schedule.start_deadline)
    if reason := "the start deadline was missed" if late else run_blocked_reason(service):
        return _with_job_status(service, runs=record_skipped_run(list_job_runs(service), due, reason))
    return start_job_run(service, now, due)


def _with_job_status(service: Service, **changes: object) -> Service:
    return replace(service, job_status=replace(service.job_status, **changes)) if service.job_status else service
