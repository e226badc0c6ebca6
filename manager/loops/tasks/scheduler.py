"""Assigns tasks to nodes (PENDING → ASSIGNED). Node filtering and ranking are in manager/scheduling/scheduler.

All pending tasks are scheduled in one pass, grouped by service and spec version.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping
from datetime import timedelta
from itertools import chain, islice
from operator import attrgetter

from msgspec.structs import replace

from common.clock import pending_deadline
from common.model import EPOCH, Cluster, Node, Service, SlotPin, Task, TaskSpec, TaskState, TaskStatus, VolumePlacement
from common.reasons import Reason
from manager.loops.base import Requeue, TaskEvent
from manager.loops.tasks.restart_backoff import is_task_start_held
from manager.scheduling.scheduler.chooser import NodeChooser
from manager.scheduling.scheduler.eligibility import TaskGroup
from manager.scheduling.scheduler.filters import VolumeLocalityFilter, is_schedulable
from manager.scheduling.scheduler.host_items import REPORT_TIMEOUT
from manager.scheduling.scheduler.pending import PendingTasks, RecentTaskFailures
from manager.scheduling.scheduler.pins import NodeAffinity, has_slot_affinity
from manager.scheduling.scheduler.resources import claim_generic_resources
from manager.scheduling.scheduler.takeover import find_takeover
from manager.scheduling.scheduler.usage import NodeLoad, NodeLoadCache, holds_resources, task_reservation
from manager.state.services.exclusive import describe_exclusive_wait, find_awaited_tasks
from manager.state.tasks.sidecars import list_owners
from manager.state.tasks.silent_tasks import is_on_silent_node
from manager.state.tasks.slots import FAILURE_STATES, PENDING_MESSAGE
from manager.state.tasks.specs import task_spec
from manager.state.volumes.default_pins import may_pin_first_slot
from manager.state.volumes.sidecar_volumes import locate_member_volumes
from manager.state.volumes.volumes import (
    assign_volume_primary,
    find_volume_conflict,
    find_volume_wait,
    has_per_slot_volumes,
)
from manager.store.base import Change, ObjectChange, PutObject, StoreView

BATCH_SIZE = 5000  # tasks per commit
ERROR_REFRESH_INTERVAL = timedelta(minutes=1)
_WAITS_WITHOUT_ERROR = (Reason.AWAITS_NODE_REPORTS, Reason.EARLIER_TASK_WAIT)
_FREE_AMOUNT_PATTERN = re.compile(r"at most \S+ available|none available")


class Scheduler:
    """The only key is "pending", because all tasks compete for the same nodes. This loop maintains `usage`, which other loops may read."""

    name = "scheduler"
    serial = True
    kinds = (Node, TaskEvent.LIFECYCLE, TaskEvent.SCHEDULING, VolumePlacement, SlotPin, Cluster)

    def __init__(self, usage: NodeLoadCache | None = None) -> None:
        self._usage = usage or NodeLoadCache()
        self._pending = PendingTasks()
        self._failures = RecentTaskFailures()
        self._cached_loads: tuple[list[NodeLoad], list[NodeLoad]] = ([], [])

    def keys(self, change: ObjectChange) -> Iterable[str]:
        if isinstance(change.object, Task):
            return ("pending",) if self._track_task(change.object, *change.as_tasks()) else ()
        if isinstance(change.object, Node):
            self._usage.invalidate(change.object.id)
            return ("pending",) if _node_changed(change) else ()
        if isinstance(change.object, SlotPin | Cluster):  # the cluster lists the shared paths
            return ("pending",) if self._pending else ()
        return ("pending",) if self._pending and _placement_changed(change) else ()

    def _track_task(self, task: Task, before: Task | None, after: Task | None) -> bool:
        """Update the caches, and return whether the task now needs a node or has freed resources."""
        is_newly_pending = self._pending.apply_change(before, after)
        self._failures.apply_change(before, after)
        held, holding = before is not None and holds_resources(before), after is not None and holds_resources(after)
        if held != holding:
            self._usage.task_changed(task)
        return is_newly_pending or (held and not holding)

    def start(self, view: StoreView) -> Iterable[str]:
        self._usage.clear()
        self._pending = PendingTasks(view.find(Task, "state", TaskState.PENDING))
        self._failures = RecentTaskFailures(
            task for state in FAILURE_STATES for task in view.find(Task, "state", state)
        )
        return ("pending",)

    def reconcile(self, view: StoreView, key: str) -> list[Change | Requeue]:
        self._usage.discard_uncommitted_tasks()
        result: list[Change | Requeue] = []
        loads, ready = self._node_loads(view) if self._pending else ([], [])
        primaries: dict[str, str] = {}  # volume name → primary node chosen in this pass
        assigned: dict[str, str] = {}  # service ID → first node chosen in this pass
        for tasks in _split_by_slot(view, self._pending.groups(view)):
            ready.sort(key=attrgetter("tasks"))  # nearly sorted: only the previous group changed it
            for outcome in islice(
                _schedule_group(view, loads, ready, tasks, self._failures, primaries, assigned),
                BATCH_SIZE - len(result),
            ):
                if isinstance(outcome, Task) and outcome.status.state is TaskState.ASSIGNED:
                    self._usage.assume_task_assigned(outcome)
                    assigned.setdefault(outcome.service_id, outcome.node_id)
                result.append(outcome if isinstance(outcome, Requeue) else PutObject(outcome))
            if len(result) == BATCH_SIZE:
                return [*result, Requeue("pending", view.now)]
        if _has_assigned_owner(view, assigned):
            result.append(Requeue("pending", view.now))  # its sharers may have come earlier in this pass
        return result

    def _node_loads(self, view: StoreView) -> tuple[list[NodeLoad], list[NodeLoad]]:
        """Return the loads of all nodes and of the schedulable nodes. Both lists are cached, and scheduling sorts the second."""
        loads = self._usage.node_loads(view)
        if loads is not self._cached_loads[0]:
            self._cached_loads = loads, sorted(filter(is_schedulable, loads), key=lambda load: load.node.id)
        return self._cached_loads


def _has_assigned_owner(view: StoreView, assigned: Iterable[str]) -> bool:
    services = filter(None, (view.get(Service, id) for id in assigned))
    return any(view.size(Service, "namespace_owner", service.spec.name.lower()) for service in services)


def predict_node(view: StoreView, task: Task, loads: Iterable[NodeLoad]) -> Node | None:
    """Return the node among `loads` that a task would get, without assigning it."""
    spec = task_spec(view, task)
    if spec is None:
        return None
    ready = sorted(filter(is_schedulable, loads), key=attrgetter("tasks", "node.id"))
    load = NodeChooser(TaskGroup(view, task, spec), ready, ready, frozenset()).choose_node(task)
    return load.node if load else None


def _split_by_slot(view: StoreView, groups: Iterable[Iterator[Task]]) -> Iterator[Iterator[Task]]:
    """Split groups with per-slot volumes or pins into single tasks, because such tasks are not interchangeable."""
    for tasks in groups:
        first = next(tasks, None)
        if first is None:
            continue
        spec = task_spec(view, first)
        group = chain((first,), tasks)
        service = view.get(Service, first.service_id)
        has_pins = service is not None and (may_pin_first_slot(service) or has_slot_affinity(view, service))
        if has_pins or (spec and has_per_slot_volumes(spec)):
            yield from map(iter, zip(group))
        else:
            yield group


def _schedule_group(
    view: StoreView,
    loads: list[NodeLoad],
    ready: list[NodeLoad],
    tasks: Iterator[Task],
    failures: RecentTaskFailures,
    primaries: dict[str, str],
    chosen_nodes: Mapping[str, str],
) -> Iterator[Task | VolumePlacement | Requeue]:
    """Schedule a group of identical tasks, and yield each task that gets a node or a new error.

    Errors quote free resource amounts, which change constantly. If only those amounts changed, the error is rewritten at most once per
    ERROR_REFRESH_INTERVAL.
    """
    first = next(tasks, None)
    spec = task_spec(view, first) if first is not None else None
    if first is None or spec is None:
        return
    if first.node_id:
        loads = _loads_of_node(loads, first.node_id)
        ready = _loads_of_node(ready, first.node_id)
    group = TaskGroup(view, first, spec, primaries, chosen_nodes)
    locality = group.locality
    affinity = group.affinity
    reservation = task_reservation(spec)
    if affinity.report_wait and (deadline := pending_deadline(first.created_at, REPORT_TIMEOUT, view.now)):
        yield from _record_report_wait(view, chain((first,), tasks), affinity.report_wait)
        yield Requeue("pending", deadline)
        return

    faulty_nodes = failures.faulty_nodes(first.service_id, view.now)
    chooser = NodeChooser(group, loads, ready, faulty_nodes)
    awaited = _list_awaited_tasks(view, first)
    requeue = False
    for task in chain((first,), tasks):
        if _awaits_withdrawal(view, task):
            continue
        if awaited and (wait := _describe_exclusive_wait(view, task, awaited)):
            yield from _record_exclusive_wait(view, task, wait)
            continue
        load = available = chooser.choose_node(task)
        if load is None and (takeover := find_takeover(view, task, group, ready)):
            load, available = takeover
        if load and available:
            assigned = _assign_task(view, task, spec, available)
            load.add_task(assigned, reservation)
            chooser.record_placement()
            yield assigned
            for name in locality.volume_nodes.keys() - primaries.keys():
                primaries[name] = load.node.id
                if placement := assign_volume_primary(view, name, load.node.id):
                    yield placement
            locality.pin_to_node(load.node.id)
        elif _is_error_fresh(view, task, chooser.rejection_reason):
            requeue = True
        elif task.status.err != chooser.rejection_reason:
            reason = _classify_rejection(view, task, locality, affinity)
            yield _record_rejection(view, task, chooser.rejection_reason, reason)
    if requeue:
        yield Requeue("pending", view.now + ERROR_REFRESH_INTERVAL)


def _record_rejection(view: StoreView, task: Task, error: str, reason: Reason) -> Task:
    status = replace(_without_report_wait(task.status), timestamp=view.now, err=error)
    rejected_at = task.rejected_at if task.status.reason == reason else view.now
    return replace(task, status=status.with_reason(reason), rejected_at=rejected_at)


def _record_report_wait(view: StoreView, tasks: Iterable[Task], message: str) -> Iterator[Task]:
    """Yield the tasks that do not show the wait yet. It is no error, so an update does not count it as a failure."""
    for task in tasks:
        if task.status.reason != Reason.AWAITS_NODE_REPORTS and not task.status.err:
            status = replace(task.status, timestamp=view.now, message=message)
            yield replace(task, status=status.with_reason(Reason.AWAITS_NODE_REPORTS))


def _without_report_wait(status: TaskStatus) -> TaskStatus:
    return replace(status, message=PENDING_MESSAGE) if status.reason in _WAITS_WITHOUT_ERROR else status


def _awaits_withdrawal(view: StoreView, task: Task) -> bool:
    """Return whether the task is the successor of one whose node has returned. On that node, both would use the same data."""
    original = view.get(Task, task.replaces) if task.replaces else None
    if original is None or not original.awaits_successor or not holds_resources(original):
        return False
    node = view.get(Node, original.node_id)
    return node is not None and not node.status.is_silent


def _list_awaited_tasks(view: StoreView, task: Task) -> list[Task]:
    service = view.get(Service, task.service_id)
    return find_awaited_tasks(view, service, task) if service else []


def _describe_exclusive_wait(view: StoreView, task: Task, awaited: Iterable[Task]) -> str:
    """Return why the task gets no node yet, or "". A held task can prepare while its predecessor's node responds."""
    for other in awaited:
        if not is_task_start_held(task) or is_on_silent_node(view, other):
            return describe_exclusive_wait(view, other)
    return ""


def _record_exclusive_wait(view: StoreView, task: Task, wait: str) -> Iterator[Task]:
    if task.status.message != wait:
        status = replace(task.status, timestamp=view.now, message=wait, err="")
        yield replace(task, status=status.with_reason(Reason.EARLIER_TASK_WAIT))


def _classify_rejection(view: StoreView, task: Task, locality: VolumeLocalityFilter, affinity: NodeAffinity) -> Reason:
    if affinity.awaits_owner:
        return Reason.OWNER_WAIT
    service = view.get(Service, task.service_id)
    member_volumes = locate_member_volumes(view, service) if service else {}
    is_sharer = service is not None and bool(
        list_owners(view, service)
    )  # its owner's node hides what it lacks elsewhere
    own_volumes = locality.volume_nodes if is_sharer else locality.missing_volumes
    if wait := find_volume_wait(view, (*own_volumes, *member_volumes)):
        return wait
    if any(node.status.is_cut_off for node in view.find(Node, "silent", "true")):
        return Reason.NODES_CUT_OFF
    if any(find_volume_conflict(view, name) for name in (*locality.missing_volumes, *member_volumes)):
        return Reason.VOLUME_CONFLICT
    node_ids = {id for name in locality.missing_volumes for id in locality.volume_nodes[name]}
    if affinity.required:
        node_ids.add(affinity.required.node_id)
    if affinity.items:
        node_ids.update(affinity.items.locate())
    nodes = filter(None, (view.get(Node, id) for id in node_ids))
    return Reason.NODE_DOWN if any(node.status.state == "down" for node in nodes) else Reason.NO_SUITABLE_NODE


def _loads_of_node(loads: list[NodeLoad], node_id: str) -> list[NodeLoad]:
    return [load for load in loads if load.node.id == node_id]


def _is_error_fresh(view: StoreView, task: Task, reason: str) -> bool:
    """Return whether the task's error is recent, and differs from `reason` only in amounts."""
    return (
        _differs_only_in_amounts(task.status.err, reason) and view.now < task.status.timestamp + ERROR_REFRESH_INTERVAL
    )


def _differs_only_in_amounts(old: str, new: str) -> bool:
    return old != new and _FREE_AMOUNT_PATTERN.sub("", old) == _FREE_AMOUNT_PATTERN.sub("", new)


def _assign_task(view: StoreView, task: Task, spec: TaskSpec, load: NodeLoad) -> Task:
    message = (
        "scheduler confirmed task can run on preassigned node" if task.node_id else "scheduler assigned task to node"
    )
    status = replace(
        task.status, timestamp=view.now, state=TaskState.ASSIGNED, message=message, err="", recorded_reason=None
    )
    generic = claim_generic_resources(load, spec)
    return replace(task, node_id=load.node.id, status=status, assigned_generic_resources=generic, rejected_at=None)


def _node_changed(change: ObjectChange) -> bool:
    """Return whether the change may affect which tasks the node accepts."""
    before, after = change.before, change.after
    if not isinstance(before, Node) or not isinstance(after, Node):
        return True
    return (before.spec, before.status, before.description) != (after.spec, after.status, after.description)


def _location_fields(placement: VolumePlacement) -> object:
    holders = {id: state.taken_at == EPOCH for id, state in placement.states.items() if state.epoch}
    flags = placement.chosen, placement.unverified, placement.closed, placement.released, placement.failover_wait
    settings = placement.spec.backup is None, placement.spec.reprovision  # see `needs_restore_if_lost`
    return placement.primary, placement.move_target, placement.epoch, placement.lineage, flags, holders, settings


def _placement_changed(change: ObjectChange) -> bool:
    """Return whether the change may affect where tasks that use the volume can run."""
    before, after = change.before, change.after
    if not isinstance(before, VolumePlacement) or not isinstance(after, VolumePlacement):
        return before is not None
    return _location_fields(before) != _location_fields(after)
