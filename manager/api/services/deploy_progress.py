"""Reports a service's progress in a revision, which clients wait for after a deploy."""

from __future__ import annotations

from typing import Any

from common.model import Service, Task
from common.model.finishing import grace_period
from common.model.stack import DEPLOYING
from manager.state.progress_lookup import find_service_stack, progress_in_revision
from manager.state.services.dependencies import is_replacing_tasks
from manager.state.services.health import ServiceHealth
from manager.state.services.task_condition import TaskCondition, classify_task, slow_start_deadline
from manager.state.stacks.progress import advance_progress, is_ready, monitor_deadline, monitored_time
from manager.state.tasks.killed_tasks import list_killed_tasks
from manager.state.tasks.specs import task_spec
from manager.state.tasks.task_counts import tasks_in_phase
from manager.store.base import StoreView


def progress_json(view: StoreView, service: Service, health: ServiceHealth, number: int) -> dict[str, Any] | None:
    """Return the service's progress in revision `number`, or None if that is not recorded.

    `Ready` means that only the monitor period remains, of which `MonitoredSeconds` have passed.
    `Monitored` means that it has ended too, so that the deploy at most waits for removed replicas to stop.
    `TaskID` names the task that failed, or the slow one that has `SecondsLeft`.
    `Waiting` means that the managers are still deciding, whatever the service's health says.
    `Killed` lists the replaced tasks that have been killed since the deploy.
    """
    stack = find_service_stack(view, service)
    revisions = (revision for revision in (stack.revisions if stack else ()) if revision.number == number)
    revision = next(revisions, None)
    progress = progress_in_revision(revision, service) if revision else None
    if revision is None or progress is None:
        return None

    result: dict[str, Any] = {"State": progress.state, "Error": progress.error, "TaskID": progress.failed_task}
    if killed := list_killed_tasks(view, service, revision.at):
        result["Killed"] = [_killed_task_json(view, task) for task in killed]
    if progress.state != DEPLOYING:
        return result
    if advance_progress(view, progress, is_current=True).error:  # the leader is about to record a failure
        return result | {"Waiting": True}
    result["Ready"] = is_ready(view, service, health)
    if result["Ready"]:
        result["MonitoredSeconds"] = monitored_time(view, service).total_seconds()
        result["Monitored"] = not (monitor_deadline(view, service) or is_replacing_tasks(service))
    result["Waiting"] = _has_tolerated_delay(view, service)
    return result | _slow_start_json(view, service)


def _killed_task_json(view: StoreView, task: Task) -> dict[str, Any]:
    seconds = grace_period(task_spec(view, task)).total_seconds()
    return {"Name": task.name, "GraceSeconds": seconds, "Displaced": task.displaced}


def _has_tolerated_delay(view: StoreView, service: Service) -> bool:
    """Return whether a task waits for its volume, or the update is retrying one."""
    waiting = next(tasks_in_phase(view, service, "waiting"), None)
    if waiting and classify_task(view, service, waiting) is TaskCondition.AWAITS_VOLUME:
        return True
    task = next(tasks_in_phase(view, service, "delayed"), None)
    if task and classify_task(view, service, task) is TaskCondition.AWAITS_VOLUME:
        return True
    task = task or next(tasks_in_phase(view, service, "restarted"), None)
    return task is not None and task.consecutive_restarts > 0 and is_replacing_tasks(service)


def _slow_start_json(view: StoreView, service: Service) -> dict[str, Any]:
    for phase in ("unhealthy", "starting") if is_replacing_tasks(service) else ():
        task = next(tasks_in_phase(view, service, phase), None)
        if task and (deadline := slow_start_deadline(view, service, task)):
            return {"TaskID": task.id, "SecondsLeft": int((deadline - view.now).total_seconds())}
    return {}
