"""Selects the nodes for a volume's replicas and the candidates for its next primary, as pure functions of a view.

A replica stays on its node while that node is suitable. A replica on an unsuitable node is dropped once enough other replicas are
healthy. A node that the primary cannot reach is the last choice.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from datetime import datetime, timedelta

from common.model import EPOCH, Node, Service, Task, VolumePlacement, VolumeState
from common.specs.host_items import HostItem
from common.text.sizes import format_size
from manager.scheduling.scheduler.eligibility import MOVABLE, TRANSIENT, Eligibility, TaskGroup, VolumeGroup
from manager.scheduling.scheduler.host_items import count_missing_items, list_start_items
from manager.scheduling.scheduler.obstacles import Obstacle
from manager.scheduling.scheduler.placement import node_label_value, spread_labels
from manager.scheduling.scheduler.usage import NodeLoad, compute_node_load
from manager.scheduling.scheduler.volume_topology import find_sole_manager
from manager.state.images.standby import lacks_standby_image
from manager.state.lookup import node_name, summarize_names
from manager.state.tasks.slots import should_task_run
from manager.state.volumes.colocation import SERVICE_LINKS, Link, colocated_volumes, find_group
from manager.state.volumes.group_locations import find_socket_group_volumes
from manager.state.volumes.replica_lag import (
    REPLACEMENT_DELAY,
    UNREACHABLE_RETRY_DELAY,
    has_healthy_replica,
    is_cut_off_from_primary,
)
from manager.state.volumes.volume_lineage import find_replica_states, has_current_replica
from manager.state.volumes.volumes import (
    find_stable_version_volumes,
    find_volume_placement,
    is_node_ready,
    service_writes_volume,
    services_pinned_to_volume,
    task_follows_volume,
    task_mounts_volume,
)
from manager.store.base import StoreView

DOWN_NODE_GRACE_PERIOD = timedelta(minutes=15)  # before a replica on a down node is replaced
MOVE_RETRY_DELAY = timedelta(minutes=30)  # before an automatic move tries a failed target again

# A failover gets the data to a live node, even if a user must then provide a device or an image there. A pin on a ready node makes
# the volume move on. `rank_failover_nodes` prefers the nodes without such obstacles.
_TEMPORARY_FOR_FAILOVER = TRANSIENT | {Obstacle.PIN, Obstacle.HOST_ITEM, Obstacle.DECLARED_PLATFORM}
# A replica protects the data even on a node that lacks something that a user can add.
_TEMPORARY_FOR_REPLICA = _TEMPORARY_FOR_FAILOVER | {
    Obstacle.READ_ONLY_PATH,
    Obstacle.UNREPORTED_PATH,
    Obstacle.EXTERNAL_VOLUME,
}
# A replica stays on a node with only these, even if another node has none.
_TEMPORARY_FOR_SETTLED_REPLICA = TRANSIENT | {Obstacle.PIN, Obstacle.HOST_ITEM, Obstacle.UNREPORTED_PATH}


def can_host_volumes(node: Node | None) -> bool:
    """Return whether the node is ready and active, and so can receive volumes."""
    return node is not None and node.status.is_in_service and node.spec.availability == "active"


def _replica_eligibility(view: StoreView, placement: VolumePlacement) -> Eligibility:
    return Eligibility(VolumeGroup(view, placement, with_idle_readers=False), _TEMPORARY_FOR_REPLICA)


def failover_eligibility(view: StoreView, placement: VolumePlacement) -> Eligibility:
    return Eligibility(VolumeGroup(view, placement, with_idle_readers=False), _TEMPORARY_FOR_FAILOVER)


def can_be_primary(view: StoreView, placement: VolumePlacement, node: Node) -> bool:
    """Return whether all services that use the volume could follow it to the node, once that accepts tasks."""
    return Eligibility(VolumeGroup(view, placement), TRANSIENT).accepts(NodeLoad(node))


def has_free_space(placement: VolumePlacement, node: Node) -> bool:
    """Return whether the node's reported free space fits the volume. Data that the node already has needs no extra space."""
    stored, free = placement.states.get(node.id, VolumeState()).size, node.description.free_space
    return free is None or (free > 0 and free + stored >= volume_size(placement))


def volume_size(placement: VolumePlacement) -> int:
    """Return the volume's size in bytes, or 0 if it is unknown."""
    primary_size = placement.states.get(placement.primary, VolumeState()).size
    return primary_size or max((state.size for state in placement.states.values()), default=0)


def replica_shortage_reason(view: StoreView, placement: VolumePlacement) -> str:
    """Return why the volume has fewer replica nodes than requested, or "" if it has enough."""
    if len(placement.replicas) >= placement.spec.copies:
        return ""
    eligibility = _replica_eligibility(view, placement)
    by_reason: dict[str, list[str]] = {}
    for node in sorted(view.all(Node), key=node_name):
        if node.id != placement.primary and node.id not in placement.replicas:
            by_reason.setdefault(_ineligibility_reason(eligibility, placement, node), []).append(node_name(node))
    if not by_reason:
        return "no other node is available for a replica"
    return (
        "no other node is eligible for a replica: "
        f"{'; '.join(f'{reason}: {summarize_names(names)}' for reason, names in by_reason.items())}"
    )


def _ineligibility_reason(eligibility: Eligibility, placement: VolumePlacement, node: Node) -> str:
    if not node.status.is_in_service:
        return "not ready"
    if not can_host_volumes(node):
        return "paused or drained"
    if not eligibility.accepts(NodeLoad(node)):
        return "placement constraints not satisfied"
    return (
        "pending selection"
        if has_free_space(placement, node)
        else f"insufficient free space for {format_size(volume_size(placement), 3)}"
    )


def replication_lag(view: StoreView, placement: VolumePlacement) -> timedelta | None:
    """Return the age of the newest replica, which is what a failover would lose. Return None if there is no replica."""
    states = (state for id, state in placement.states.items() if id != placement.primary)
    newest = max((state for state in states if state.taken_at != EPOCH), key=VolumeState.snapshot_order, default=None)
    if newest is None:
        return None
    return max(view.now - newest.taken_at, timedelta())


def select_replica_nodes(view: StoreView, placement: VolumePlacement, preferred: Container[str]) -> list[str]:
    """Return the IDs of the nodes that should hold replicas, including the target of a move.

    `preferred` holds the IDs of the nodes with replicas of colocated volumes.
    """
    existing = [id for id in placement.replicas if id != placement.primary and view.get(Node, id) is not None]
    if not is_node_ready(view, placement.primary) or placement.unverified:
        return existing  # one of them may have to be promoted, or may have been promoted since the cluster backup
    count = placement.spec.copies
    retained = sorted(
        (id for id in existing if _can_keep_replica(view, placement, id)),
        key=lambda id: (not has_healthy_replica(placement, id), not has_current_replica(placement, id), id),
    )
    # The only manager comes last: if it fails, its replica cannot renew the primary's lease, so the writers are fenced.
    # Only a node that one of the volume's services cannot use is worse, such as one that lacks a read-only host path.
    manager_id = manager.id if (manager := find_sole_manager(view)) else ""
    eligibility = Eligibility(VolumeGroup(view, placement), _TEMPORARY_FOR_SETTLED_REPLICA)

    def excludes_user(id: str) -> bool:
        node = view.get(Node, id)
        return node is not None and not eligibility.accepts(NodeLoad(node))

    def list_drawbacks(id: str) -> tuple[bool, bool, bool]:
        return is_cut_off_from_primary(view, placement, id), excludes_user(id), id == manager_id

    is_short = sum(not any(list_drawbacks(id)) for id in retained) < count
    new = [node.id for node in _rank_candidates(view, placement, retained, preferred)] if is_short else []
    desired = sorted((*retained, *new), key=list_drawbacks)[:count]
    # The target of a move replaces no replica, because it is about to become the primary.
    lasting = [id for id in desired if has_healthy_replica(placement, id) and id != placement.move_target]
    if len(lasting) < count:
        desired += [id for id in existing if has_current_replica(placement, id)]
    return sorted({*desired, "" if placement.revert_to else placement.move_target} - {""})


def next_replica_check(view: StoreView, placement: VolumePlacement) -> datetime | None:
    """Return when to reconsider the replica nodes because a grace period expires or a disk is full, or None."""
    nodes = [node for id in placement.replicas if (node := view.get(Node, id))]
    deadlines = [node.updated_at + DOWN_NODE_GRACE_PERIOD for node in nodes if node.status.state != "ready"]
    deadlines += [view.now + DOWN_NODE_GRACE_PERIOD for node in nodes if node.description.free_space == 0]
    for since in placement.unreachable_replicas.values():
        deadlines += [since + REPLACEMENT_DELAY, since + UNREACHABLE_RETRY_DELAY]
    return min((due for due in deadlines if due > view.now), default=None)


def recently_failed_targets(view: StoreView, placement: VolumePlacement) -> list[str]:
    return placement.failed_targets if view.now < placement.since + MOVE_RETRY_DELAY else []


def select_next_primary(view: StoreView, group: Sequence[VolumePlacement], excluded: Container[str]) -> str:
    """Return the ID of the best node, apart from the `excluded` IDs, to move these volumes to, or "" if none fits.

    Among the nodes that lack the fewest devices and images, their current primaries are preferred, largest volume first,
    followed by the destination of their socket group and by nodes that
    have a replica.
    """
    group = sorted(group, key=volume_size, reverse=True)
    primaries = (view.get(Node, p.primary) for p in group)
    preferred = {id for other in colocated_volumes(view, group[0]) if other is not group[0] for id in other.replicas}
    ranked = (
        *(node for node in primaries if node and can_host_volumes(node)),
        *_shared_destinations(view, group[0]),
        *_rank_candidates(view, group[0], (), preferred),
    )
    candidates = [node for node in ranked if node.id not in excluded]
    items = _list_user_items(view, group)
    candidates.sort(key=lambda node: count_missing_items(node, items))

    target = _find_move_target(view, group, candidates, with_idle_readers=True)
    if not target and any(_is_drained(view, p.primary) for p in group):  # otherwise, the drain would stop the writers
        return _find_move_target(view, group, candidates, with_idle_readers=False)
    return target


def _find_move_target(
    view: StoreView, group: Sequence[VolumePlacement], candidates: Iterable[Node], *, with_idle_readers: bool
) -> str:
    followers = (VolumeGroup(view, placement, with_idle_readers=with_idle_readers) for placement in group)
    eligibilities = [Eligibility(each, TRANSIENT) for each in followers]
    for node in candidates:
        can_follow = all(each.accepts(NodeLoad(node)) for each in eligibilities)
        if can_follow and all(p.primary == node.id or _can_receive(view, p, node) for p in group):
            return node.id
    return ""


def _list_user_items(view: StoreView, group: Iterable[VolumePlacement]) -> list[HostItem]:
    """Return the images and devices without which the services that follow these volumes cannot start."""
    users = (service for placement in group for service in VolumeGroup(view, placement).services)
    return [*{item for service in users for item in list_start_items(service)}]


def _is_drained(view: StoreView, node_id: str) -> bool:
    node = view.get(Node, node_id)
    return node is not None and node.spec.availability == "drain"


def _can_receive(view: StoreView, placement: VolumePlacement, node: Node) -> bool:
    """Return whether the node has room for the volume and, if it is anonymous, for the task that will be pinned to it."""
    if not has_free_space(placement, node):
        return False
    if _has_replica_with_own_volume(view, placement, node) or _has_unpinned_writer(view, placement, node):
        return False
    owner = placement.owner
    if owner is None:
        return True

    service = view.get(Service, owner.service_id)
    tasks = view.find(Task, "slot", f"{owner.service_id}.{owner.slot}")
    if service is None or not tasks:
        return True
    newest = max(tasks, key=lambda task: task.created_at)
    group = TaskGroup(view, newest, service.spec.task_template)
    temporary = MOVABLE | {Obstacle.AVAILABILITY, Obstacle.PIN}  # `VolumeGroup` has the pins that stay after the move
    return Eligibility(group, temporary).accepts(compute_node_load(view, node))


def _has_replica_with_own_volume(view: StoreView, placement: VolumePlacement, node: Node) -> bool:
    """Return whether a move would set aside the data of a task that was added to a service whose first slot is pinned."""
    name = placement.spec.name
    return any(
        task.node_id == node.id and should_task_run(task) and not task_follows_volume(view, service, task, name)
        for service, _ in services_pinned_to_volume(view, name)
        if service.pins_first_slot
        for task in view.find(Task, "service", service.id)
        if task_mounts_volume(view, task, name)
    )


def _has_unpinned_writer(view: StoreView, placement: VolumePlacement, node: Node) -> bool:
    """Return whether a move would set aside the data of another Swarm service, which has its own volume of that name on the node."""
    if not placement.spec.is_default:
        return False

    name = placement.spec.name
    pinned = {service.id for service, _ in services_pinned_to_volume(view, name)}
    return any(
        task.node_id == node.id and task_mounts_volume(view, task, name)
        for service in view.find(Service, "volume", name)
        if service.id not in pinned and service_writes_volume(service, name)
        for task in view.find(Task, "service", service.id)
    )


def _shared_destinations(view: StoreView, placement: VolumePlacement) -> list[Node]:
    """Return the nodes to which the volumes of a stable version or a socket group should move, in the same order for all of them."""
    related = [*find_socket_group_volumes(view, placement.spec.name), *find_stable_version_volumes(view, placement)]
    by_name = {volume.spec.name: volume for volume in related}
    volumes = sorted(by_name.values(), key=volume_size, reverse=True)
    if len(volumes) < 2:
        return []
    chosen = (view.get(Node, volume.move_target or volume.primary) for volume in volumes)
    replicas = {id for volume in volumes for id in volume.replicas}
    ranked = _rank_candidates(view, volumes[0], (), replicas)
    return [*(node for node in chosen if node and can_host_volumes(node)), *ranked]


def rank_failover_nodes(
    view: StoreView, group: Sequence[VolumePlacement], promoted: Mapping[str, str]
) -> dict[str, int]:
    """Rank the nodes with data of these colocated volumes, by node ID. Higher is better, and the criteria are, in order:

    1. Accepts their tasks: it is active, and suits all of their services, including idle readers.
    2. Lacks the fewest of their services' devices and never-pulled images.
    3. Is the primary of a volume that has a hard or soft link to them.
    4. Has the images of their services.
    5. Is the primary of the fewest volumes.

    `promoted` maps volume names to the new primaries that `view` does not show yet.
    """
    linked_primaries = {promoted.get(other.spec.name, other.primary) for other in _linked_volumes(view, group)}
    promotions = Counter(promoted.values())
    service_ids = {service.id for each in group for service, _ in services_pinned_to_volume(view, each.spec.name)}
    items = _list_user_items(view, group)

    def rank(node_id: str) -> tuple[bool, int, bool, bool, int, str]:
        node = view.get(Node, node_id)
        volumes = view.size(VolumePlacement, "primary", node_id) + promotions[node_id]
        has_images = node is not None and not any(lacks_standby_image(node, id) for id in service_ids)
        accepts_tasks = (
            node is not None
            and node.spec.availability == "active"
            and all(can_be_primary(view, each, node) for each in group)
        )
        missing_items = count_missing_items(node, items) if node else 0
        return accepts_tasks, -missing_items, node_id in linked_primaries, has_images, -volumes, node_id

    node_ids = {node_id for placement in group for node_id in placement.states}
    return {node_id: position for position, node_id in enumerate(sorted(node_ids, key=rank))}


def _linked_volumes(view: StoreView, group: Sequence[VolumePlacement]) -> Iterator[VolumePlacement]:
    yield from group
    if user := next(services_pinned_to_volume(view, group[0].spec.name), None):
        service, _ = user
        for name in find_group(view, service, [*SERVICE_LINKS, Link.LOOPBACK, Link.SOCKET]).volumes:
            if placement := find_volume_placement(view, name):
                yield placement


def failover_candidates(view: StoreView, placement: VolumePlacement, ranks: Mapping[str, int]) -> Iterator[Node]:
    """Yield the nodes that have a replica and suit its services, newest data first. The `ranks` of `rank_failover_nodes` break ties."""
    replicas = find_replica_states(view, placement)
    eligibility = failover_eligibility(view, placement)
    for id in sorted(replicas, key=lambda id: (replicas[id].snapshot_order(), ranks.get(id, 0), id), reverse=True):
        if (node := view.get(Node, id)) is not None and eligibility.accepts(NodeLoad(node)):
            yield node


def _can_keep_replica(view: StoreView, placement: VolumePlacement, id: str) -> bool:
    node = view.get(Node, id)
    if (
        node is None
        or node.spec.availability == "drain"
        or node.description.free_space == 0
        or not _replica_eligibility(view, placement).accepts(NodeLoad(node))
    ):
        return False
    return node.status.state == "ready" or view.now < node.updated_at + DOWN_NODE_GRACE_PERIOD


def _rank_candidates(
    view: StoreView, placement: VolumePlacement, chosen: Iterable[str], preferred: Container[str]
) -> list[Node]:
    """Return the eligible nodes for a replica, best first. The criteria are, in order:

    1. Has a current replica.
    2. Reports no error.
    3. Lacks the fewest of the services' devices and never-pulled images.
    4. Has replicas of colocated volumes.
    5. Differs from the primary and the other replicas in the services' spread labels.
    6. Has older data, most of which is still valid.
    7. Has the fewest volumes.
    """
    excluded = {placement.primary, *chosen}
    others = (node for node in view.all(Node) if node.id not in excluded and can_host_volumes(node))
    eligibility = _replica_eligibility(view, placement)
    eligible = [node for node in others if has_free_space(placement, node) and eligibility.accepts(NodeLoad(node))]
    holders = [node for id in excluded if (node := view.get(Node, id))]
    specs = [service.spec.task_template for service, _ in services_pinned_to_volume(view, placement.spec.name)]
    labels = {label for spec in specs for label in spread_labels(spec)}
    items = _list_user_items(view, (placement,))

    def rank(node: Node) -> tuple[bool, bool, int, bool, int, bool, int, str]:
        state = placement.states.get(node.id)
        shared_labels = sum(
            node_label_value(node, label) == node_label_value(other, label) for label in labels for other in holders
        )
        volumes = view.size(VolumePlacement, "node", node.id)
        is_new, has_error = state is None or not state.epoch, bool(state and state.error)
        return (
            not has_current_replica(placement, node.id),
            has_error,
            count_missing_items(node, items),
            node.id not in preferred,
            shared_labels,
            is_new,
            volumes,
            node.id,
        )

    return sorted(eligible, key=rank)
