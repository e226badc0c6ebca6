"""Computes the health of a service's tasks. The API, the metrics and the verdict (manager/findings/verdict.py) use this one result."""

from __future__ import annotations

from datetime import timedelta
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from common.compose.runtime_policy import ready_timeout, runtime_policy
from common.model import EPOCH, Node, Service, Task, TaskState, UpdateStatus, VolumeState
from common.model.node import MAX_CUT_OFF_WAIT
from common.model.service import Dependency
from common.reasons import PORT_WAITS, Reason
from common.text.update_failure import summarize_update_failure
from manager.state.lookup import node_name
from manager.state.services.boot_order import find_booting_dependency
from manager.state.services.dependencies import (
    find_dependency_cycle,
    find_post_start_task,
    first_unmet_dependency,
    has_failed_condition,
    has_service_started,
    is_awaited_to_complete,
    is_rollout_settled,
    resolve_dependency,
)
from manager.state.services.disruption import describe_sibling_task_wait, find_disruption_blocker, is_task_stuck
from manager.state.services.exclusive import (
    describe_exclusive_wait,
    find_unreachable_awaited_tasks,
    is_migration,
    is_sole_writer,
)
from manager.state.services.finishing import describe_predecessor_wait
from manager.state.services.port_conflicts import check_port_reachability
from manager.state.services.repin import list_local_data
from manager.state.services.stop_order import describe_stop_wait
from manager.state.services.task_condition import TaskCondition, classify_task, find_previous_task, find_task_reason
from manager.state.tasks.canary import awaits_approval, is_canary_awaiting_promotion, is_update_paused
from manager.state.tasks.held_containers import find_held_containers
from manager.state.tasks.runs import active_job_runs, last_run_error
from manager.state.tasks.sidecars import list_owners
from manager.state.tasks.silent_tasks import find_silent_tasks, has_reachable_successor
from manager.state.tasks.slots import (
    FAILURE_STATES,
    awaits_dependencies,
    desired_replicas,
    has_job_mode,
    is_slot_finished,
    is_task_stopped,
    service_mode_name,
    should_task_run,
    total_completions,
)
from manager.state.tasks.task_counts import (
    FAILING_THRESHOLD,
    TaskCounts,
    count_service_tasks,
    keeps_completing,
    keeps_failing,
    permanently_finished_tasks,
    tasks_in_phase,
)
from manager.state.volumes.volumes import (
    describe_promise_end,
    explain_volume_pinning,
    find_chosen_node,
    find_volume_placement,
    find_volume_wait,
    pinned_volume_names,
)
from manager.store.base import StoreView
from manager.store.indices import slot_key

HEALTHY, CONVERGING, DEGRADED, FAILING, FAILED = "well", "changing", "troubled", "failing", "failed"
STABLE_UPTIME = timedelta(seconds=10)  # uptime after which a restart counts as successful
TASK_CREATION_TIME = timedelta(seconds=10)  # after this time, a global service without tasks has no eligible node
_AWAITING_APPROVAL = "awaiting approval"  # reported as CONVERGING, with `ServiceHealth.awaits_approval`
_KEEPS_COMPLETING = "its command keeps exiting with 0, and is restarted with a growing delay"
_DEPENDENCY_FAILED = "dependency failed"  # reported as DEGRADED, with `ServiceHealth.dependency_failed`
_DEPENDENCY_STOPPED = "dependency stopped"  # reported as DEGRADED, with `ServiceHealth.dependency_stopped`
_NO_ELIGIBLE_NODE = "no available node satisfies its placement constraints"
UNKNOWN_REASON = "unknown error"
_MAX_CHAIN_LENGTH = 20  # the longest dependency chain to follow

_CONDITION_PHRASES = {"started": "to start", "healthy": "to be healthy", "completed": "to complete"}
_PROGRESS_MESSAGES = {TaskState.PENDING: "waiting to be scheduled", TaskState.PREPARING: "pulling image"}


class ServiceHealth(msgspec.Struct, frozen=True, gc=False):
    """Summarizes a service's health. The counts come from `TaskCounts`, and `started` is the `depends_on` condition.

    `state` is "well" (matches its spec), "changing" (converging), "troubled" (blocked), "failing" (failing repeatedly, but still
    retried) or "failed" (needs intervention).

    `reason` is the error or what the service is waiting for. A healthy service can have a reason too: a port conflict on some nodes,
    an update that awaits approval or a failed last run. `cause` is its code (common/reasons.py), if a task is responsible.

    `awaits_approval` means that the service cannot converge until a user approves the canary of one of its dependencies.
    `dependency_failed` means that it waits, possibly through other services, for a condition that a dependency has failed.
    `dependency_stopped` means that it waits for a service that a user has stopped.
    """

    state: str
    reason: str = msgspec.field(name="why")
    desired: int = msgspec.field(name="wanted")
    running: int
    ready: int
    done: int
    started: bool = False
    outdated: int = 0
    awaits_approval: bool = msgspec.field(name="unapproved", default=False)
    dependency_failed: bool = False
    dependency_stopped: bool = False
    cause: str = ""

    @property
    def serving(self) -> int:
        """The number of healthy tasks, of any version."""
        return self.ready - self.done + self.outdated


class Assessment(NamedTuple):
    state: str
    reason: str = ""
    cause: str = ""


def assess_health(view: StoreView, service: Service) -> ServiceHealth:
    counts, update = count_service_tasks(view, service), service.update_status
    is_unreachable = False  # no node could bind a published port
    if service.stopped:
        state, reason, cause = _assess_stopped_service(view, service)
    elif service.spec.schedule:
        state, reason, cause = _assess_scheduled_job(view, service, counts)
    elif update and is_update_paused(service) and not awaits_approval(service):
        state, reason, cause = _assess_paused_update(update)
    else:
        state, reason, cause = _assess_active_service(view, service, counts)
        if state in (HEALTHY, CONVERGING) and service.endpoint.ports:
            conflict, is_unreachable = check_port_reachability(view, service)
            if is_unreachable or state == HEALTHY:
                reason = conflict or reason
            if is_unreachable:
                state = FAILING
    health = ServiceHealth(
        state,
        reason,
        counts.desired,
        counts.running,
        counts.ready,
        counts.done,
        has_service_started(view, service) and not is_unreachable,
        counts.outdated,
        cause=cause,
    )
    if state == _DEPENDENCY_STOPPED:
        return replace(health, state=DEGRADED, dependency_stopped=True)
    if state == _DEPENDENCY_FAILED:
        return replace(health, state=DEGRADED, dependency_failed=True)
    return replace(health, state=CONVERGING, awaits_approval=True) if state == _AWAITING_APPROVAL else health


def _assess_active_service(view: StoreView, service: Service, counts: TaskCounts) -> Assessment:
    return (
        _assess_dependencies(view, service)
        or _assess_disruption(view, service)
        or _assess_exclusive_wait(view, service)
        or _assess_node_wait(view, service, counts)
        or _assess_boot_wait(view, service)
        or _assess_task_errors(view, service)
        or _assess_progress(view, service, _without_held_slots(view, service, counts))
    )


def _without_held_slots(view: StoreView, service: Service, counts: TaskCounts) -> TaskCounts:
    """Like a stopped service, a held container is intended, and no deploy waits for it. A global service does not count it anyway."""
    if service_mode_name(service) != "replicated" or counts.ready >= counts.desired:
        return counts
    return replace(counts, desired=counts.desired - len(find_held_containers(view, service)))


def _assess_paused_update(update: UpdateStatus) -> Assessment:
    return Assessment(FAILED, summarize_update_failure(update.message), update.reason.code)


def _assess_stopped_service(view: StoreView, service: Service) -> Assessment:
    if not all(is_task_stopped(view, task) for task in view.find(Task, "service", service.id)):
        return Assessment(CONVERGING, describe_stop_wait(view, service))
    if service.resumes_after_restore:
        return Assessment(CONVERGING, "waiting for its volume to be restored")
    return Assessment(HEALTHY)


def _assess_scheduled_job(view: StoreView, service: Service, counts: TaskCounts) -> Assessment:
    """Assess a scheduled job, which is healthy as long as its next runs can start, regardless of the last result."""
    runs = active_job_runs(service)
    result = None
    if runs:
        result = (
            _assess_dependencies(view, service)
            or _assess_node_wait(view, service, counts)
            or _assess_task_errors(view, service)
        )

    is_overdue = runs and view.now - (runs[-1].started_at or EPOCH) >= TASK_CREATION_TIME
    if not result and is_overdue and not counts.desired and total_completions(service.spec.mode) is None:
        return Assessment(DEGRADED, _NO_ELIGIBLE_NODE)
    return result if result and result.state != CONVERGING else Assessment(HEALTHY, last_run_error(service))


def describe_service_wait(view: StoreView, service: Service) -> str:
    """Return a user-facing description of what the service is waiting for, or ""."""
    wait = _assess_dependencies(view, service) or _assess_disruption(view, service) or _assess_boot_wait(view, service)
    return wait.reason if wait else ""


def previous_task_error(view: StoreView, task: Task) -> str:
    """Return the error of the previous task in this task's slot, or "" if it did not fail."""
    last = find_previous_task(view, task)
    return last.status.err or UNKNOWN_REASON if last and last.status.state in FAILURE_STATES else ""


def _assess_dependencies(view: StoreView, service: Service) -> Assessment | None:
    """Assess a service that waits for dependencies. In a chain, the last service determines the reason for all of them."""
    if _blocking_dependency(view, service) is None:
        return None
    if cycle := _assess_cycle(view, service):
        return cycle
    waits: dict[str, str] = {}  # by ID of the waiting service
    while (
        service.id not in waits
        and len(waits) < _MAX_CHAIN_LENGTH
        and (dependency := _blocking_dependency(view, service))
    ):
        target = resolve_dependency(view, service, dependency)
        if target is None:
            return Assessment(
                DEGRADED,
                ": ".join([*waits.values(), f"waiting for {dependency.service}, which does not exist: create it"]),
            )
        waits[service.id] = f"waiting for {dependency.service} {_CONDITION_PHRASES[dependency.condition]}"
        if target.stopped:
            return Assessment(_DEPENDENCY_STOPPED, f"{': '.join(waits.values())}, which is stopped: start it")
        if target.spec.schedule and dependency.condition == "completed" and not active_job_runs(target):
            hint = f"wait for its next scheduled run, or start one with `shoal service run {target.spec.name}`"
            return Assessment(DEGRADED, f"{': '.join(waits.values())}: {hint}")
        if has_failed_condition(view, target, dependency.condition):
            cause = _describe_failure(view, target)
            return Assessment(_DEPENDENCY_FAILED, ": ".join([*waits.values(), cause]))
        service = target
    return _assess_chain_end(view, service, waits)


def _assess_chain_end(view: StoreView, service: Service, waits: dict[str, str]) -> Assessment:
    """Assess a chain of waiting services by its last one."""
    if service.id in waits:
        before = [*waits.values()][: [*waits].index(service.id)]
        state, reason, cause = _assess_cycle(view, service) or Assessment(CONVERGING)
    else:
        before = [*waits.values()]
        health = None if len(waits) == _MAX_CHAIN_LENGTH else assess_health(view, service)
        assessment = Assessment(health.state, health.reason, health.cause) if health else Assessment(CONVERGING)
        state, reason, cause = assessment
        if state == HEALTHY and awaits_approval(service):
            return Assessment(_AWAITING_APPROVAL, ": ".join([*before, reason]))
    if state in (HEALTHY, CONVERGING):
        return Assessment(CONVERGING, next(iter(waits.values())))
    if state == DEGRADED and _is_restarting_server(view, service):
        cause = Reason.DEPENDENCY_RESTARTING
    elif cause == Reason.EARLIER_TASK_WAIT:
        cause = Reason.NODE_DOWN  # repinning a dependent would not end the wait
    return Assessment(DEGRADED, ": ".join([*before, reason]), cause)


def _is_restarting_server(view: StoreView, service: Service) -> bool:
    task = next(tasks_in_phase(view, service, "delayed"), None)
    if task is None or awaits_dependencies(service) or is_awaited_to_complete(view, service):
        return False
    return classify_task(view, service, task) is TaskCondition.STARTING


def _describe_failure(view: StoreView, service: Service) -> str:
    """Return why a dependency has failed its condition. This ignores its own dependencies, which may form a cycle."""
    if service.update_status and is_update_paused(service):
        return summarize_update_failure(service.update_status.message)
    if failed := next(permanently_finished_tasks(view, service, "failed"), None):
        return failed.status.err or UNKNOWN_REASON
    return (_assess_task_errors(view, service) or ("", "it has exited"))[1]


def _assess_disruption(view: StoreView, service: Service) -> Assessment | None:
    """Report a `one_by_one` service in which a replica cannot be replaced because another one is stuck."""
    for task in view.find(Task, "service", service.id) if service.spec.one_by_one else ():
        if (other := find_disruption_blocker(view, service, task)) and is_task_stuck(view, other):
            return Assessment(DEGRADED, describe_sibling_task_wait(view, service, other))
    return None


def _assess_exclusive_wait(view: StoreView, service: Service) -> Assessment | None:
    """Report a wait for an exclusive task. One whose volume keeps the service on its node is reported by that volume."""
    for task in find_unreachable_awaited_tasks(view, service):
        has_timeout = is_migration(view, service) and not is_sole_writer(view, service, task)
        has_own_reason = has_timeout or pinned_volume_names(view, service, task, service.spec.task_template)
        if should_task_run(task) and has_own_reason:
            continue

        wait = describe_exclusive_wait(view, task)
        if local := list_local_data(view, service):
            repin = f"make sure that the node is off, and run `shoal service repin {service.spec.name} NODE`"
            reason = f"{wait}. The node also has its {local[0]}: to continue elsewhere without that data, {repin}"
            return Assessment(DEGRADED, reason, Reason.NODE_DOWN)
        return Assessment(DEGRADED, wait, Reason.EARLIER_TASK_WAIT)
    return None


def _assess_node_wait(view: StoreView, service: Service, counts: TaskCounts) -> Assessment | None:
    """Report a slot that waits for a silent node. A global service only needs a task on each of the other nodes."""
    if service_mode_name(service) == "global" and counts.desired:
        return None

    for task in find_silent_tasks(view, service):
        if has_reachable_successor(view, task) or _has_last_successor_ended(view, service, task):
            continue
        node = view.get(Node, task.node_id)
        if node and node.status.is_cut_off:
            return _assess_cut_off_task(view, service, task, node)
        if task.node_wait_reason:
            reason = f"waiting for its node: {task.node_wait_reason}"
            return Assessment(DEGRADED, reason, find_task_reason(view, service, task))
    return None


def _has_last_successor_ended(view: StoreView, service: Service, task: Task) -> bool:
    """Return whether the slot's result is that of a successor which will not be restarted."""
    newest = max(view.find(Task, "slot", slot_key(task)), key=lambda other: other.created_at)
    return newest.replaces == task.id and is_slot_finished(service, [newest])


def _assess_cut_off_task(view: StoreView, service: Service, task: Task, node: Node) -> Assessment:
    """Report the manager's wait, or the failover with which a user has ended it."""
    names = pinned_volume_names(view, service, task, service.spec.task_template)
    placements = filter(None, (find_volume_placement(view, name) for name in names))
    requested = [placement for placement in placements if placement.failover_request]
    if not requested:
        return Assessment(DEGRADED, _describe_cut_off_wait(node), Reason.NODE_DOWN)

    chosen = (placement for placement in requested if find_chosen_node(view, placement))
    name = next(chosen, requested[0]).spec.name
    reason = explain_volume_pinning(view, name, (node.id,))
    return Assessment(DEGRADED, reason, find_volume_wait(view, (name,)) or Reason.NODE_DOWN)


def _describe_cut_off_wait(node: Node) -> str:
    cause = "may be cut off itself" if node.status.may_have_failed else "has lost its own address"
    minutes = MAX_CUT_OFF_WAIT / 60
    return f"node {node_name(node)} does not respond. The manager {cause}, so it waits up to {minutes:.0f} minutes"


def _assess_boot_wait(view: StoreView, service: Service) -> Assessment | None:
    task = next(tasks_in_phase(view, service, "pending"), None) if service.spec.depends_on else None
    if task is None or task.desired_state is not TaskState.READY:
        return None
    dependency = find_booting_dependency(view, service, task)
    if dependency is None:
        return None
    return Assessment(CONVERGING, f"waiting for {dependency.service} {_CONDITION_PHRASES[dependency.condition]}")


def _blocking_dependency(view: StoreView, service: Service) -> Dependency | None:
    return (
        first_unmet_dependency(view, service)
        if awaits_dependencies(service) and not is_update_paused(service)
        else None
    )


def _assess_cycle(view: StoreView, service: Service) -> Assessment | None:
    names = ", which depends on ".join(find_dependency_cycle(view, service.spec))
    return (
        Assessment(DEGRADED, f"dependency cycle: the service depends on {names}; remove one of these from depends_on")
        if names
        else None
    )


def _assess_task_errors(view: StoreView, service: Service) -> Assessment | None:
    """Report errors from a task that is blocked, unhealthy or only recently restarted."""
    for phase in ("delayed", "restarted", "unhealthy"):
        task = next(tasks_in_phase(view, service, phase), None)
        if task is None or (phase == "restarted" and view.now - (task.status.up_since or EPOCH) >= STABLE_UPTIME):
            continue
        if assessment := _assess_task(view, service, task, phase):
            return assessment
    return None


def _assess_task(view: StoreView, service: Service, task: Task, phase: str) -> Assessment | None:
    condition = classify_task(view, service, task)
    if condition is TaskCondition.RESTARTING:
        return Assessment(CONVERGING, "a process is restarting in its container")
    if task.status.reason == Reason.OWNER_WAIT:
        return _assess_owner_wait(view, service, task)
    reason = task.status.err or (
        previous_task_error(view, task) if task.consecutive_restarts else "health check is failing"
    )
    if keeps_completing(task) and not reason:
        return Assessment(CONVERGING, _KEEPS_COMPLETING, Reason.KEEPS_COMPLETING)  # an exit with 0 is no failure
    if phase == "restarted" and task.consecutive_restarts == 1 and not reason:
        return None  # the previous task exited successfully
    if condition in (TaskCondition.SLOW, TaskCondition.UNHEALTHY) and phase == "unhealthy":
        return Assessment(FAILED, reason, task.status.reason)  # it will not be restarted
    if keeps_failing(service, task):
        return Assessment(FAILING, f"its tasks keep failing: {reason or UNKNOWN_REASON}")
    if not task.node_id and _reserves_more_than_any_node(view, service):
        # As in Swarm, the services of Docker's clients keep waiting for a larger node.
        state = FAILING if runtime_policy(service.spec.labels).is_deployed_with_project else DEGRADED
        return Assessment(
            state,
            f"{reason}: no node is that large, so lower the reservation or add a larger node",
            task.status.reason,
        )
    if not reason:
        return Assessment(CONVERGING, "last task exited, starting a replacement")
    return Assessment(DEGRADED, reason, task.status.reason)


def _assess_owner_wait(view: StoreView, service: Service, task: Task) -> Assessment:
    """Assess a task that waits for the service whose namespace it shares. That is normal while the owner starts."""
    owners = list_owners(view, service)
    if not owners or any(owner.stopped or not desired_replicas(owner.spec.mode) for owner in owners):
        return Assessment(DEGRADED, task.status.err, Reason.OWNER_WAIT)
    for owner in owners:
        if error := _assess_task_errors(view, owner) or _assess_exited_owner(view, owner):
            state = CONVERGING if error.state == CONVERGING else DEGRADED
            return Assessment(state, f"{task.status.err}: {error.reason}", Reason.OWNER_WAIT)
    return Assessment(CONVERGING, task.status.err, Reason.OWNER_WAIT)


def _assess_exited_owner(view: StoreView, owner: Service) -> Assessment | None:
    if any(map(should_task_run, view.find(Task, "service", owner.id))):
        return None
    return Assessment(DEGRADED, "it has exited, and is not restarted")


def _reserves_more_than_any_node(view: StoreView, service: Service) -> bool:
    """Return whether a task would not even fit on an empty node, so that waiting for other tasks to stop cannot help."""
    resources = service.spec.task_template.resources
    needed = resources.reservations if resources else None
    if needed is None:
        return False
    capacities = (node.description.resources for node in view.all(Node))
    return not any(
        each.nano_cpus >= needed.nano_cpus and each.memory_bytes >= needed.memory_bytes for each in capacities
    )


def _assess_progress(view: StoreView, service: Service, counts: TaskCounts) -> Assessment:
    """Assess a service whose only possible errors are permanently failed tasks."""
    if awaits_approval(service) and (assessment := _assess_stable_version(view, service)):
        return assessment
    if counts.pending:
        return Assessment(CONVERGING, _describe_pending_task(view, service))
    if counts.starting:
        return _assess_starting_task(view, service)
    if service.update_status and is_canary_awaiting_promotion(service):
        return _assess_canary(service, counts, service.update_status.message)
    if not is_rollout_settled(service):
        return Assessment(CONVERGING, "verifying that tasks are stable" if counts.ready == counts.desired else "")
    return _assess_settled_service(view, service, counts)


def _describe_pending_task(view: StoreView, service: Service) -> str:
    task = next(tasks_in_phase(view, service, "pending"), None)
    if task is None:
        return ""
    if task.status.reason == Reason.AWAITS_NODE_REPORTS:
        return task.status.message
    wait = _describe_promise_wait(view, service, task) or describe_predecessor_wait(view, service, task)
    return wait or _PROGRESS_MESSAGES.get(task.status.state, "")


def _describe_promise_wait(view: StoreView, service: Service, task: Task) -> str:
    """Name a volume that the task's node has promised not to take over yet, as after `volume choose`, or return ""."""
    for name in pinned_volume_names(view, service, task, service.spec.task_template):
        placement = find_volume_placement(view, name)
        if placement and placement.states.get(task.node_id, VolumeState()).promise_seconds:
            return f"volume {name} becomes available {describe_promise_end(view, placement, task.node_id)}"
    return ""


def _assess_starting_task(view: StoreView, service: Service) -> Assessment:
    if task := find_post_start_task(view, service):
        return _assess_post_start(view, service, task)
    task = next(tasks_in_phase(view, service, "starting"), None)
    if task and task.status.reason in PORT_WAITS:
        return Assessment(CONVERGING, task.status.message, task.status.reason)
    return Assessment(CONVERGING, "waiting for health check")


def _assess_post_start(view: StoreView, service: Service, task: Task) -> Assessment:
    """Report hooks that exceed the ready timeout as an obstacle, so that `up -d` does not wait for them forever."""
    timeout = ready_timeout(service.spec.labels)
    if view.now - task.status.timestamp < timedelta(seconds=timeout):
        return Assessment(CONVERGING, task.status.message, Reason.POST_START)
    return Assessment(DEGRADED, f"its post_start hooks have not finished within {timeout}s", Reason.POST_START)


def _assess_canary(service: Service, counts: TaskCounts, message: str) -> Assessment:
    if service.spec.mode.replicated and counts.healthy > counts.desired:
        return Assessment(CONVERGING, message)  # a scale-down can still remove the canary
    if awaits_approval(service):
        return Assessment(HEALTHY, message)
    if not counts.ready and total_completions(service.spec.mode) is None:
        return Assessment(DEGRADED, f"the canary cannot start: {_NO_ELIGIBLE_NODE}")
    return Assessment(CONVERGING, message)


def _assess_settled_service(view: StoreView, service: Service, counts: TaskCounts) -> Assessment:
    """Assess a service that has no rollout in progress, and no pending or starting tasks."""
    if counts.ready == counts.desired and (counts.desired or total_completions(service.spec.mode) == 0):
        return Assessment(HEALTHY)

    is_running_job = counts.running and has_job_mode(service)
    if not is_running_job and (failed := next(permanently_finished_tasks(view, service, "failed"), None)):
        return Assessment(FAILED, failed.status.err or UNKNOWN_REASON)
    if not counts.desired and view.now - service.updated_at >= TASK_CREATION_TIME:
        return Assessment(DEGRADED, _NO_ELIGIBLE_NODE)
    return Assessment(CONVERGING)


def _assess_stable_version(view: StoreView, service: Service) -> Assessment | None:
    """Report a task outside the canary that is unschedulable, keeps failing or waits for its volume."""
    approval = service.update_status.message if service.update_status else ""
    volume_wait = None
    for task in view.find(Task, "service", service.id):
        is_stable = task.spec_version != service.spec_version and should_task_run(task)
        if not is_stable or task.status.state is TaskState.RUNNING:
            continue
        if classify_task(view, service, task) is TaskCondition.AWAITS_VOLUME:
            reason = task.status.err or task.node_wait_reason
            volume_wait = Assessment(DEGRADED, reason, find_task_reason(view, service, task))
        elif error := _describe_start_error(view, task):
            return Assessment(FAILING, f"tasks of the previous version cannot run: {error}; {approval}")
    return volume_wait


def _describe_start_error(view: StoreView, task: Task) -> str:
    if task.consecutive_restarts >= FAILING_THRESHOLD:
        return previous_task_error(view, task) or UNKNOWN_REASON
    return "" if task.status.state.terminal else task.status.err
