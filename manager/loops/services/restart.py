"""Replaces a task that has exited, or whose node is lost, drained or shutting down, with a successor in the same slot.

The successor has desired state READY, so that it can prepare. It starts once its predecessors have stopped or are only finishing
(manager/state/services/finishing.py), and the restart delay (manager/loops/tasks/restart_backoff.py) has expired. If the predecessor failed
during preparation, the successor is not even scheduled until then.

After a boot, it also waits for its dependencies (manager/state/services/boot_order.py). A silent node does not end its wait for an
exclusive task (manager/state/services/exclusive.py).

On a drained node, a healthy task first waits until a suitable node has its image (manager/loops/images/drain_images.py). A task of a
start-first service then keeps running until its successor is healthy.

A task on a silent node may keep running next to its successor too (manager/loops/tasks/silence_decision.py). It does not fill its slot.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from datetime import timedelta
from operator import attrgetter

from msgspec.structs import replace

from common.compose.runtime_policy import runtime_policy
from common.compose.sidecars import list_group_owner_names
from common.model import Node, Service, Task, TaskState, Version
from common.model.service import JobRun
from common.model.stop_reason import StopReason
from common.reasons import BOOT_REASONS
from manager.loops.base import Requeue, TaskCreatingLoop, TaskEvent
from manager.loops.images.drain_images import DrainImagePlanner
from manager.loops.tasks.restart_backoff import (
    find_delayed_dependents,
    is_task_start_held,
    next_early_completion_count,
    next_restart_count,
    restart_due_at,
)
from manager.loops.tasks.silence_decision import Action, decide_on_silence
from manager.loops.updates.handover import has_temporary_address, is_prepared
from manager.loops.updates.ordered import can_evict, task_became_healthy
from manager.scheduling.scheduler.evacuation import must_evacuate_task
from manager.state.services.boot_order import STATUS_REPORT_PERIOD, find_booting_dependency
from manager.state.services.dependencies import is_update_in_progress
from manager.state.services.disruption import is_running_healthy
from manager.state.services.exclusive import find_awaited_tasks, must_prepare_first
from manager.state.services.finishing import find_awaited_predecessors
from manager.state.services.stable_version import runs_fallback_version
from manager.state.services.stateless import is_presumed_lost
from manager.state.services.task_condition import slow_start_deadline
from manager.state.services.update_order import overlapping_version, starts_replacement_first
from manager.state.tasks.canary import is_update_paused
from manager.state.tasks.held_containers import with_renewed_hold
from manager.state.tasks.runs import active_job_runs, is_about_to_switch_version
from manager.state.tasks.sidecars import with_template
from manager.state.tasks.silent_tasks import is_unreachable
from manager.state.tasks.slots import (
    EXITED_STATES,
    IdGenerator,
    awaits_dependencies,
    can_keep_tasks,
    choose_task_version,
    has_job_mode,
    is_handing_over,
    is_slot_finished,
    is_task_stopped,
    may_restart,
    must_not_restart_elsewhere,
    new_task,
    restart_policy,
    restart_timestamp,
    restarts_within_window,
    should_task_run,
    shut_down_task,
    slot_order,
    task_lifecycle_changed,
)
from manager.state.tasks.specs import is_replaced_version, task_spec
from manager.state.volumes.sidecar_volumes import awaits_member_volume_move
from manager.state.volumes.volumes import awaits_volume_move
from manager.store.base import Change, ObjectChange, PutObject, StoreView
from manager.store.indices import is_stopped_by_user, slot_key

_standby_report = attrgetter("standby_pulls", "standby_errors", "standby_versions")

DRAIN_POLL_INTERVAL = timedelta(seconds=1)  # while a task on a drained node waits for its replacement
IMAGE_POLL_INTERVAL = timedelta(seconds=5)  # while it waits for an image, in case other nodes become suitable
FINISHING_POLL_INTERVAL = timedelta(seconds=1)  # while a task waits for a predecessor that is slow to stop
EXCLUSIVE_POLL_INTERVAL = timedelta(seconds=2)  # while it waits for an exclusive task, which may be of another slot
BOOT_POLL_INTERVAL = timedelta(seconds=0.5)  # while a task waits for a dependency after a boot


class TaskRestartLoop(TaskCreatingLoop):
    """Keys are "slot:<slot key>", "node:<id>", "service:<id>", "turn:<service id>" and "image_wait:<node id>".

    A "service" key means that the service's tasks were unblocked. A "turn" key means that the service's next task may leave a drained
    node, and that its dependents may leave their restart backoff. An "image_wait" key means that a node which drains may be waiting
    for has changed.
    """

    name = "restart"
    serial = False
    kinds = (TaskEvent.LIFECYCLE, TaskEvent.PROGRESS, Node, Service)

    def __init__(self, ids: IdGenerator, leader_age: Callable[[], float]) -> None:
        super().__init__(ids)
        self._leader_age = leader_age

    def keys(self, change: ObjectChange) -> Iterable[str]:
        subject = change.object
        if isinstance(subject, Task) and subject.service_id:
            slot = (f"slot:{slot_key(subject)}",) if _affects_slot(change) else ()
            return (
                (*slot, f"turn:{subject.service_id}") if task_became_healthy(change) or change.after is None else slot
            )
        if isinstance(subject, Node) and _availability_changed(change):
            return (f"node:{subject.id}", f"image_wait:{subject.id}")
        if isinstance(subject, Node) and _standby_report_changed(change):
            return (f"image_wait:{subject.id}",)
        if isinstance(subject, Service) and _affects_held_tasks(change):
            return (f"service:{subject.id}",)
        return ()

    def start(self, view: StoreView) -> Iterable[str]:
        return dict.fromkeys(f"slot:{slot_key(task)}" for task in view.all(Task) if task.service_id)

    def reconcile(self, view: StoreView, key: str) -> list[Change | Requeue]:
        kind, _, id = key.partition(":")
        planner = DrainImagePlanner(view)
        if kind == "slot":
            return [*self._reconcile_slot(view, id, planner)]
        if kind == "turn":
            tasks = [*_tasks_awaiting_eviction(view, id), *find_delayed_dependents(view, id)]
        else:
            tasks = [*view.find(Task, kind, id)]
        slots = dict.fromkeys(slot_key(task) for task in tasks if task.service_id)
        return [change for slot in slots for change in self._reconcile_slot(view, slot, planner)]

    def _reconcile_slot(self, view: StoreView, slot: str, planner: DrainImagePlanner) -> Iterator[Change | Requeue]:
        tasks = sorted(view.find(Task, "slot", slot), key=slot_order)
        service = view.get(Service, tasks[0].service_id) if tasks else None
        if service is None or service.pending_delete:
            return

        original = next(filter(is_handing_over, tasks), None)
        evicted = _find_evicted_tasks(view, service, tasks)
        if original and original not in evicted:
            yield from self._reconcile_successor(view, service, tasks, original, evicted)
            return

        waits = _plan_image_waits(view, service, tasks, evicted, planner)
        to_replace = [task for task in evicted if task.id not in waits]
        alive = [task for task in filter(should_task_run, tasks) if task not in to_replace]
        yield from _record_image_waits(view, alive, waits)
        yield from _poll_group_moves(view, service, alive)

        if draining := _find_draining_task(view, service, to_replace, tasks):
            to_replace.remove(draining)
            yield from self._keep_serving(view, service, draining, needs_successor=not alive and not to_replace)
        yield from self._end_tasks(view, service, tasks, to_replace, is_slot_occupied=bool(alive or draining))
        # Only the oldest live task can start: a prepared replacement waits for the task that it replaces.
        if alive and not to_replace and is_task_start_held(alive[0]):
            yield from self._release_held_task(view, service, tasks, alive[0])

    def _end_tasks(
        self, view: StoreView, service: Service, tasks: list[Task], evicted: list[Task], *, is_slot_occupied: bool
    ) -> Iterator[Change]:
        """Shut down the evicted tasks, and refill the slot if that leaves it vacant."""
        if not evicted:
            return

        ending = [_keep_hold(view, service, task) for task in evicted]
        is_vacated = not is_slot_occupied and not _has_successor_completed(service, tasks, evicted[-1])
        if is_vacated:
            ending[-1] = _order_last_if_final(service, tasks, ending[-1])
        yield from (shut_down_task(task, _replacement_reason(view, task)) for task in ending)
        if is_vacated:
            yield from self._refill_slot(view, service, evicted[-1])

    def _reconcile_successor(
        self, view: StoreView, service: Service, tasks: list[Task], original: Task, evicted: list[Task]
    ) -> Iterator[Change | Requeue]:
        """Keep one task next to an original on a silent node. That can also be the replacement of an update."""
        yield from (shut_down_task(task, _replacement_reason(view, task)) for task in evicted)

        others = [task for task in tasks if task is not original and task.desired_state is not TaskState.REMOVE]
        live = next(filter(should_task_run, others), None)
        if live is not None:
            if live not in evicted and live.replaces == original.id and is_task_start_held(live):
                yield from _start_when_due(view, service, tasks, live, is_new_leader=self._is_new_leader())
            return

        attempts = [task for task in others if task.replaces == original.id]
        failures = [task for task in attempts if task.status.state in EXITED_STATES]
        previous = failures[-1] if failures else original
        if successor := self._create_successor(view, service, previous, original.spec_version):
            yield PutObject(original)  # conflicts with another key of this batch that would create a successor too
            yield PutObject(replace(successor, replaces=original.id))

    def _is_new_leader(self) -> bool:
        return self._leader_age() < STATUS_REPORT_PERIOD.total_seconds()

    def _refill_slot(self, view: StoreView, service: Service, previous: Task) -> Iterator[Change]:
        if _stays_stopped_after_boot(service, previous) or _has_user_stopped_service(view, service, previous):
            yield PutObject(replace(service, stopped=True))
        elif successor := self._create_successor(view, service, previous):
            yield PutObject(successor)

    def _keep_serving(
        self, view: StoreView, service: Service, task: Task, *, needs_successor: bool
    ) -> Iterator[Change | Requeue]:
        yield Requeue(f"slot:{slot_key(task)}", view.now + DRAIN_POLL_INTERVAL)
        if needs_successor:
            yield PutObject(task)  # conflicts with another key of this batch that would create a successor too
            yield PutObject(self._create_overlapping_successor(service, task))

    def _release_held_task(
        self, view: StoreView, service: Service, tasks: list[Task], task: Task
    ) -> Iterator[Change | Requeue]:
        """Start the task when it is due. Replace it if its version was superseded, or if it has a temporary address."""
        version = task.spec_version if has_job_mode(service) else choose_task_version(service, tasks, task)
        if version == task.spec_version and not has_temporary_address(service, task):
            yield from _start_when_due(view, service, tasks, task, is_new_leader=self._is_new_leader())
            return

        yield shut_down_task(task, StopReason.SUPERSEDED)
        node_id = "" if task.slot else task.node_id
        yield PutObject(new_task(service, self._new_id(), slot=task.slot, node_id=node_id, ready=True, version=version))

    def _create_overlapping_successor(self, service: Service, task: Task) -> Task:
        """Create a task that starts while `task` still runs."""
        successor = new_task(service, self._new_id(), slot=task.slot, version=overlapping_version(service, task))
        return replace(successor, replaces=task.id, restarts=task.restarts)

    def _create_successor(
        self, view: StoreView, service: Service, task: Task, version: Version | None = None
    ) -> Task | None:
        if task.slot == 0 and not can_keep_tasks(view.get(Node, task.node_id)):
            return None
        exited = task.status.state in EXITED_STATES
        if exited and not (may_restart(service, task) or _was_rejected_after_move(view, service, task)):
            return None
        if not exited and must_not_restart_elsewhere(service, task):
            return None
        node_id = "" if task.slot else task.node_id
        version = version or choose_task_version(service, view.find(Task, "slot", slot_key(task)), task)
        run = _active_run(service, task)
        if has_job_mode(service) and run is None:
            return None
        successor = new_task(
            service, self._new_id(), slot=task.slot, node_id=node_id, ready=True, version=version, run=run
        )
        return _inherit_restart_history(service, task, successor) if exited else successor


def _has_successor_completed(service: Service, slot_tasks: list[Task], original: Task) -> bool:
    """Return whether a successor has done the slot's work while the original's node was silent."""
    newest = slot_tasks[-1]
    has_completed = newest.replaces == original.id and newest.status.state is TaskState.COMPLETE
    return has_completed and is_slot_finished(service, slot_tasks)


def _find_evicted_tasks(view: StoreView, service: Service, slot_tasks: list[Task]) -> list[Task]:
    return [task for task in slot_tasks if should_task_run(task) and _needs_replacement(view, service, task)]


def _plan_image_waits(
    view: StoreView, service: Service, slot_tasks: list[Task], evicted: list[Task], planner: DrainImagePlanner
) -> dict[str, Task]:
    """Return the evicted tasks that keep running until another node has their image, by ID and with their `image_wait`."""
    waits = {}
    for task in evicted:
        if not task.slot or not is_running_healthy(task) or not _is_being_drained(view, task):
            continue
        staying = (other for other in slot_tasks if should_task_run(other) and other not in evicted)
        if any(other.replaces == task.id or other.status.state.order >= TaskState.READY.order for other in staying):
            continue  # its successor is already on its way

        if starts_replacement_first(view, service, task):
            version = overlapping_version(service, task)
        else:
            version = choose_task_version(service, slot_tasks, task)
        if wait := planner.plan_wait(task, version):
            waits[task.id] = replace(task, image_wait=wait)
    return waits


def _record_image_waits(view: StoreView, alive: list[Task], waits: dict[str, Task]) -> Iterator[Change | Requeue]:
    for task in waits.values():
        yield Requeue(f"slot:{slot_key(task)}", view.now + IMAGE_POLL_INTERVAL)
        if task != view.get(Task, task.id):
            yield PutObject(task)
    for task in alive:
        if task.image_wait and not _is_being_drained(view, task):
            yield PutObject(replace(task, image_wait=None))


def _is_being_drained(view: StoreView, task: Task) -> bool:
    node = view.get(Node, task.node_id)
    return node is not None and node.spec.availability == "drain" and not node.status.is_silent


def _stays_stopped_after_boot(service: Service, task: Task) -> bool:
    """Return whether the task has ended with its host, and its restart policy does not cover that exit. Docker decides likewise."""
    if has_job_mode(service) or not runtime_policy(service.spec.labels).follows_restart_policy_at_boot:
        return False
    if task.status.reason not in BOOT_REASONS:
        return False

    condition = restart_policy(service).condition
    if condition == "on-failure" and task.status.state is TaskState.SHUTDOWN:
        container = task.status.container_status
        return container is None or container.exit_code == 0
    return condition == "none"


def _keep_hold(view: StoreView, service: Service, task: Task) -> Task:
    """A task keeps an earlier version after a change of placement. No update is due, so none may end its hold."""
    if not is_stopped_by_user(task) or task.spec_version == service.spec_version:
        return task
    return task if is_replaced_version(service, task.spec_version.index) else with_renewed_hold(view, service, task)


def _order_last_if_final(service: Service, slot_tasks: list[Task], task: Task) -> Task:
    """Place a task that has ended for good after the later tasks that it outlasted. Otherwise their failure would refill the slot."""
    newest = slot_tasks[-1]
    if newest.id == task.id or not is_slot_finished(service, [task]):
        return task
    return replace(task, ordered_after=newest.created_at)


def _has_user_stopped_service(view: StoreView, service: Service, task: Task) -> bool:
    """Return whether a user has stopped the task's container, and no other slot of the service has one left."""
    if not is_stopped_by_user(task):
        return False
    others = (other for other in view.find(Task, "service", service.id) if other.id != task.id)
    return not any(should_task_run(other) and not is_stopped_by_user(other) for other in others)


def _was_rejected_after_move(view: StoreView, service: Service, task: Task) -> bool:
    """Return whether a `shoal up` task that was running cannot be prepared on its new node, which may lack the image.

    The application has not exited, so it is retried even without a restart policy.
    """
    if task.status.state is not TaskState.REJECTED or restart_policy(service).condition != "none":
        return False
    if has_job_mode(service) or not runtime_policy(service.spec.labels).guards_updates:
        return False
    if task.consecutive_restarts and not is_update_in_progress(service) and not is_update_paused(service):
        return True  # the retries have pushed the moved task out of the history

    moved = (other for other in view.find(Task, "slot", slot_key(task)) if other.node_id != task.node_id)
    interrupted = (other for other in moved if other.status.up_since and other.status.state not in EXITED_STATES)
    return any(not is_replaced_version(service, other.spec_version.index) for other in interrupted)


def _find_draining_task(view: StoreView, service: Service, evicted: list[Task], slot_tasks: list[Task]) -> Task | None:
    for task in evicted:
        # A replacement whose own node is drained during the handover takes over the role of its predecessor.
        relevant = [other for other in slot_tasks if other.id != task.replaces or other not in evicted]
        if _serves_until_replaced(view, service, task, relevant):
            return task
    return None


def _serves_until_replaced(view: StoreView, service: Service, task: Task, slot_tasks: list[Task]) -> bool:
    """Return whether a task on a drained node keeps running, because its replacement starts first and is not ready yet.

    If the replacement fails or fits on no node, the task is evicted anyway, so that the drain completes. A new version
    that has yet to prove itself is no such replacement: the updater decides when it takes over.
    """
    if not task.slot or has_job_mode(service) or service.spec.one_by_one or is_unreachable(view, task):
        return False
    if not is_running_healthy(task) or not starts_replacement_first(view, service, task):
        return False

    others = [other for other in slot_tasks if other is not task]
    if _awaits_guarded_update(service, task):
        others = [other for other in others if runs_fallback_version(service, other)]
    if any(other.replaces == task.id and other.status.state in EXITED_STATES for other in others):
        return False
    if _was_replacement_refused(view, task, slot_tasks[-1]):
        return False
    live = filter(should_task_run, others)
    return all(_is_still_starting(view, service, other) for other in live)


def _awaits_guarded_update(service: Service, task: Task) -> bool:
    """Return whether an update that can be rolled back has yet to replace the task, which may be of an interrupted update."""
    return service.fallback is not None and is_update_in_progress(service) and task.spec_version != service.spec_version


def _is_still_starting(view: StoreView, service: Service, task: Task) -> bool:
    is_progressing = task.status.state.order < TaskState.RUNNING.order and not task.status.err
    unsettled = replace(task, settled_at=None)  # a rollback settles for a task that is still unhealthy
    return is_progressing or slow_start_deadline(view, service, unsettled) is not None


def _was_replacement_refused(view: StoreView, task: Task, newest: Task) -> bool:
    """Return whether another loop has stopped the task's replacement, and would stop the next one too."""
    if newest.replaces != task.id or should_task_run(newest) or newest.spec_version != task.spec_version:
        return False
    nodes = filter(None, (view.get(Node, each.node_id) for each in (task, newest)))
    return all(node.updated_at <= newest.created_at for node in nodes)  # otherwise, another drain may be the cause


def _active_run(service: Service, task: Task) -> JobRun | None:
    number = task.job_iteration.index if task.job_iteration else None
    return next((run for run in active_job_runs(service) if run.iteration == number), None)


def _inherit_restart_history(service: Service, task: Task, successor: Task) -> Task:
    """Copy an exited task's restart history to its successor. A new spec version resets the history."""
    if task.spec_version != successor.spec_version:
        return successor
    limited = bool(restart_policy(service).max_attempts)
    restarts = (*restarts_within_window(service, task), restart_timestamp(service, task)) if limited else ()
    unprepared = is_task_start_held(task) or task.status.state == TaskState.REJECTED
    desired = TaskState.PENDING if unprepared else successor.desired_state
    return replace(
        successor,
        restarts=restarts,
        consecutive_restarts=next_restart_count(service, task),
        early_completions=next_early_completion_count(service, task),
        desired_state=desired,
    )


def _is_new_unheld_task(change: ObjectChange) -> bool:
    """Return whether the change creates an unscheduled task that is not held, which this loop can ignore."""
    task = change.after
    return change.before is None and isinstance(task, Task) and not task.node_id and not is_task_start_held(task)


def _needs_replacement(view: StoreView, service: Service, task: Task) -> bool:
    if task.status.state is TaskState.SHUTDOWN and _awaits_registration(view.get(Node, task.node_id)):
        return False
    if task.status.state.terminal:
        return not (has_job_mode(service) and task.status.state == TaskState.COMPLETE)
    if not task.node_id:
        return False
    node = view.get(Node, task.node_id)
    if node is None or node.status.is_silent:
        return decide_on_silence(view, service, task).action is Action.STOP
    if can_keep_tasks(node):
        return must_evacuate_task(view, service, task)
    if must_not_restart_elsewhere(service, task):
        return False  # it finishes on the drained node
    if _is_sharer(view, service, task) or _awaits_group_move(view, service, task):
        return False  # see manager/loops/tasks/sidecar_groups.py
    return not awaits_volume_move(view, service, task) and can_evict(view, service, task)


def _is_sharer(view: StoreView, service: Service, task: Task) -> bool:
    template = task_spec(view, task) or service.spec.task_template
    return bool(list_group_owner_names(with_template(service, template).spec))


def _poll_group_moves(view: StoreView, service: Service, alive: list[Task]) -> Iterator[Requeue]:
    for task in alive:
        if _awaits_group_move(view, service, task):
            yield Requeue(f"slot:{slot_key(task)}", view.now + DRAIN_POLL_INTERVAL)


def _awaits_group_move(view: StoreView, service: Service, task: Task) -> bool:
    return _is_being_drained(view, task) and awaits_member_volume_move(view, service, task.node_id)


def _replacement_reason(view: StoreView, task: Task) -> StopReason:
    """Return why a task `_needs_replacement`."""
    if task.status.state.terminal:
        return StopReason.EXITED

    node = view.get(Node, task.node_id)
    if node is None:
        return StopReason.NODE_REMOVED
    if node.spec.availability == "drain":
        return StopReason.NODE_DRAINED
    return StopReason.NODE_SHUTDOWN if node.status.shutdown else StopReason.NODE_DOWN


def _awaits_registration(node: Node | None) -> bool:
    """Return whether a rebooted node's statuses have overtaken its registration. A successor could not return to its data yet."""
    return node is not None and node.status.is_shutting_down


def _start_when_due(
    view: StoreView, service: Service, tasks: list[Task], task: Task, *, is_new_leader: bool
) -> Iterator[Change | Requeue]:
    """Start a held task once its predecessors have stopped and the delay since its creation has expired."""
    if awaits_dependencies(service) and task.spec_version == service.spec_version:
        return
    if is_about_to_switch_version(view, service, task):
        yield Requeue(f"slot:{slot_key(task)}", view.now + BOOT_POLL_INTERVAL)
        return
    if must_prepare_first(view, service, task) or find_awaited_tasks(view, service, task):
        yield Requeue(f"slot:{slot_key(task)}", view.now + EXCLUSIVE_POLL_INTERVAL)
        return
    predecessors = [other for other in tasks if not should_task_run(other) and other.created_at <= task.created_at]
    running = [each for each in predecessors if _may_be_running(view, service, each)]
    if awaited := find_awaited_predecessors(view, service, running, task):
        if any(each.status.finishing for each in awaited):
            yield Requeue(f"slot:{slot_key(task)}", view.now + FINISHING_POLL_INTERVAL)
        return
    if not task.consecutive_restarts and predecessors and _exited_unprompted(predecessors[-1], task):
        task = replace(task, consecutive_restarts=1)  # created by an older release that did not count restarts
    if at := restart_due_at(view, service, task):
        yield Requeue(f"slot:{slot_key(task)}", at)
    elif find_booting_dependency(view, service, task, is_new_leader=is_new_leader):
        yield Requeue(f"slot:{slot_key(task)}", view.now + BOOT_POLL_INTERVAL)
    else:
        yield PutObject(replace(task, desired_state=TaskState.COMPLETE if has_job_mode(service) else TaskState.RUNNING))


def _may_be_running(view: StoreView, service: Service, task: Task) -> bool:
    return not is_task_stopped(view, task) and not is_presumed_lost(view, service, task)


def _tasks_awaiting_eviction(view: StoreView, service_id: str) -> Iterator[Task]:
    """Yield a one-by-one service's live tasks on drained or lost nodes. These may be waiting for other tasks to be up."""
    service = view.get(Service, service_id)
    if service is not None and service.spec.one_by_one:
        tasks = view.find(Task, "service", service_id)
        yield from (
            task
            for task in tasks
            if should_task_run(task) and task.node_id and not can_keep_tasks(view.get(Node, task.node_id))
        )


def _affects_slot(change: ObjectChange) -> bool:
    before, after = change.as_tasks()
    if before and after and after.consecutive_restarts < before.consecutive_restarts:
        return True  # a deploy has reset the backoff
    if before and after and (before.image_wait, before.status.finishing) != (after.image_wait, after.status.finishing):
        return True
    if before and after and is_prepared(after) and not is_prepared(before):
        return True
    if before and after and is_handing_over(before) != is_handing_over(after):
        return True
    return task_lifecycle_changed(change) and not _is_new_unheld_task(change)


def _affects_held_tasks(change: ObjectChange) -> bool:
    before, after = change.before, change.after
    if not isinstance(before, Service) or not isinstance(after, Service):
        return False
    if before.spec_version != after.spec_version and awaits_dependencies(after):
        return True  # the stable version takes over from the held tasks of the superseded one
    return (awaits_dependencies(before) and not awaits_dependencies(after)) or (
        before.spec.one_by_one and not after.spec.one_by_one
    )


def _exited_unprompted(predecessor: Task, task: Task) -> bool:
    """Return whether the predecessor exited without being stopped by the cluster or replaced by an update."""
    if task.replaces:
        return False  # it follows a task that has not exited
    return predecessor.status.state in EXITED_STATES and predecessor.spec_version == task.spec_version


def _standby_report_changed(change: ObjectChange) -> bool:
    before, after = change.before, change.after
    if not isinstance(before, Node) or not isinstance(after, Node):
        return False
    return _standby_report(before.description) != _standby_report(after.description)


def _availability_changed(change: ObjectChange) -> bool:
    before, after = change.before, change.after
    if not isinstance(before, Node) or not isinstance(after, Node):
        return True
    return before.spec.availability != after.spec.availability or before.status != after.status
