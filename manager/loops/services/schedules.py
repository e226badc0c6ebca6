"""Starts scheduled job runs, records their results and prunes the run history.

The next run time is kept in the store, so a new leader neither repeats nor skips a run, even if its clock differs. If several runs
were missed while there was no leader, only the latest is started.

After the clock is set back:

1. An interval or a wildcard schedule continues by the new time. It only omits the time of its latest run, so that a small
   correction or a leader whose clock is behind does not start that run again.
2. A schedule with fixed times keeps its next run, unless the step was longer than MAX_CLOCK_STEP_BACK. It then continues by the
   new time too, and omits every time for which its history has a run.
"""

from __future__ import annotations

from collections.abc import Iterable
from datetime import datetime, timedelta

from msgspec.structs import replace

from common.model import Service, Task
from common.model.service import REPLACE_RUN, JobRun, Schedule
from common.model.task import UNKNOWN_EXIT_CODE
from common.specs.cron import has_fixed_times, last_scheduled_time, next_scheduled_time
from manager.loops.base import Requeue
from manager.loops.tasks.reaper import task_history_limit
from manager.state.backups.rehearsal import REHEARSAL_REASON, is_rehearsal
from manager.state.tasks.runs import (
    RUNNING,
    SKIPPED,
    active_job_runs,
    evaluate_job_run,
    has_run_history,
    has_task_started,
    is_run_blocked,
    list_job_runs,
    prune_job_runs,
    record_skipped_run,
    run_blocked_reason,
    start_job_run,
    stop_active_runs,
    tasks_of_run,
)
from manager.state.tasks.slots import task_lifecycle_changed, timedelta_from_ns
from manager.store.base import Change, ObjectChange, PutObject, StoreView

MAX_CLOCK_STEP_BACK = timedelta(hours=3)  # as in cron, setting the clock back by less than this moves no fixed time


class CronLoop:
    """Keys are service IDs."""

    name = "schedules"
    serial = False
    kinds = (Service, Task)

    def keys(self, change: ObjectChange) -> Iterable[str]:
        subject = change.object
        if isinstance(subject, Task):
            is_run = subject.job_iteration is not None
            return (subject.service_id,) if is_run and (task_lifecycle_changed(change) or subject.status.err) else ()
        return (subject.id,) if isinstance(subject, Service) and change.after and has_run_history(subject) else ()

    def start(self, view: StoreView) -> Iterable[str]:
        return [service.id for service in view.all(Service) if has_run_history(service)]

    def reconcile(self, view: StoreView, key: str) -> list[Change | Requeue]:
        service = view.get(Service, key)
        if service is None or service.pending_delete or service.job_status is None or not has_run_history(service):
            return []
        updated = _record_run_results(view, service)
        if service.spec.schedule:
            updated = _start_due_run(view, updated, service.spec.schedule)
        status = updated.job_status or service.job_status
        updated = replace(
            updated, job_status=replace(status, runs=prune_job_runs(status.runs, task_history_limit(view)))
        )
        changes: list[Change | Requeue] = [PutObject(updated)] if updated != service else []
        return [*changes, Requeue(key, status.next_run)] if status.next_run else changes


def _record_run_results(view: StoreView, service: Service) -> Service:
    """Return the service with the results of finished runs recorded. Stopping a scheduled service permanently ends its active runs."""
    before = list_job_runs(service)
    runs = [_advance_run(view, service, run) if run.state == RUNNING else run for run in before]
    if service.stopped and service.spec.schedule:
        runs = stop_active_runs(runs, view.now, "the service was stopped")
    died = any(run.exit_code == UNKNOWN_EXIT_CODE for run in runs if run not in before)
    if died and runs[-1].state == SKIPPED:  # the run that blocked it had died with its machine, so it is due again
        return _with_job_status(service, runs=runs[:-1], next_run=runs[-1].due)
    return _with_job_status(service, runs=runs)


def _advance_run(view: StoreView, service: Service, run: JobRun) -> JobRun:
    """Record an active run's result. A blocked run switches to the current spec, which may correct the cause."""
    run = evaluate_job_run(view, service, run)
    outdated = run.state == RUNNING and run.spec_version != service.spec_version.index
    if outdated and is_run_blocked(tasks_of_run(view, service, run)):
        return replace(run, spec_version=service.spec_version.index)
    return run


def _skip_reason(view: StoreView, service: Service, schedule: Schedule, due: datetime) -> str:
    """Return why the run that is due must not start, or "". Runs do not queue up, because they would all start concurrently."""
    if is_rehearsal(view):
        return REHEARSAL_REASON
    if schedule.start_deadline and view.now - due > timedelta_from_ns(schedule.start_deadline):
        return "the start deadline was missed"
    if (reason := run_blocked_reason(service)) or schedule.overlap == REPLACE_RUN:
        return reason
    for run in active_job_runs(service):
        tasks = tasks_of_run(view, service, run)
        if is_run_blocked(tasks) and not any(map(has_task_started, tasks)):
            return f"run {run.iteration} is still waiting to start"
    return ""


def _start_due_run(view: StoreView, service: Service, schedule: Schedule) -> Service:
    status, now = service.job_status, view.now
    if status is None or status.next_run is None:
        return service
    if status.next_run > now:
        step_back = MAX_CLOCK_STEP_BACK if has_fixed_times(schedule) else timedelta()
        latest = next_scheduled_time(schedule, now + step_back)
        invalid = latest is not None and status.next_run > latest  # computed while the clock was ahead
        return _with_job_status(service, next_run=_find_next_run(service, schedule, now)) if invalid else service
    due = last_scheduled_time(schedule, status.next_run, now)
    service = _with_job_status(service, next_run=_find_next_run(service, schedule, now))
    if service.stopped:
        return service
    if reason := _skip_reason(view, service, schedule, due):
        return _with_job_status(service, runs=record_skipped_run(list_job_runs(service), due, reason))
    return start_job_run(service, now, due)


def _find_next_run(service: Service, schedule: Schedule, after: datetime) -> datetime | None:
    """Return the first scheduled time after `after` that does not repeat a run from before the clock was set back."""
    started = [run.due for run in list_job_runs(service) if run.due and run.state != SKIPPED]
    omitted = started if has_fixed_times(schedule) else started[-1:]
    moment = next_scheduled_time(schedule, after)
    while moment is not None and moment in omitted:
        moment = next_scheduled_time(schedule, moment)
    return moment


def _with_job_status(service: Service, **changes: object) -> Service:
    return replace(service, job_status=replace(service.job_status, **changes)) if service.job_status else service
