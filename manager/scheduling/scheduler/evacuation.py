"""Selects the tasks and volumes that leave a node before its host shuts down.

The restart and volume loops move them as in a drain. The node is expected to return, so anything that would need a full copy, change
its address or fit nowhere else stays.

If the managers lose their quorum with the node, its volumes stay too, because their new primary would be fenced. Its other tasks still
leave, and the shutdown waits until their replacements are up: afterward, no manager could start them or route traffic to them.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from common.compose.names import STACK_LABEL
from common.compose.sidecars import list_group_owner_names
from common.model import EPOCH, Node, Service, Task, TaskState, VolumePlacement, VolumeState
from common.model.finishing import Finishing
from common.model.volume_placement import MOVE_BLOCKED
from manager.scheduling.scheduler.balance import has_local_data, is_task_pinned
from manager.scheduling.scheduler.eligibility import MOVABLE, Eligibility, TaskGroup
from manager.scheduling.scheduler.filters import is_schedulable
from manager.scheduling.scheduler.replicas import (
    can_be_primary,
    can_host_volumes,
    failover_candidates,
    recently_failed_targets,
)
from manager.scheduling.scheduler.usage import compute_node_load, task_reservation
from manager.scheduling.scheduler.volume_topology import find_sole_manager
from manager.state.images.standby import can_get_standby_image
from manager.state.services.dependencies import list_running_dependencies
from manager.state.services.disruption import find_unhealthy_sibling_task
from manager.state.services.update_order import starts_replacement_first
from manager.state.tasks.sidecars import list_live_tasks, list_other_members
from manager.state.tasks.slots import (
    awaits_dependencies,
    has_job_mode,
    is_evacuating,
    is_task_stopped,
    restart_policy,
    service_mode_name,
    should_task_run,
)
from manager.state.volumes.colocation import colocated_volumes, has_socket_link
from manager.state.volumes.slot_pins import awaited_local_ports, inherited_volumes, is_pinnable
from manager.state.volumes.volume_restores import active_restores
from manager.state.volumes.volumes import (
    data_volume_names,
    is_primary_available,
    pinned_volume_names,
    task_mounts_volume,
)
from manager.store.base import StoreView
from manager.store.indices import slot_key

ServiceTask = tuple[Service, Task]


def _loses_quorum(view: StoreView, node_id: str) -> bool:
    node = view.get(Node, node_id)
    return node is not None and node.status.shutdown is not None and node.status.shutdown.loses_quorum


def is_evacuating_volumes(view: StoreView, node_id: str) -> bool:
    return is_evacuating(view.get(Node, node_id)) and not _loses_quorum(view, node_id)


def must_evacuate_task(view: StoreView, service: Service, task: Task) -> bool:
    """Return whether the task is replaced before its node shuts down. A task with volumes moves only with them."""
    if not is_evacuating(view.get(Node, task.node_id)):
        return False
    if list_group_owner_names(service.spec):
        return False  # it follows its owner
    tasks = [(service, task), *_find_member_tasks(view, service)]
    if not all(_can_task_leave(view, *each) for each in tasks):
        return False

    return _find_node_for_tasks(view, view.all(Node), tasks) is not None


def _find_member_tasks(view: StoreView, service: Service) -> list[ServiceTask]:
    return [(member, task) for member in list_other_members(view, service) for task in list_live_tasks(view, member)]


def _can_task_leave(view: StoreView, service: Service, task: Task) -> bool:
    if service_mode_name(service) != "replicated" or service.spec.one_by_one or _needs_own_node(view, service, task):
        return False
    return not _resumes_with_data(view, service, task)


def _resumes_with_data(view: StoreView, service: Service, task: Task) -> bool:
    """Return whether a task that may not be restarted stays, because a service with data may go down with the managers.

    Elsewhere, it would be lost for good if it exited meanwhile. Here, it resumes after the boot.
    """
    policy = restart_policy(service)
    always_restarts = policy.condition != "none" and not policy.max_attempts
    if always_restarts or not _loses_quorum(view, task.node_id):
        return False

    for peer in _find_peer_services(view, service):
        peer_tasks = filter(should_task_run, view.find(Task, "service", peer.id))
        if any(_needs_own_node(view, peer, other) for other in peer_tasks):
            return True
    return False


def _find_peer_services(view: StoreView, service: Service) -> Iterator[Service]:
    """Yield the services that this one may use, possibly more than once. Compose files often omit `depends_on`."""
    yield from (target for _, target in list_running_dependencies(view, service))
    yield from view.find(Service, "stack", service.spec.labels.get(STACK_LABEL, ""))
    for network in (*service.spec.task_template.networks, *service.spec.networks):
        yield from view.find(Service, "network", network.target)


def _needs_own_node(view: StoreView, service: Service, task: Task) -> bool:
    template = service.spec.task_template
    if not is_pinnable(service.spec):
        mounts = template.container_spec.mounts if template.container_spec else ()
        return any(map(has_local_data, mounts))
    if data_volume_names(view, task, template) or pinned_volume_names(view, service, task, template):
        return True
    if _may_save_data_on_stop(view, service, task):
        return True
    return has_socket_link(view, service) or is_task_pinned(view, service, task)


def _may_save_data_on_stop(view: StoreView, service: Service, task: Task) -> bool:
    """Return whether the task has an anonymous volume to pass on. That of Redis, for example, can be empty until it stops."""
    node = view.get(Node, task.node_id)
    if node is None or starts_replacement_first(view, service, task):
        return False
    return bool(inherited_volumes(service, task.slot, node))


def _find_node_for_tasks(view: StoreView, nodes: Iterable[Node], tasks: Sequence[ServiceTask]) -> Node | None:
    """Return the first node to which the tasks can move together."""
    groups = [TaskGroup(view, task, service.spec.task_template) for service, task in tasks]
    eligibilities = [Eligibility(group, MOVABLE) for group in groups]

    def can_run_tasks(node: Node) -> bool:
        load = compute_node_load(view, node)
        for group, eligibility in zip(groups, eligibilities, strict=True):
            if not can_get_standby_image(node, group.task.service_id) or not eligibility.accepts(load):
                return False
            load.add_task(group.task, task_reservation(group.template))
        return is_schedulable(load)

    return next(filter(can_run_tasks, nodes), None)


def select_evacuation_target(view: StoreView, group: Sequence[VolumePlacement]) -> str:
    """Return the ID of the replica node to which these colocated volumes move, or "" if they stay."""
    if len({placement.primary for placement in group}) > 1 or not all(_can_leave(view, each) for each in group):
        return ""
    users = [*_find_volume_users(view, group)]
    members = [each for service, _ in users for each in _find_member_tasks(view, service)]
    users = [*{task.id: (service, task) for service, task in (*users, *members)}.values()]
    if not all(_can_follow_volumes(view, service, task) for service, task in users):
        return ""

    first, *others = (_find_receivers(view, placement) for placement in group)
    common = (node for node in first if all(node in nodes for nodes in others))
    target = _find_node_for_tasks(view, common, users)
    return target.id if target else ""


def _can_leave(view: StoreView, placement: VolumePlacement) -> bool:
    if not is_evacuating_volumes(view, placement.primary) or not is_primary_available(view, placement):
        return False
    if placement.revert_to or (placement.move_target and not placement.moves_for_shutdown):
        return False
    return not any(restore.volume == placement.spec.name for restore in active_restores(view))


def _find_volume_users(view: StoreView, group: Sequence[VolumePlacement]) -> Iterator[ServiceTask]:
    for task in view.find(Task, "node", group[0].primary):
        service = view.get(Service, task.service_id)
        is_live = should_task_run(task) and not task.status.state.terminal
        if service and task.slot and is_live and any(task_mounts_volume(view, task, p.spec.name) for p in group):
            yield service, task


def _can_follow_volumes(view: StoreView, service: Service, task: Task) -> bool:
    if has_job_mode(service) or has_socket_link(view, service):
        return False
    if is_pinnable(service.spec) and awaited_local_ports(service.spec):
        return False
    return find_unhealthy_sibling_task(view, service, task.slot) is None


def _find_receivers(view: StoreView, placement: VolumePlacement) -> list[Node]:
    """Return the replica nodes that can become the primary, best first.

    The only manager comes last, because no volume can fail over from it. It is left out with manual failover, which keeps a volume
    on a worker independent of the manager.
    """
    failed = recently_failed_targets(view, placement)
    replicas = (node for node in failover_candidates(view, placement, {}) if node.id in placement.replicas)
    available = (node for node in replicas if node.id not in failed and can_host_volumes(node))
    usable = [node for node in available if can_be_primary(view, placement, node)]
    usable.sort(key=lambda node: node.description.disk_pressure)

    manager = find_sole_manager(view)
    if placement.spec.has_manual_failover:
        return [node for node in usable if node != manager]
    return sorted(usable, key=lambda node: node == manager)


def list_pending_evacuations(view: StoreView, node_id: str) -> list[str]:
    """Name the volumes and tasks for which the node's shutdown has to wait."""
    placements = view.find(VolumePlacement, "node", node_id)
    volumes = [f"volume {each.spec.name}" for each in placements if _is_volume_leaving(view, each, node_id)]
    tasks = [f"task {task.name}" for task in view.find(Task, "node", node_id) if _is_task_leaving(view, task)]
    return [*volumes, *tasks]


def _is_volume_leaving(view: StoreView, placement: VolumePlacement, node_id: str) -> bool:
    if placement.primary != node_id:
        state = placement.states.get(node_id)
        awaits_demotion = state is not None and state.epoch > 0 and state.taken_at == EPOCH and not state.error
        return awaits_demotion and node_id in placement.replicas
    if placement.closed:
        return True
    group = colocated_volumes(view, placement)
    return not any(map(_is_move_blocked, group)) and bool(select_evacuation_target(view, group))


def _is_move_blocked(placement: VolumePlacement) -> bool:
    report = placement.states.get(placement.primary, VolumeState()).move
    return report is not None and report.applies_to(placement) and report.phase == MOVE_BLOCKED


def _is_task_leaving(view: StoreView, task: Task) -> bool:
    service = view.get(Service, task.service_id)
    if service is None:
        return False
    slot_tasks = view.find(Task, "slot", slot_key(task))
    successors = [other for other in slot_tasks if should_task_run(other) and other.node_id != task.node_id]

    if is_task_stopped(view, task) or task.status.finishing == Finishing.REQUESTS:
        if _loses_quorum(view, task.node_id):
            return any(_is_starting(view, service, other) for other in successors)
        return any(map(_is_preparing, successors))  # this node may be the only source of the image
    if not should_task_run(task) or any(other.replaces == task.id for other in successors):
        return True
    return must_evacuate_task(view, service, task)


def _is_starting(view: StoreView, service: Service, task: Task) -> bool:
    """Return whether the task is expected to be up soon."""
    if task.status.state.order >= TaskState.RUNNING.order or task.status.err or task.consecutive_restarts:
        return False
    if awaits_dependencies(service) and task.spec_version == service.spec_version:
        return False
    node = view.get(Node, task.node_id)
    return node is None or node.status.is_in_service


def _is_preparing(task: Task) -> bool:
    return task.status.state.order < TaskState.READY.order and not task.status.err and not task.consecutive_restarts
