"""Provides pure functions that start, track and evaluate the runs of a job.

A run is one iteration of the job. A plain job has a single implicit run, and the next service update removes that run's tasks.
`JobStatus.runs` records the runs of jobs that are scheduled or were rerun manually.
"""

from __future__ import annotations

from datetime import datetime

from msgspec.structs import replace

from common.model import Node, Service, Task, TaskState, Version
from common.model.service import FORBID, REPLACE_RUN, JobRun, JobStatus
from common.specs.cron import next_scheduled_time
from manager.state.tasks.slots import (
    FAILURE_STATES,
    can_keep_tasks,
    current_job_iteration,
    group_by_slot,
    has_job_mode,
    is_on_lost_node,
    is_slot_finished,
    must_not_restart_elsewhere,
    runs_at_most_once,
    should_task_run,
    total_completions,
)
from manager.store.base import StoreView

RUNNING, COMPLETE, FAILED, STOPPED, SKIPPED = "running", "complete", "failed", "stopped", "skipped"
MAX_CONCURRENT_RUNS = 20  # per job; more would be unlikely to finish
MAX_RUN_HISTORY = 100  # applies regardless of the cluster's limit


def list_job_runs(service: Service) -> list[JobRun]:
    """Return the job's runs, oldest first, including the implicit run of a plain job."""
    status = service.job_status or JobStatus()
    if status.runs or service.spec.schedule or not has_job_mode(service):
        return status.runs
    version = service.spec_version.index
    return [
        JobRun(
            iteration=current_job_iteration(service),
            state=RUNNING,
            started_at=status.last_execution,
            spec_version=version,
        )
    ]


def has_run_history(service: Service) -> bool:
    return service.spec.schedule is not None or bool(service.job_status and service.job_status.runs)


def reschedule_job(before: Service, after: Service, now: datetime) -> Service:
    """Return `after` with the runs of `before` preserved. If the schedule changed, compute the next run from `now`."""
    schedule, status = after.spec.schedule, before.job_status or JobStatus()
    at = status.next_run if schedule == before.spec.schedule else None
    at = at or (next_scheduled_time(schedule, now) if schedule else None)
    return replace(after, job_status=replace(status, runs=list_job_runs(before), next_run=at))


def awaits_first_run(service: Service) -> bool:
    return service.spec.schedule is not None and not list_job_runs(service)


def active_job_runs(service: Service) -> list[JobRun]:
    return [run for run in list_job_runs(service) if run.state == RUNNING]


def last_run_error(service: Service) -> str:
    """Return the error of the last run that completed or failed, or "" if it succeeded."""
    ended = (run for run in reversed(list_job_runs(service)) if run.state in (COMPLETE, FAILED))
    last = next(ended, None)
    return f"run {last.iteration} failed: {last.err or 'unknown error'}" if last and last.state == FAILED else ""


def has_completed_during_current_run(service: Service) -> bool:
    """Return whether an earlier run completed after the current one started. If runs always overlap, the current one never has."""
    *earlier, current = [run for run in list_job_runs(service) if run.state != SKIPPED] or [JobRun()]
    since = current.started_at if current.state == RUNNING else None
    return any(run.state == COMPLETE and since and run.ended_at and run.ended_at > since for run in earlier)


def run_blocked_reason(service: Service) -> str:
    active, schedule = active_job_runs(service), service.spec.schedule
    if active and schedule and schedule.overlap == FORBID:
        return f"still busy with run {active[-1].iteration}"
    return f"still busy with {len(active)} runs" if len(active) >= MAX_CONCURRENT_RUNS else ""


def start_job_run(
    service: Service, now: datetime, due: datetime | None = None, args: list[str] | None = None
) -> Service:
    """Return the service with a new run, stopping the active runs if the overlap policy requires it."""
    runs, number, schedule = list_job_runs(service), current_job_iteration(service) + 1, service.spec.schedule
    if schedule and schedule.overlap == REPLACE_RUN:
        runs = stop_active_runs(runs, now, f"replaced by run {number}")
    run = JobRun(
        iteration=number, state=RUNNING, due=due, started_at=now, args=args, spec_version=service.spec_version.index
    )
    status = service.job_status or JobStatus()
    status = replace(status, job_iteration=Version(index=number), last_execution=now, runs=[*runs, run])
    return replace(service, job_status=status)


def record_skipped_run(runs: list[JobRun], due: datetime, reason: str) -> list[JobRun]:
    """Append a record of a skipped run. Consecutive skips are collapsed into the latest one."""
    before = runs[:-1] if runs and runs[-1].state == SKIPPED else runs
    return [*before, JobRun(state=SKIPPED, due=due, err=reason)]


def stop_active_runs(runs: list[JobRun], now: datetime, reason: str) -> list[JobRun]:
    return [replace(run, state=STOPPED, ended_at=now, err=reason) if run.state == RUNNING else run for run in runs]


def prune_job_runs(runs: list[JobRun], limit: int) -> list[JobRun]:
    """Keep all active runs, and the newest `limit` of each kind: finished, failed, skipped. A negative limit means the maximum."""
    limit = MAX_RUN_HISTORY if limit < 0 else min(max(limit, 1), MAX_RUN_HISTORY)
    finished = [run for run in runs if run.state not in (RUNNING, SKIPPED)]
    numbers = {
        run.iteration for run in (*finished[-limit:], *[run for run in finished if run.state == FAILED][-limit:])
    }
    retained = [run for run in runs if run.state == RUNNING or (run.state != SKIPPED and run.iteration in numbers)]
    skipped = [run for run in runs if run.state == SKIPPED][-limit:]
    return [run for run in runs if run in retained or run in skipped]


def tasks_of_run(view: StoreView, service: Service, run: JobRun) -> list[Task]:
    tasks = view.find(Task, "service", service.id)
    return [task for task in tasks if task.job_iteration and task.job_iteration.index == run.iteration]


def has_task_started(task: Task) -> bool:
    return task.status.state.order >= TaskState.STARTING.order


def is_run_blocked(tasks: list[Task]) -> bool:
    """Return whether the run with these tasks has none running, because they wait for a node, a dependency or a retry."""
    live = [task for task in tasks if should_task_run(task) and not task.status.state.terminal]
    waiting = (task.desired_state is not TaskState.COMPLETE or task.status.err for task in live)
    return not tasks or (any(waiting) and not any(map(has_task_started, live)))


def is_about_to_switch_version(view: StoreView, service: Service, task: Task) -> bool:
    """Return whether a held task must not start, because its blocked run gets the job's current version instead."""
    if task.job_iteration is None or task.spec_version == service.spec_version or not has_run_history(service):
        return False
    runs = (run for run in active_job_runs(service) if run.iteration == task.job_iteration.index)
    return any(is_run_blocked(tasks_of_run(view, service, run)) for run in runs)


def is_job_slot_done(service: Service, tasks: list[Task]) -> bool:
    """Return whether the slot with these tasks has completed or failed permanently."""
    if _any_completed(tasks):
        return True
    interrupted = runs_at_most_once(service) and tasks[-1].status.state.order >= TaskState.ASSIGNED.order
    return not any(map(should_task_run, tasks)) and (interrupted or is_slot_finished(service, tasks))


def evaluate_job_run(view: StoreView, service: Service, run: JobRun) -> JobRun:
    """Return `run` with its result if all its slots have finished. A global job does not wait for nodes that are down or drained."""
    total, slots = total_completions(service.spec.mode), [*group_by_slot(tasks_of_run(view, service, run)).values()]
    finished = [
        tasks
        for tasks in slots
        if is_job_slot_done(service, tasks) or (total is None and _was_evicted(view, service, tasks[-1]))
    ]
    if len(finished) < (max(len(slots), 1) if total is None else total):
        return run
    last = [tasks[-1].status for tasks in finished]
    ended_at = max((status.timestamp if status.state.terminal else view.now for status in last), default=view.now)
    failed = next((tasks[-1] for tasks in finished if not _any_completed(tasks)), None)
    if failed is None:
        return replace(run, state=COMPLETE, ended_at=ended_at)
    container = failed.status.container_status
    err = failed.status.err or _describe_interruption(view, failed)
    return replace(run, state=FAILED, ended_at=ended_at, exit_code=container.exit_code if container else 0, err=err)


def _was_evicted(view: StoreView, service: Service, task: Task) -> bool:
    if must_not_restart_elsewhere(service, task):
        return False  # it waits for its node
    return is_on_lost_node(view, task) or not (should_task_run(task) or can_keep_tasks(view.get(Node, task.node_id)))


def _describe_interruption(view: StoreView, task: Task) -> str:
    if task.status.state in FAILURE_STATES:
        return ""
    return "node is down" if is_on_lost_node(view, task) else "the task was evicted from its node"


def _any_completed(tasks: list[Task]) -> bool:
    return any(task.status.state is TaskState.COMPLETE for task in tasks)
