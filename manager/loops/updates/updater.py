"""Performs rolling updates: replaces the tasks of older spec versions in batches, gated by health.

Progress is derived from the tasks and `Service.update_status`, so a new leader can resume. A rollback is an update to the
previous spec that uses the rollback configuration.

A working task is never stopped before its replacement is prepared (manager/loops/updates/handover.py) or, with start-first, serving.
The exception is a task whose files leave no space to prepare the replacement.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from datetime import datetime, timedelta

from msgspec.structs import replace

from common.clock import pending_deadline
from common.compose.names import STACK_LABEL
from common.errors import ShoalError
from common.ids import random_object_id
from common.model import Service, Task, TaskState, UpdateStatus
from common.model.recorded_reason import RecordedReason
from common.model.service_policy import UpdatePolicy
from common.model.stop_reason import StopReason
from common.text.update_failure import format_update_failure
from manager.loops.base import Requeue, TaskCreatingLoop
from manager.loops.tasks.restart_backoff import delay_before_restart
from manager.loops.updates.canary import advance_canary
from manager.loops.updates.handover import can_prepare_replacement, must_free_disk_first
from manager.loops.updates.ordered import replaceable_slots, task_became_healthy
from manager.loops.updates.response_gate import check_responses
from manager.loops.updates.rollback import KeepValues, UpdateFailure, roll_back_service
from manager.loops.updates.rollout import MAX_OVERLAP_ATTEMPTS, Rollout, SlotUpdateProgress
from manager.state.services.dependencies import is_update_in_progress
from manager.state.services.policy import active_update_policy
from manager.state.services.stable_version import with_finished_update
from manager.state.services.update_order import starts_replacement_first
from manager.state.tasks.canary import (
    IN_PROGRESS_MESSAGE,
    awaits_approval,
    clear_approval_request,
    is_update_paused,
)
from manager.state.tasks.slots import (
    MAX_TASKS_PER_RECONCILE,
    IdGenerator,
    awaits_dependencies,
    has_job_mode,
    is_on_lost_node,
    new_task,
    should_task_run,
    shut_down_task,
    timedelta_from_ns,
)
from manager.state.tasks.specs import is_rolling_back, is_trying_rotated_values
from manager.state.volumes.volumes import awaits_volume_move
from manager.store.base import Change, ObjectChange, PutObject, StoreView

VOLUME_POLL_INTERVAL = timedelta(seconds=2)  # while a slot waits for its volume to move


class RollingUpdateLoop(TaskCreatingLoop):
    """Keys are service IDs."""

    name = "updater"
    serial = False
    kinds = (Service, Task)

    def __init__(self, ids: IdGenerator = random_object_id, keep_values: KeepValues | None = None) -> None:
        super().__init__(ids)
        self._keep_values = keep_values

    def keys(self, change: ObjectChange) -> Iterable[str]:
        subject = change.object
        if isinstance(subject, Task):
            return (subject.service_id,) if subject.service_id and _affects_rollout(change) else ()
        return (subject.id,)

    def start(self, view: StoreView) -> Iterable[str]:
        return [service.id for service in view.all(Service) if service.past_templates or is_update_in_progress(service)]

    def reconcile(self, view: StoreView, key: str) -> list[Change | Requeue]:
        service = view.get(Service, key)
        if service is None or service.pending_delete or has_job_mode(service):
            return []
        if is_update_paused(service) and not awaits_approval(service):
            return []
        if not service.past_templates and not is_update_in_progress(service):
            return []
        if is_update_in_progress(service) and awaits_dependencies(service):
            superseded = _find_unstarted_superseded_tasks(view, service)
            return [shut_down_task(task, StopReason.SUPERSEDED) for task in superseded]
        if service.stopped and service.fallback and not service.canary_state:
            return []  # the new version has yet to prove itself
        rollout = Rollout(view, service, active_update_policy(service))
        if not is_update_in_progress(service) and not awaits_approval(service):
            if rollout.has_old_tasks:
                return [_start_update(view, service)]
            finished = with_finished_update(service)
            return [] if finished.fallback == service.fallback else [PutObject(finished)]
        return [*self._advance(view, service, rollout)]

    def _advance(self, view: StoreView, service: Service, rollout: Rollout) -> Iterator[Change | Requeue]:
        settled = [
            PutObject(replace(task, settled_at=view.now))
            for task in rollout.newly_healthy_tasks[:MAX_TASKS_PER_RECONCILE]
        ]
        settled += [
            PutObject(replace(task, settled_at=None)) for task in rollout.regressed_tasks[:MAX_TASKS_PER_RECONCILE]
        ]
        if settled:
            yield from settled
            return
        gate = check_responses(service, rollout, view.now)
        if (failed := rollout.failure_over_threshold() or gate.failed_task) and (
            changes := _apply_failure_action(view, service, rollout.config, failed, self._keep_values)
        ):
            yield from changes
            return
        if gate.held_until:
            yield Requeue(service.id, gate.held_until)
            return
        waiting = [*rollout.blocked_slots, *(() if rollout.trial_deadline else rollout.prepared_slots)]
        replaced = (*rollout.replaced_slots, *replaceable_slots(view, service, waiting))
        obsolete = {task.id: task for task in (*rollout.superseded_tasks, *(t for slot in replaced for t in slot.old))}
        if obsolete:  # committed first, because the next batch may stop the same tasks
            yield from _stop_outdated_tasks(service, [*obsolete.values()][:MAX_TASKS_PER_RECONCILE])
            return
        if rollout.trial_deadline:
            yield Requeue(service.id, rollout.trial_deadline)
            return
        yield from self._start_next_batch(view, service, rollout)
        if rollout.is_complete and not (service.canary_state and rollout.slots):
            yield _complete_or_wait(view, service, rollout)
        elif service.canary_state:
            yield from advance_canary(view, service, rollout)

    def _start_next_batch(self, view: StoreView, service: Service, rollout: Rollout) -> Iterator[Change | Requeue]:
        delay = timedelta_from_ns(rollout.config.delay)
        done = (slot.done_at for slot in rollout.slots if slot.done_at)
        cooldowns = [end for at in done if (end := pending_deadline(at, delay, view.now))]
        ready, postponed = _slots_due_for_update(view, service, rollout)
        # A slot that is still prepared at this point waits for an unhealthy sibling, which must be replaced first.
        busy = len(rollout.in_progress_slots) - len(rollout.prepared_slots) + len(cooldowns)
        busy += sum(1 for slot, _ in postponed if slot.retried and not slot.has_failed)
        free = rollout.config.parallelism - busy if rollout.config.parallelism else len(ready)
        if rollout.awaits_trial:
            idle, others = [], ready
        else:
            idle = [slot for slot in ready if not slot.is_assigned]
            others = [slot for slot in ready if slot.is_assigned]
        others = sorted(others, key=lambda slot: not must_free_disk_first(view, service, slot.serving_task))
        serving = replaceable_slots(view, service, others)
        for slot in (*idle, *serving[: max(free, 0)])[:MAX_TASKS_PER_RECONCILE]:
            yield from self._replace_slot(view, service, slot)

        wakeups = [at for _, at in postponed]
        if len(serving) > free:
            wakeups += cooldowns
        if deadline := rollout.next_task_deadline:
            wakeups.append(deadline)
        if wakeups:
            yield Requeue(service.id, min(wakeups))

    def _replace_slot(self, view: StoreView, service: Service, slot: SlotUpdateProgress) -> Iterator[Change]:
        serving = slot.serving_task
        is_kept_by_drain = serving.image_wait is not None
        may_overlap = slot.failure_count < MAX_OVERLAP_ATTEMPTS or is_kept_by_drain
        may_overlap = may_overlap and not slot.awaits_disk_space
        may_start_first = may_overlap and not must_free_disk_first(view, service, serving)
        start_first = may_start_first and starts_replacement_first(
            view, service, serving, rollback=is_rolling_back(service)
        )
        if start_first:
            keeps_serving = slot.is_assigned and not is_on_lost_node(view, serving)
        else:
            keeps_serving = may_overlap and can_prepare_replacement(view, service, serving)
        outdated = [task for task in slot.old if task is not serving or not keeps_serving]
        yield from _stop_outdated_tasks(service, outdated)

        node_id = "" if slot.number else slot.old[0].node_id
        if node_id and is_on_lost_node(view, slot.old[0]):
            return  # the node gets a new task when it returns
        task = new_task(service, self._new_id(), slot=slot.number, node_id=node_id, ready=not start_first)
        restarts = slot.last_exit.consecutive_restarts + 1 if slot.last_exit else 0
        yield PutObject(replace(task, consecutive_restarts=restarts))


def _stop_outdated_tasks(service: Service, tasks: Iterable[Task]) -> list[Change]:
    reason = StopReason.ROLLBACK if is_rolling_back(service) else StopReason.UPDATE
    return [shut_down_task(task, reason) for task in tasks]


def _slots_due_for_update(
    view: StoreView, service: Service, rollout: Rollout
) -> tuple[list[SlotUpdateProgress], list[tuple[SlotUpdateProgress, datetime]]]:
    """Return the outdated slots to update now, and the others with the time at which to check them again."""
    due = []
    postponed = []
    for slot in rollout.outdated_slots:
        if until := _postponed_until(view, service, slot):
            postponed.append((slot, until))
        else:
            due.append(slot)
    return due, postponed


def _postponed_until(view: StoreView, service: Service, slot: SlotUpdateProgress) -> datetime | None:
    serving = slot.serving_task
    if serving.status.state is TaskState.RUNNING and awaits_volume_move(view, service, serving):
        return view.now + VOLUME_POLL_INTERVAL  # the old task serves during the copy
    if slot.last_exit is None:
        return None
    tries = 1 if slot.has_failed else slot.last_exit.consecutive_restarts + 1
    return pending_deadline(slot.last_exit.status.timestamp, delay_before_restart(service, tries), view.now)


def _find_unstarted_superseded_tasks(view: StoreView, service: Service) -> list[Task]:
    """Return the tasks of an interrupted update that a node would still start."""
    if service.fallback is None or service.canary_state:
        return []
    kept_versions = (service.fallback.spec_version, service.spec_version.index)
    live = filter(should_task_run, view.find(Task, "service", service.id))
    unstarted = (task for task in live if task.status.state.order < TaskState.STARTING.order)
    return [task for task in unstarted if task.spec_version.index not in kept_versions][:MAX_TASKS_PER_RECONCILE]


def _affects_rollout(change: ObjectChange) -> bool:
    before, after = change.as_tasks()
    if before is None or after is None or before.status.state is not after.status.state:
        return True
    return _relevant_task_fields(before) != _relevant_task_fields(after) or task_became_healthy(change)


def _relevant_task_fields(task: Task) -> tuple[object, ...]:
    status = task.status
    return status.healthy, status.err, status.reason, task.desired_state, task.settled_at, task.node_wait_reason


def _start_update(view: StoreView, service: Service) -> PutObject:
    status = UpdateStatus(state="updating", started_at=view.now, message=IN_PROGRESS_MESSAGE)
    return PutObject(replace(service, update_status=status))


def _complete_or_wait(view: StoreView, service: Service, rollout: Rollout) -> Change | Requeue:
    if deadline := rollout.monitor_deadline:
        return Requeue(service.id, deadline)
    assert service.update_status is not None
    if is_rolling_back(service):
        state, message = "rollback_completed", f"rollback completed: {service.update_status.message}"
    else:
        state, message = "completed", "update completed"
    reason = service.update_status.reason if is_rolling_back(service) else RecordedReason()
    status = replace(service.update_status, state=state, completed_at=view.now)
    status = status.with_message(message + rollout.failure_summary, reason.code, reason.task_id)
    return PutObject(with_finished_update(replace(service, update_status=status)))


def _apply_failure_action(
    view: StoreView, service: Service, config: UpdatePolicy, task: Task, keep_values: KeepValues | None
) -> list[Change]:
    """Return the changes that pause or roll back the update, or none if the failure action is "continue"."""
    error = _describe_task_failure(task)
    rolling_back = is_rolling_back(service)
    if config.failure_action == "continue":
        return []
    assert service.update_status is not None
    if is_trying_rotated_values(service):
        error += "; the earlier code failed with the new variables or secrets, so their earlier values return"
    can_roll_back = service.previous_spec is not None and (not rolling_back or is_trying_rotated_values(service))
    if config.failure_action == "rollback" and can_roll_back:
        message = format_update_failure("update rolled back", task.id, error)
        failure = UpdateFailure(message, task.status.reason, task.id)
        try:
            return roll_back_service(view, service, failure, keep_values=keep_values).changes
        except ShoalError as rejection:  # pausing keeps the tasks that are still healthy
            error += f"; cannot roll back: {_describe_rejection(view, service, rejection)}"
    state, summary = ("rollback_paused", "rollback paused") if rolling_back else ("paused", "update paused")
    message = format_update_failure(summary, task.id, error)
    status = replace(service.update_status, state=state).with_message(message, task.status.reason, task.id)
    return [PutObject(replace(clear_approval_request(service), update_status=status))]


def _describe_task_failure(task: Task) -> str:
    if task.status.state is TaskState.COMPLETE and not task.status.err:
        return "the process exited with code 0 instead of running in the foreground"
    return task.status.err or task.status.message


def _describe_rejection(view: StoreView, service: Service, rejection: ShoalError) -> str:
    """Return the rejection reason for the update status. Stack users can read the status, so it names no other stack."""
    others = filter(None, (view.get(Service, id) for kind, id in rejection.objects if kind == "service"))
    if any(other.spec.labels.get(STACK_LABEL) != service.spec.labels.get(STACK_LABEL) for other in others):
        return "a route or port of the previous spec is in use by a service in another stack"
    return rejection.message
