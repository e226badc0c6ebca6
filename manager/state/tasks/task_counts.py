"""Counts a service's tasks from an index. Only permanently terminated tasks are examined individually."""

from __future__ import annotations

from collections.abc import Iterator

import msgspec

from common.model import Service, Task
from manager.state.tasks.canary import awaits_approval
from manager.state.tasks.runs import awaits_first_run
from manager.state.tasks.silent_tasks import find_silent_tasks
from manager.state.tasks.slots import (
    current_job_iteration,
    has_job_mode,
    may_restart,
    restart_policy,
    slot_order,
    stable_spec_version,
    total_completions,
    uses_compose_restart_delay,
)
from manager.state.tasks.specs import is_version_outdated
from manager.store.base import StoreView
from manager.store.indices import slot_key, task_phase_index_keys

FAILING_THRESHOLD = 3  # consecutive failures before a service counts as failing
PROMPT_FAILING_THRESHOLD = 11  # the same for the shorter compose restart delay; reached in about the same time
COMPLETING_THRESHOLD = 7  # early exits with 0 before they are reported; reached in about 6 seconds


class TaskCounts(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """Counts a service's tasks by phase.
    * `desired`: should run or, for a job, complete. For a global service, the number that its loop created.
    * `pending`: not started yet.
    * `starting`: started, but the health is not known yet.
    * `running`: running at any version. `healthy` counts those whose health check is not failing.
    * `done`: completed successfully and will not restart.
    * `ready`: healthy at the desired version, or done.
    * `outdated`: healthy, but due to be replaced by an update.
    """

    desired: int
    pending: int
    starting: int
    running: int
    healthy: int
    done: int
    ready: int
    outdated: int


def count_service_tasks(view: StoreView, service: Service) -> TaskCounts:
    """Count the service's tasks, excluding those on silent nodes."""
    total, job, (current, *past) = total_completions(service.spec.mode), has_job_mode(service), _generations(service)
    total = 0 if service.stopped or awaits_first_run(service) else total
    lost = [key for task in find_silent_tasks(view, service) for key in task_phase_index_keys(task)]

    def count(phase: str, *generations: int) -> int:
        size = 0
        for generation in generations:
            key = f"{service.id}.{generation}.{phase}"
            size += view.size(Task, "phase", key) - lost.count(key)
        return size

    pending, starting, healthy, unhealthy = (
        count(phase, current, *past) for phase in ("pending", "starting", "running", "unhealthy")
    )
    done = count("complete", current) if job else len([*permanently_finished_tasks(view, service, "complete")])
    if total is None:
        failed = sum(_is_newest_in_slot(view, task) for task in permanently_finished_tasks(view, service, "failed"))
        total = pending + starting + healthy + unhealthy + done + failed

    def is_acceptable(version: int) -> bool:
        return not is_version_outdated(service, version) or (
            awaits_approval(service) and version == stable_spec_version(service).index
        )

    ready = 0 if job else count("running", current, *(version for version in past if is_acceptable(version)))
    return TaskCounts(
        desired=total,
        pending=pending,
        starting=starting,
        running=healthy + unhealthy,
        healthy=healthy,
        done=done,
        ready=ready + done,
        outdated=0 if job else healthy - ready,
    )


def tasks_in_phase(view: StoreView, service: Service, phase: str) -> Iterator[Task]:
    """Iterate over the tasks of the current version or job iteration in `phase`, most recent first."""
    return view.latest(Task, "phase", f"{service.id}.{_generations(service)[0]}.{phase}")


def permanently_finished_tasks(view: StoreView, service: Service, phase: str) -> Iterator[Task]:
    """Iterate over the tasks in phase "complete" or "failed" that will not be replaced.

    A rollback reuses the old version number, so a slot's history can hold tasks from an earlier deployment of the same version.
    """
    policy = restart_policy(service)
    limited = policy.max_attempts or policy.condition in ("none", "on-failure") or has_job_mode(service)
    final = (task for task in tasks_in_phase(view, service, phase) if limited and not may_restart(service, task))
    return final if has_job_mode(service) else (task for task in final if _is_newest_in_slot(view, task))


def keeps_failing(service: Service, task: Task) -> bool:
    """Return whether the task's slot has been restarted so often in a row that it is unlikely to recover."""
    threshold = PROMPT_FAILING_THRESHOLD if uses_compose_restart_delay(service) else FAILING_THRESHOLD
    return task.consecutive_restarts >= threshold


def keeps_completing(task: Task) -> bool:
    """Return whether the task's slot keeps exiting with 0 soon after its start."""
    return follows_early_completion(task) and task.early_completions >= COMPLETING_THRESHOLD


def follows_early_completion(task: Task) -> bool:
    """Return whether the task's predecessor exited with 0 soon after its start. A failure since would count as a further restart."""
    return task.early_completions > 0 and task.consecutive_restarts == 1


def _is_newest_in_slot(view: StoreView, task: Task) -> bool:
    return all(slot_order(other) <= slot_order(task) for other in view.find(Task, "slot", slot_key(task)))


def _generations(service: Service) -> list[int]:
    """Return the spec versions that tasks may have, current first. For a job, return only the current iteration."""
    return (
        [current_job_iteration(service)]
        if has_job_mode(service)
        else [service.spec_version.index, *service.past_templates]
    )
