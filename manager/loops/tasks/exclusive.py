"""Records which tasks are exclusive (manager/state/services/exclusive.py), and puts sole writers under the fencing lease.

A lease stops a healthy task when its node loses the managers. A task therefore gets one only if a successor could take over:

1. The cluster has three managers, so the loss of one renews it all the same. None of them is too old to renew it.
2. The task has started, and is no migration.
3. Another active node could run it, if necessary after a failover. The lease of a replicated volume already covers that volume's writers.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from common.errors import Conflict
from common.model import Cluster, Node, Service, SlotPin, Task, TaskState, VolumePlacement
from manager.loops.base import Requeue, TaskEvent
from manager.loops.tasks.silence_decision import can_run_elsewhere
from manager.scheduling.scheduler.eligibility import MOVABLE, TRANSIENT, Eligibility, TaskGroup
from manager.scheduling.scheduler.pins import list_volume_anchors
from manager.scheduling.scheduler.usage import NodeLoad
from manager.state.cluster_version import check_cluster_version
from manager.state.services.dependencies import resolve_dependency
from manager.state.services.exclusive import is_migration, list_fencing_volumes, must_be_exclusive
from manager.state.tasks.sidecars import list_other_members
from manager.state.tasks.slots import should_task_run, total_completions
from manager.state.volumes.colocation import VOLUME_LINKS, find_group
from manager.state.volumes.idle_readers import find_failover_users
from manager.state.volumes.volumes import find_volume_placement
from manager.store.base import Change, ObjectChange, PutObject, StoreView

MIN_MANAGERS_FOR_LEASE = 3


class ExclusiveTaskLoop:
    """Keys are "service:<id>", "task:<id>", "leases" (all exclusive tasks) and "all"."""

    name = "exclusive-tasks"
    serial = True  # the keys overlap
    kinds = (Service, TaskEvent.LIFECYCLE, TaskEvent.PROGRESS, Node, SlotPin, Cluster, VolumePlacement)

    def __init__(self) -> None:
        self._single_replica_services: set[str] = set()  # the tasks of the others need no key each

    def keys(self, change: ObjectChange) -> Iterable[str]:
        match change.before, change.after:
            case None, Task() as task if task.service_id in self._single_replica_services:
                return (f"task:{task.id}",)
            case Task() as before, Task() as task if task.is_exclusive and _has_started(before) != _has_started(task):
                return (f"task:{task.id}",)
            case Service() as before, None:
                self._single_replica_services.discard(before.id)
            case before, Service() as service if not isinstance(before, Service) or before.spec != service.spec:
                self._track_service(service)
                return (f"service:{service.id}",)
            case _, SlotPin() as pin:
                return (f"service:{pin.service_id}",)
            case Cluster() as before, Cluster() as after if before.shared_paths != after.shared_paths:
                return ("all",)
            case before, VolumePlacement() as placement if _can_fail_over(before) != _can_fail_over(placement):
                return ("leases",)
        is_node_change = isinstance(change.object, Node) and _lease_facts(change.before) != _lease_facts(change.after)
        return ("leases",) if is_node_change else ()

    def _track_service(self, service: Service) -> None:
        if total_completions(service.spec.mode) in (0, 1):
            self._single_replica_services.add(service.id)
        else:
            self._single_replica_services.discard(service.id)

    def start(self, view: StoreView) -> Iterable[str]:
        self._single_replica_services = set()
        for service in view.all(Service):
            self._track_service(service)
        return ("all",)

    def reconcile(self, view: StoreView, key: str) -> list[Change | Requeue]:
        tasks = {task.id: task for task in self._list_tasks(view, key) if not task.status.state.terminal}
        updated = (_with_current_marks(view, task) for task in tasks.values())
        return [PutObject(task) for task in updated if task != tasks[task.id]]

    def _list_tasks(self, view: StoreView, key: str) -> Iterator[Task]:
        kind, _, id = key.partition(":")
        if kind == "task":
            yield from filter(None, (view.get(Task, id),))
            return

        if kind == "service":
            affected = {*_list_affected_services(view, id)}
            candidates = {each for each in affected if each in self._single_replica_services or _has_marks(view, each)}
        else:
            candidates = self._single_replica_services if kind == "all" else set()
            yield from view.find(Task, "exclusive", "live")
            yield from view.find(Task, "exclusive", "retired")
        for service_id in sorted(candidates):
            yield from view.find(Task, "service", service_id)


def _list_affected_services(view: StoreView, service_id: str) -> Iterator[str]:
    """A service can turn a dependency into a migration, and tie its sidecar group to a node."""
    service = view.get(Service, service_id)
    if service is None:
        return
    dependencies = (resolve_dependency(view, service, dependency) for dependency in service.spec.depends_on)
    yield from (each.id for each in (service, *dependencies, *list_other_members(view, service)) if each)


def _has_marks(view: StoreView, service_id: str) -> bool:
    return view.size(Task, "exclusive", f"service:{service_id}") > 0


def _lease_facts(node: object) -> object:
    if not isinstance(node, Node):
        return None
    return node.spec, node.status.is_reachable, node.manager_status is None, node.description.engine


def _can_fail_over(placement: object) -> bool | None:
    """Return None if there is no placement."""
    if not isinstance(placement, VolumePlacement):
        return None
    return bool(placement.replicas or placement.spec.reprovision) and not placement.spec.has_manual_failover


def _has_started(task: Task) -> bool:
    state = task.status.state
    return state is TaskState.RUNNING or (state is TaskState.STARTING and not task.status.healthy)


def _with_current_marks(view: StoreView, task: Task) -> Task:
    """A stopped task is never marked, because it may not have been released. One of a removed service keeps its marks."""
    service = view.get(Service, task.service_id)
    if service is None or service.pending_delete:
        return task
    if not must_be_exclusive(view, service, task):
        return replace(task, is_exclusive=False, lease_id="")
    if not should_task_run(task):
        return task

    node = view.get(Node, task.node_id)
    lease_id = task.lease_id
    if node is not None and node.status.is_reachable:
        lease_id = _choose_lease(view, service, task, node)
    return replace(task, is_exclusive=True, lease_id=lease_id)


def _choose_lease(view: StoreView, service: Service, task: Task, node: Node) -> str:
    if not _has_started(task) or is_migration(view, service) or not _can_managers_renew_leases(view):
        return ""
    is_replaceable = can_run_elsewhere(view, service, task, node) or _follows_failover_unfenced(view, service, task)
    if not is_replaceable or not _has_other_active_node(view, service, task):
        return ""
    return task.lease_id or f"{task.id}.{task.version.index}"


def _follows_failover_unfenced(view: StoreView, service: Service, task: Task) -> bool:
    """Return whether the volumes of the task's group can fail over, although none of them fences the task."""
    if any(map(_can_fail_over, list_fencing_volumes(view, task))):
        return False
    names = find_group(view, service, VOLUME_LINKS, str(task.slot), find_failover_users).volumes
    if any(anchor for name in names for anchor in list_volume_anchors(view, name)):
        return False
    return bool(names) and all(_can_fail_over(find_volume_placement(view, name)) for name in names)


def _has_other_active_node(view: StoreView, service: Service, task: Task) -> bool:
    """Managers are often drained for good. A node that is only down or full counts."""
    eligibility = Eligibility(TaskGroup(view, task, service.spec.task_template), TRANSIENT | MOVABLE)
    others = (node for node in view.all(Node) if node.id != task.node_id and node.spec.availability == "active")
    return any(eligibility.accepts(NodeLoad(node)) for node in others)


def _can_managers_renew_leases(view: StoreView) -> bool:
    managers = [node for node in view.find(Node, "role", "manager") if node.manager_status]
    try:
        check_cluster_version(view, "0.9.0", "A lease on shared storage", only_managers=True)
    except Conflict:
        return False
    return len(managers) >= MIN_MANAGERS_FOR_LEASE
