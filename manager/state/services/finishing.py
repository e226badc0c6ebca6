"""Decides when a replaced task of a `shoal up` service on a server keeps running next to its replacement.

Such a *finishing task* has been told to stop, and completes either its requests or its work:

1. After a start-first replacement, its HTTP requests get five minutes, or a longer grace period, before the stop signal.
2. If manager/state/services/policy.py allows it, a stop-first replacement starts ten seconds after the stop signal. On the same node,
   that takes free memory for both.
3. A slot has at most one finishing task. The newest stays, unless a rollback has replaced it. Another one loses the time for its
   requests, or is killed if it already had its signal under rule 2.
4. A task also loses the time for its requests if its service stops, or if a replacement needs its room.

manager/loops/tasks/finishing.py stores the results. A task counts for rule 3 once its worker reports that its stop takes long.
"""

from __future__ import annotations

from collections.abc import Sequence

from common.compose.runtime_policy import runtime_policy
from common.model import Network, Service, Task, TaskState
from common.model.finishing import (
    OVERLAP_DELAY,
    Finishing,
    RequestDeadlines,
    can_outlast_overlap_delay,
    grace_period,
    request_finish_time,
)
from common.model.service_policy import STOP_FIRST
from common.model.stop_reason import StopReason
from common.model.task import has_time_for_requests
from common.web.service_routes import explicit_web_routes
from manager.state.services.kinds import runs_to_completion
from manager.state.services.policy import UpdateOrder, find_early_start_obstacle
from manager.state.services.update_order import starts_replacement_first
from manager.state.tasks.sidecars import is_in_sidecar_group, with_template
from manager.state.tasks.slots import is_task_stopped, should_task_run
from manager.state.tasks.specs import is_rolling_back, route_ports, task_spec
from manager.store.base import StoreView
from manager.store.indices import slot_key

_HANDOVER_REASONS = (StopReason.UPDATE, StopReason.ROLLBACK, StopReason.NODE_DRAINED, StopReason.REBALANCED)
_REPLACEMENT_REASONS = (*_HANDOVER_REASONS, StopReason.NODE_SHUTDOWN)
_AFTER_SIGNAL = (Finishing.WORK, Finishing.WORK_WITHOUT_ROOM)


def is_stopping_after_replacement(view: StoreView, task: Task) -> bool:
    is_running = task.status.state is TaskState.RUNNING and not is_task_stopped(view, task)
    return is_running and task.stop_reason in _REPLACEMENT_REASONS


def plan_request_deadlines(view: StoreView, service: Service, task: Task) -> RequestDeadlines | None:
    """Return the deadlines of rule 1, or None if the task has only its grace period."""
    policy = runtime_policy(service.spec.labels)
    if not policy.guards_updates or policy.skips_draining or not route_ports(service.spec):
        return None
    if any(route.tls == "passthrough" for route in explicit_web_routes(service.spec)):
        return None  # an idle connection looks like a request
    if task.stop_reason not in _HANDOVER_REASONS or not task.status.healthy or task.status.finishing:
        return None

    is_replaced = any(other.status.state is TaskState.RUNNING for other in _list_live_tasks(view, task))
    if not is_replaced or not may_keep_requests(view, service, task):
        return None
    template = task_spec(view, task)
    return RequestDeadlines(
        streams=view.now + grace_period(template), requests=view.now + request_finish_time(template)
    )


def may_keep_requests(view: StoreView, service: Service, task: Task) -> bool:
    """Return whether the service still runs, with a definition whose tasks can run next to `task`."""
    if service.stopped or service.pending_delete or task.desired_state is TaskState.REMOVE:
        return False
    return starts_replacement_first(view, service, task, rollback=is_rolling_back(service))


def find_early_start_blocker(view: StoreView, service: Service, task: Task) -> str:
    """Return why rule 2 does not apply to the running `task`, or "". Both its definition and the current one must allow it."""
    template = task_spec(view, task) or service.spec.task_template
    for each in (service, with_template(service, template)):
        if obstacle := find_early_start_obstacle(each.spec, rollback=is_rolling_back(service)):
            return obstacle
        if is_in_sidecar_group(view, each):
            return "it shares a namespace with another service"
        networks = filter(None, (view.get(Network, entry.target) for entry in each.spec.task_template.networks))
        if any(network.spec.driver == "host" for network in networks):
            return "it uses the host's network"

    if runs_to_completion(view, service):
        return "it runs to completion"
    return "" if task.status.stateless else "it may write to a volume, such as one that the image declares"


def is_finishing_work(view: StoreView, service: Service, task: Task) -> bool:
    """Return whether rule 2 applies to the task, apart from memory."""
    if task.status.finishing not in _AFTER_SIGNAL or task.displaced or not is_stopping_after_replacement(view, task):
        return False
    return not find_early_start_blocker(view, service, task)


def is_finishing(view: StoreView, service: Service, task: Task) -> bool:
    """Return whether the task holds nothing that a replacement waits for. Rule 4 makes this false for one that does."""
    return _is_finishing_requests(view, task) or is_finishing_work(view, service, task)


def select_displaced_tasks(view: StoreView, service: Service, slot_tasks: Sequence[Task]) -> list[Task]:
    """Return the finishing tasks that rule 3 ends."""
    finishing = [task for task in slot_tasks if _is_finishing_requests(view, task)]
    if _are_replacements_stateless(slot_tasks):
        finishing += [task for task in slot_tasks if is_finishing_work(view, service, task)]
    finishing.sort(key=lambda task: (task.stop_reason != StopReason.ROLLBACK, task.created_at))
    return finishing[:-1]


def find_awaited_predecessors(view: StoreView, service: Service, running: Sequence[Task], task: Task) -> list[Task]:
    """Return those of the held task's `running` predecessors that must stop before it starts."""
    awaited = [each for each in running if not _is_keeping_requests(view, service, each)]
    if len(awaited) != 1 or not is_finishing_work(view, service, awaited[0]):
        return awaited
    if _lacks_memory(awaited[0], task) or not _are_replacements_stateless(view.find(Task, "slot", slot_key(task))):
        return awaited
    return []


def describe_predecessor_wait(view: StoreView, service: Service, task: Task) -> str:
    """Return why a prepared task waits for a predecessor that is slow to stop, or ""."""
    if task.desired_state is not TaskState.READY:
        return ""
    for other in view.find(Task, "slot", slot_key(task)):
        if other.status.finishing not in _AFTER_SIGNAL or not is_stopping_after_replacement(view, other):
            continue
        reason = find_early_start_blocker(view, service, other)
        if not reason and _lacks_memory(other, task):
            reason = "the node has too little free memory for both"
        return f"waiting for the old task to exit, because {reason}" if reason else "waiting for the old task to exit"
    return ""


def describe_update_order(view: StoreView, service: Service, order: UpdateOrder, tasks: Sequence[Task]) -> str:
    """Return the reason for the order in which `tasks` are replaced, and whether rule 2 applies if their grace period is long."""
    slow = [task for task in tasks if can_outlast_overlap_delay(task_spec(view, task))]
    if order.order != STOP_FIRST or not slow or not runtime_policy(service.spec.labels).guards_updates:
        return order.reason

    blocker = next(filter(None, (find_early_start_blocker(view, service, task) for task in slow)), "")
    if not blocker:
        return f"{order.reason}; a new task starts {OVERLAP_DELAY.seconds} seconds after the stop signal"
    if blocker == order.reason:
        return order.reason
    return f"{order.reason}; a new task waits for the old one to exit, because {blocker}"


def _is_finishing_requests(view: StoreView, task: Task) -> bool:
    is_reported = task.status.finishing == Finishing.REQUESTS
    return is_reported and has_time_for_requests(task) and not is_task_stopped(view, task)


def _is_keeping_requests(view: StoreView, service: Service, task: Task) -> bool:
    return has_time_for_requests(task) and may_keep_requests(view, service, task)


def _lacks_memory(predecessor: Task, task: Task) -> bool:
    """On another node, the replacement needs the same memory whether or not it waits."""
    return predecessor.status.finishing == Finishing.WORK_WITHOUT_ROOM and predecessor.node_id == task.node_id


def _are_replacements_stateless(slot_tasks: Sequence[Task]) -> bool:
    """Only a node that has prepared a version knows the volumes that its image declares."""
    stateless = {task.spec_version for task in slot_tasks if task.status.stateless}
    versions = {task.spec_version for task in slot_tasks if should_task_run(task)}
    return bool(versions) and versions <= stateless


def _list_live_tasks(view: StoreView, task: Task) -> list[Task]:
    return [*filter(should_task_run, view.find(Task, "slot", slot_key(task)))]
