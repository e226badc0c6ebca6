"""Recognizes exclusive tasks: no later task may start until they have certainly stopped. There are two kinds:

* A *sole writer* belongs to a `shoal up` service with one replica and without `order: start-first`, and writes to shared storage.
* A *migration* belongs to a service with one replica that runs to completion, and has neither a restart policy nor a schedule.

The scheduler and the restart loop start no task while `find_awaited_tasks` returns any, whichever command or loop has created it.
`Task.is_exclusive` keeps the earlier task in the store for that, even if its service is removed.
manager/loops/tasks/silence_decision.py decides when a task on a silent node counts as stopped.
"""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from common.compose.shared_storage import forbids_second_writer, list_written_storage
from common.model import SECOND, Cluster, Node, Service, Task, TaskSpec, TaskState, VolumePlacement
from common.model.stop_reason import StopReason
from common.model.volume_placement import DEFAULT_FAILOVER_AFTER
from common.one_off import ONE_OFF_LABEL
from common.specs.bind_mounts import paths_overlap
from common.specs.volume_placement import find_network_storage
from manager.state.lookup import node_name
from manager.state.services.kinds import runs_to_completion
from manager.state.tasks.silent_tasks import find_silent_tasks, is_on_silent_node
from manager.state.tasks.slots import (
    restart_policy,
    runs_at_most_once,
    should_task_run,
    shut_down_task,
    total_completions,
)
from manager.state.tasks.specs import task_spec
from manager.state.volumes.volumes import find_volume_placement
from manager.store.base import PutObject, StoreView

LEASE_TIMEOUT = DEFAULT_FAILOVER_AFTER / SECOND  # seconds of silence after which a node has stopped a leased task


def list_shared_storage(view: StoreView, template: TaskSpec | None) -> list[str]:
    """Return the shared paths and the network volumes to which the template's tasks write."""
    if template is None:
        return []
    return list_written_storage(template, [path for cluster in view.all(Cluster) for path in cluster.shared_paths])


def is_sole_writer(view: StoreView, service: Service, task: Task) -> bool:
    return forbids_second_writer(service.spec) and bool(list_shared_storage(view, task_spec(view, task)))


def runs_without_retries(view: StoreView, service: Service) -> bool:
    return restart_policy(service).condition == "none" and runs_to_completion(view, service)


def is_migration(view: StoreView, service: Service) -> bool:
    if service.spec.schedule or ONE_OFF_LABEL in service.spec.labels:
        return False
    return total_completions(service.spec.mode) in (0, 1) and runs_without_retries(view, service)


def must_be_exclusive(view: StoreView, service: Service, task: Task) -> bool:
    return is_sole_writer(view, service, task) or is_migration(view, service)


def starts_held(view: StoreView, service: Service) -> bool:
    """Return whether even a task without a predecessor is created as held, so that `must_prepare_first` applies to it."""
    return forbids_second_writer(service.spec) and bool(list_shared_storage(view, service.spec.task_template))


def must_prepare_first(view: StoreView, service: Service, task: Task) -> bool:
    """Return whether a held task stays held until its node has prepared it.

    A node that has just died is not marked as down yet. Once the task is released, it would have to wait for that node.
    """
    is_preparing = task.desired_state is TaskState.READY and task.status.state.order < TaskState.READY.order
    return is_preparing and (must_be_exclusive(view, service, task) or runs_at_most_once(service))


def may_still_run(view: StoreView, task: Task) -> bool:
    """Return whether the task is exclusive, and nothing proves that it has stopped. Its node may not have reported its start."""
    return task.is_exclusive and _may_have_container(view, task)


def _may_have_container(view: StoreView, task: Task) -> bool:
    state = task.status.state
    node = view.get(Node, task.node_id)
    if node is None or state.terminal or state.order < TaskState.ASSIGNED.order:
        return False
    if task.desired_state.order <= TaskState.READY.order:
        return False
    return not (node.status.is_silent and _was_fenced_by_failover(view, task))


def _was_fenced_by_failover(view: StoreView, task: Task) -> bool:
    return any(each.primary not in ("", task.node_id) for each in list_fencing_volumes(view, task))


def list_fencing_volumes(view: StoreView, task: Task) -> list[VolumePlacement]:
    """Return the volumes that the task writes to, except those that may start empty, which leave its node without fencing."""
    template = task_spec(view, task)
    mounts = template.container_spec.mounts if template and template.container_spec else ()
    names = (mount.source for mount in mounts if mount.type == "volume" and not mount.read_only)
    placements = filter(None, (find_volume_placement(view, name) for name in names))
    return [each for each in placements if not each.spec.reprovision]


def has_confirmed_lease(task: Task, node: Node) -> bool:
    return task.lease_id in node.description.confirmed_leases and not node.description.from_backup


def find_awaited_tasks(view: StoreView, service: Service, task: Task) -> list[Task]:
    """Return the earlier tasks that must stop before `task` starts."""
    if not must_be_exclusive(view, service, task):
        return []
    storage = list_shared_storage(view, task_spec(view, task))
    rivals = {each.id: each for each in _list_rivals(view, service, storage)}
    return [each for each in rivals.values() if each.id != task.id and _may_have_container(view, each)]


def _list_rivals(view: StoreView, service: Service, storage: list[str]) -> Iterator[Task]:
    """Yield the service's tasks that are silent or stopping, and those of the removed services that it replaces."""
    yield from find_silent_tasks(view, service)

    leaving = [*view.find(Task, "exclusive", "retired")]
    for removed in view.find(Service, "pending_delete", "true"):
        leaving += (task for task in view.find(Task, "service", removed.id) if task.is_exclusive)
    for task in leaving:
        if task.service_id == service.id or _is_replaced_by(view, task, service, storage):
            yield task


def _is_replaced_by(view: StoreView, task: Task, service: Service, storage: list[str]) -> bool:
    """Return whether the task's service was removed, and `service` has since taken its name or its storage."""
    owner = view.get(Service, task.service_id)
    if owner and not owner.pending_delete:
        return False
    if task.name.rsplit(".", 2)[0] == service.spec.name:
        return True
    written = list_shared_storage(view, task_spec(view, task))
    return service.created_at >= task.created_at and any(paths_overlap(each, storage) for each in written)


def find_unreachable_awaited_tasks(view: StoreView, service: Service) -> list[Task]:
    """Return the tasks on silent nodes that keep the service from running elsewhere."""
    if not view.size(Node, "silent", "true"):
        return []
    found = {}
    for task in view.find(Task, "service", service.id) if total_completions(service.spec.mode) == 1 else ():
        if not should_task_run(task) or task.status.state.terminal:
            continue
        for each in (task, *find_awaited_tasks(view, service, task)):
            if is_on_silent_node(view, each) and may_still_run(view, each):
                found[each.id] = each
    return [*found.values()]


def describe_exclusive_wait(view: StoreView, task: Task) -> str:
    """Explain why no other task starts while `task` may still run."""
    node = view.get(Node, task.node_id)
    if node is None or not node.status.is_silent:
        return "waiting for the previous task to stop"

    silence = f"node {node_name(node)} does not respond"
    template = task_spec(view, task)
    storage = list_shared_storage(view, template)
    if not storage:
        return f"{silence}, and the previous run may still be working there"
    wait = f"{silence}, and its task may still be writing to {_describe_storage(template, storage[0])}"
    if has_confirmed_lease(task, node):
        return f"{wait}; another one starts after {LEASE_TIMEOUT:.0f} seconds of silence"
    return wait


def _describe_storage(template: TaskSpec | None, storage: str) -> str:
    mounts = template.container_spec.mounts if template and template.container_spec else ()
    names = (mount.source for mount in mounts if mount.source and find_network_storage(mount) == storage)
    return next((f"volume {name}" for name in names), storage)


def record_certain_stop(view: StoreView, task: Task, reason: StopReason) -> PutObject:
    """Return the change that ends a task which its silent node cannot report as stopped."""
    stopped = shut_down_task(task, reason).object if should_task_run(task) else task
    assert isinstance(stopped, Task)
    status = replace(task.status, timestamp=view.now, state=TaskState.ORPHANED, message="orphaned")
    return PutObject(replace(stopped, status=replace(status, stop_reason=reason.value)))
