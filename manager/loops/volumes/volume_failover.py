"""Reconciles volume placements: their specs, their replica nodes and failover.

manager/loops/volumes/failover_decision.py decides a failover, and this loop applies it. Planned moves are in
manager/loops/volumes/volume_moves.py, and the scheduler chooses a volume's first primary.

A volume of a database that does its own replication is `released` instead. A task may then start with an empty volume on another
node. The old node stays the primary if it returns before the scheduler finds one.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from datetime import timedelta

from msgspec.structs import replace

from common.model import (
    EPOCH,
    Node,
    Service,
    SlotPin,
    Task,
    Version,
    Volume,
    VolumePlacement,
    VolumePlacementSpec,
    VolumeState,
)
from common.model.list_index import find_entries
from common.model.shared import Mount
from common.model.stop_reason import StopReason
from common.model.volume_placement import ReplicaLag, TimeoutChange
from common.project_paths import stack_of_project_volume
from manager.loops.base import Requeue
from manager.loops.volumes import volume_moves
from manager.loops.volumes.failover_decision import FailoverDecision, LeaderAges
from manager.loops.volumes.failover_groups import decide_group_failovers
from manager.scheduling.scheduler.replicas import (
    can_host_volumes,
    next_replica_check,
    select_replica_nodes,
)
from manager.state.lookup import node_name
from manager.state.services.disruption import find_unhealthy_sibling_task
from manager.state.tasks.sidecars import list_other_members
from manager.state.tasks.slots import is_task_stopped, should_task_run, shut_down_task
from manager.state.tasks.specs import task_spec
from manager.state.volumes.chosen_data import switch_to_chosen_data
from manager.state.volumes.colocation import colocated_volumes
from manager.state.volumes.data_images import find_writer_images, merge_writer_images
from manager.state.volumes.final_syncs import has_final_sync
from manager.state.volumes.group_locations import find_socket_group_volumes
from manager.state.volumes.replica_lag import find_lag_report, has_healthy_replica, next_unreachable_replicas
from manager.state.volumes.reproducible import is_reproducible
from manager.state.volumes.volume_lineage import (
    changed_volume_names,
    choose_volume_data,
    copies_on_node,
    describe_placement_conflict,
    find_replica_states,
    promote_orphaned_replica,
)
from manager.state.volumes.volume_losses import record_volume_loss
from manager.state.volumes.volumes import (
    NO_ELIGIBLE_NODE,
    assign_volume_primary,
    desired_placement_spec,
    find_chosen_node,
    find_volume_placement,
    has_replica,
    is_node_reachable,
    is_node_ready,
    is_primary_available,
    is_primary_ready,
    may_start_empty,
    mounted_volume_names,
    nodes_with_volume,
    pinned_volume_names,
    services_pinned_to_volume,
    task_follows_volume,
    task_mounts_volume,
)
from manager.store.base import Change, DeleteObject, ObjectChange, PutObject, StoreView

REQUEUE_MARGIN = 0.05  # seconds added to a timeout, so that it has expired on requeue


class VolumePlacementLoop:
    """Keys are "home:<placement id>", "service:<id>", "node:<id>", "volume:<name>" for a volume removal request,
    "project:<name>" for a node's report about the volume of a project path, and "path:<path>" for one about a read-only host path.
    """

    name = "homes"
    serial = True
    kinds = (Service, Node, VolumePlacement, Volume, SlotPin)

    def __init__(self, ages: LeaderAges) -> None:
        self._ages = ages
        # Every key reconciles a whole group of colocated volumes. `_converged` holds the volumes that need no change in the current
        # view, so that the group's other keys do not repeat the work.
        self._view_key = (0, EPOCH)
        self._converged: set[str] = set()

    def keys(self, change: ObjectChange) -> Iterable[str]:
        before, after = change.before, change.after
        match change.object:
            case Service(id=id):
                same = _relevant_service_fields(before) == _relevant_service_fields(after)
                return () if same or after is None else (f"service:{id}",)
            case Node(id=id):
                if _relevant_node_fields(before) == _relevant_node_fields(after):
                    return ()
                project_volumes = filter(stack_of_project_volume, changed_volume_names(before, after))
                paths = (f"path:{path}" for path in _changed_host_paths(before, after))
                return (f"node:{id}", *(f"project:{name}" for name in project_volumes), *paths)
            case VolumePlacement(id=id):
                return (
                    ()
                    if after is None or _relevant_placement_fields(before) == _relevant_placement_fields(after)
                    else (f"home:{id}",)
                )
            case Volume() as volume:
                return (f"volume:{volume.spec.name}",)
            case SlotPin(service_id=id) if id:  # a service's volumes follow its pins
                return (f"service:{id}",)
        return ()

    def start(self, view: StoreView) -> Iterable[str]:
        services = (f"service:{service.id}" for service in view.all(Service))
        return (*services, *(f"home:{placement.id}" for placement in view.all(VolumePlacement)))

    def reconcile(self, view: StoreView, key: str) -> list[Change | Requeue]:
        kind, _, id = key.partition(":")
        results: dict[tuple[type, str], Change | Requeue] = {}
        if self._view_key != (view.revision, view.now):
            self._view_key, self._converged = (view.revision, view.now), set()
        done: set[str] = set()
        for change in self._reconcile_key(view, kind, id, done):  # a task may use several volumes
            results.setdefault(
                (Requeue, change.key) if isinstance(change, Requeue) else (type(change.object), change.object.id),
                change,
            )
        if all(isinstance(change, Requeue) for change in results.values()):
            self._converged |= done
        return [*results.values()]

    def _reconcile_key(self, view: StoreView, kind: str, id: str, done: set[str]) -> Iterator[Change | Requeue]:
        """Yield the changes for a key, and add the IDs of the reconciled volumes to `done`."""
        if kind == "service":
            yield from _backfill_placements(view, id)
        if kind == "project":  # the application may have changed a config file, which pins it from now on
            for service, _ in services_pinned_to_volume(view, id):
                yield from _backfill_placements(view, service.id)
            return
        promoted: dict[str, str] = {}  # by volume name
        for placement in _placements_for_key(view, kind, id):
            if placement.retired:
                continue
            if placement.id not in done and placement.id not in self._converged:
                group = colocated_volumes(view, placement)
                done |= {member.id for member in group}
                yield from self._reconcile_group(view, placement, group, promoted)

    def _reconcile_group(
        self, view: StoreView, placement: VolumePlacement, group: Sequence[VolumePlacement], promoted: dict[str, str]
    ) -> Iterator[Change | Requeue]:
        """Reconcile the volumes that are colocated with `placement`, and add their new primaries to `promoted`."""
        target_id = volume_moves.choose_volume_move_target(view, group)
        targets = {member.move_target for member in group if member.move_target}
        blockers = {target: volume_moves.find_volume_move_blockers(view, group, target) for target in targets}
        neighbors = {p.id: p for p in (*group, *find_socket_group_volumes(view, placement.spec.name))}
        replicas = Counter(node_id for other in neighbors.values() for node_id in other.replicas)

        kept = []
        for member in group:
            if removal := _removal_step(view, member):
                yield removal
            elif not member.pending_removal:
                kept.append(member)

        refreshed = [_refresh_placement(view, member) for member in kept]
        decisions = decide_group_failovers(view, refreshed, self._ages, promoted)
        for member, current in zip(kept, refreshed, strict=True):
            decision = decisions[member.spec.name]
            updated = _apply_decision(view, current, decision)
            updated = _follow_group_if_empty(view, updated, kept)
            updated = _recreate_with_group(view, updated, kept)
            if member.spec.name not in decision.successors and not describe_placement_conflict(view, updated):
                updated = volume_moves.advance_volume_move(
                    view, updated, blockers.get(member.move_target, ()), target_id
                )
            preferred = replicas - Counter(member.replicas)
            updated = replace(updated, unreachable_replicas=next_unreachable_replicas(view, updated))
            updated = replace(updated, replicas=select_replica_nodes(view, updated, preferred))
            if updated.primary != member.primary:
                promoted[member.spec.name] = updated.primary
            yield from _placement_changes(view, member, updated, decision)


def _refresh_placement(view: StoreView, placement: VolumePlacement) -> VolumePlacement:
    """Return the placement with what its services declare, and without the states of removed nodes."""
    states = {id: state for id, state in placement.states.items() if view.get(Node, id)}
    images = merge_writer_images(placement.writer_images, find_writer_images(view, placement.spec.name))
    spec = _next_spec(view, placement)
    change = _next_timeout_change(view, placement, spec.failover_after)
    request = None if is_node_reachable(view, placement.primary) else placement.failover_request
    return replace(
        placement, spec=spec, timeout_change=change, states=states, writer_images=images, failover_request=request
    )


def _next_spec(view: StoreView, placement: VolumePlacement) -> VolumePlacementSpec:
    """Return the spec that the services declare, except that the timeout of an unreachable primary does not shrink."""
    spec = desired_placement_spec(view, placement.spec.name) or placement.spec
    if not is_node_ready(view, placement.primary):
        return replace(spec, failover_after=max(spec.failover_after, placement.spec.failover_after))
    return spec


def _next_timeout_change(view: StoreView, placement: VolumePlacement, failover_after: int) -> TimeoutChange | None:
    """Return the record that keeps a longer timeout in force until the primary reports that it has accepted `failover_after`."""
    if failover_after >= placement.failover_timeout:
        return None
    change = placement.timeout_change
    if change is None or failover_after != placement.spec.failover_after:
        return TimeoutChange(at=view.now, previous=placement.failover_timeout)
    accepted = placement.states.get(placement.primary, VolumeState()).accepted_timeout_change
    return None if accepted == change.at else change


def _apply_decision(view: StoreView, placement: VolumePlacement, decision: FailoverDecision) -> VolumePlacement:
    name = placement.spec.name
    if successor := decision.successors.get(name):
        placement = _promote(view, placement, successor)

    is_released = (placement.released or name in decision.released) and may_start_empty(view, placement)
    is_waiting = not is_released and not is_primary_ready(view, placement)
    return replace(placement, released=is_released, failover_wait=decision.wait if is_waiting else None)


def _promote(view: StoreView, placement: VolumePlacement, node_id: str) -> VolumePlacement:
    request = placement.failover_request
    has_conflict = bool(describe_placement_conflict(view, placement))
    if request and (node := find_chosen_node(view, placement)):
        is_plain_failover = not request.empty and not has_conflict and node_id in find_replica_states(view, placement)
        if not is_plain_failover:
            return switch_to_chosen_data(view, placement, node, empty=request.empty)
    if has_conflict:
        return promote_orphaned_replica(view, placement, node_id)
    return _fail_over(view, placement, node_id)


def _follow_group_if_empty(
    view: StoreView, placement: VolumePlacement, group: Sequence[VolumePlacement]
) -> VolumePlacement:
    """Give a volume that a user has chosen to start empty the primary of its group. It has no data that a move could send."""
    if not placement.chosen or not _is_absent_from(view, placement, placement.primary):
        return placement
    if is_primary_available(view, placement):
        return placement

    primaries = {member.primary for member in group if is_primary_available(view, member)}
    if len(primaries) != 1:
        return placement
    (node_id,) = primaries
    if node_id == placement.primary or not _is_absent_from(view, placement, node_id):
        return placement
    return choose_volume_data(view, placement, node_id)


def _recreate_with_group(
    view: StoreView, placement: VolumePlacement, group: Sequence[VolumePlacement]
) -> VolumePlacement:
    """Recreate a volume of project files whose primary is down, once the other data of its services is on another node.

    That is the case after a restore. If the old primary returns, it sets its volume aside.
    """
    if is_primary_ready(view, placement) or has_replica(view, placement):
        return placement
    if not is_reproducible(view, placement.spec.name):
        return placement

    ready = (member for member in group if is_node_reachable(view, member.primary))
    primaries = {member.primary for member in ready if member.chosen or is_primary_available(view, member)}
    if len(primaries) != 1:
        return placement
    (node_id,) = primaries
    if not _is_absent_from(view, placement, node_id):
        return placement
    return choose_volume_data(view, placement, node_id)


def _is_absent_from(view: StoreView, placement: VolumePlacement, node_id: str) -> bool:
    node = view.get(Node, node_id)
    return node is not None and is_node_ready(view, node_id) and not copies_on_node(node, placement.spec.name)


def _placement_changes(
    view: StoreView, placement: VolumePlacement, updated: VolumePlacement, decision: FailoverDecision
) -> Iterator[Change | Requeue]:
    """Yield the changes that store `updated`, stop the tasks that may no longer use the volume, and schedule the next check."""
    is_failover = placement.spec.name in decision.successors
    if updated != placement:
        yield PutObject(updated)
    if is_failover and (node := view.get(Node, placement.primary)):
        yield PutObject(node)  # version check: the commit fails if the node has come back

    yield from map(_abandon_task, _tasks_on_cut_off_nodes(view, updated))
    for task in _tasks_to_stop(view, updated):
        yield shut_down_task(task, _stop_reason(updated, task))
    if updated.primary != placement.primary:
        reason = StopReason.VOLUME_FAILOVER if is_failover else StopReason.VOLUME_MOVE
        for node_id in (placement.primary, updated.primary):
            holders = _tasks_holding_volume(view, node_id, placement.spec.name)
            yield from (shut_down_task(task, reason) for task in holders)

    checks = [volume_moves.next_volume_move_check(view, updated), next_replica_check(view, updated)]
    if decision.recheck_after:
        checks.append(view.now + timedelta(seconds=decision.recheck_after + REQUEUE_MARGIN))
    if future := [at for at in checks if at and at > view.now]:
        yield Requeue(f"home:{placement.id}", min(future))


def _relevant_service_fields(service: object) -> object:
    return (service.spec, service.stopped) if isinstance(service, Service) else None


def _relevant_node_fields(node: object) -> object:
    if not isinstance(node, Node):
        return None
    description = node.description
    return (
        node.status.state,
        node.status.is_cut_off,
        node.status.shutdown,
        node.spec,
        description.engine.labels,
        description.devices,
        description.host_paths,
        description.free_space,
        description.volume_copies,
    )


def _changed_host_paths(before: object, after: object) -> list[str]:
    old = before.description.host_paths if isinstance(before, Node) else {}
    new = after.description.host_paths if isinstance(after, Node) else {}
    return [path for path, state in new.items() if old.get(path) != state]


def _relevant_placement_fields(placement: object) -> object:
    """Return a value for change detection. Replica freshness changes constantly, so it is included only during a move."""
    if not isinstance(placement, VolumePlacement):
        return None
    if placement.move_target:
        return placement
    states = {
        id: (state.epoch, state.taken_at == EPOCH, state.error, state.accepted_timeout_change, state.promise_seconds)
        for id, state in placement.states.items()
    }
    health = [_relevant_replica_health(placement, id) for id in placement.replicas]
    return replace(placement, states={}, version=Version(), updated_at=EPOCH), states, health


def _relevant_replica_health(placement: VolumePlacement, node_id: str) -> object:
    report = find_lag_report(placement, node_id)
    return has_healthy_replica(placement, node_id), report.is_unreachable, report == ReplicaLag()


def _placements_for_key(view: StoreView, kind: str, id: str) -> Iterable[VolumePlacement]:
    match kind:
        case "home":
            placement = view.get(VolumePlacement, id)
            return (placement,) if placement else ()
        case "volume":
            return view.find(VolumePlacement, "name", id)
        case "path":
            readers = view.find(Service, "read_only_path", id)
            return [placement for reader in readers for placement in _placements_for_key(view, "service", reader.id)]
        case "service":
            service = view.get(Service, id)
            members = (service, *list_other_members(view, service)) if service else ()
            names = sorted({name for member in members for name in mounted_volume_names(view, member)})
            return [p for name in names if (p := find_volume_placement(view, name))]
    placements = {p.id: p for p in view.find(VolumePlacement, "node", id)}
    if can_host_volumes(view.get(Node, id)):
        placements |= {p.id: p for p in view.find(VolumePlacement, "short", "true")}
    return [*placements.values()]


def _backfill_placements(view: StoreView, service_id: str) -> Iterator[Change]:
    """Create placements for volumes whose tasks predate placement records."""
    service = view.get(Service, service_id)
    if service is None or all(find_volume_placement(view, name) for name in mounted_volume_names(view, service)):
        return
    tasks = [task for task in view.find(Task, "service", service_id) if task.node_id and should_task_run(task)]
    created: dict[str, VolumePlacement] = {}
    for task in tasks:
        spec = task_spec(view, task)
        for name in pinned_volume_names(view, service, task, spec) if spec else ():
            if name not in created and find_volume_placement(view, name) is None:
                holders = nodes_with_volume(view, name, service_id)
                node_id = task.node_id if task.node_id in holders else next(iter(holders), task.node_id)
                if holders != NO_ELIGIBLE_NODE and (placement := assign_volume_primary(view, name, node_id)):
                    created[name] = placement
    yield from map(PutObject, created.values())


def _fail_over(view: StoreView, placement: VolumePlacement, node_id: str) -> VolumePlacement:
    """Promote a node and record any loss. The old primary always gets an entry in `states`, so that it is notified."""
    cause = _describe_primary_failure(view, placement)
    recorded = placement
    if not has_final_sync(view, placement, node_id):
        recorded = record_volume_loss(view, placement, cause, find_replica_states(view, placement)[node_id].taken_at)
    states = {placement.primary: VolumeState(epoch=placement.epoch), **placement.states}
    promoted = volume_moves.promote_replica(replace(recorded, states=states, failover_request=None), node_id)
    if not placement.move_target:
        return promoted
    aborted = volume_moves.abort_volume_move(view, placement, f"{cause}, and the volume failed over")
    return replace(promoted, abort_reason=aborted.abort_reason)


def _describe_primary_failure(view: StoreView, placement: VolumePlacement) -> str:
    node = view.get(Node, placement.primary)
    if node is None:
        return "its node was removed"
    if node.status.is_reachable:
        return f"node {node_name(node)} no longer had the data"
    if node.status.shutdown:
        return f"node {node_name(node)} was shut down and did not return in time"
    return f"node {node_name(node)} was unreachable"


def _removal_step(view: StoreView, placement: VolumePlacement) -> Change | None:
    """Return the next step in removing a volume from all nodes, if any.

    Replicas are dropped, and the placement is deleted once no node has data. The removal is canceled if a service uses the volume
    again.
    """
    if next(services_pinned_to_volume(view, placement.spec.name), None):
        return (
            PutObject(replace(placement, pending_removal=False, removed_lineage="", epoch=placement.epoch + 1))
            if placement.pending_removal
            else None
        )
    if any(volume.spec.name == placement.spec.name for volume in view.find(Volume, "name", placement.spec.name)):
        # A state keeps a node informed of the removal, even if it has not yet reported its first sync.
        destinations = filter(None, (*placement.replicas, placement.move_target))
        states = dict.fromkeys(destinations, VolumeState()) | placement.states
        removing = replace(
            placement,
            pending_removal=True,
            states=states,
            replicas=[],
            move_target="",
            revert_to="",
            closed=False,
            losses=[],
        )
        return PutObject(removing) if removing != placement else None
    return DeleteObject(placement) if placement.pending_removal and not has_replica(view, placement) else None


def _tasks_holding_volume(view: StoreView, node_id: str, name: str) -> Iterator[Task]:
    """Yield the node's tasks that mount the volume in any way, including those of global services and external mounts.

    A node can replace or set aside its volume only after all of them have stopped. Their replacements wait for that on the node.
    """
    for task in filter(should_task_run, view.find(Task, "node", node_id)):
        spec = task_spec(view, task)
        mounts = spec.container_spec.mounts if spec and spec.container_spec else ()
        if task_mounts_volume(view, task, name) or any(
            mount.type == "volume" for mount in find_entries(mounts, _mount_source, name)
        ):
            yield task


def _mount_source(mount: Mount) -> str:
    return mount.source


def _tasks_on_cut_off_nodes(view: StoreView, placement: VolumePlacement) -> Iterator[Task]:
    """Yield the tasks that a failover has left on a node that is cut off, including those that were already stopping."""
    former = {*placement.states} - {placement.primary}
    if placement.released:
        former.add(placement.primary)
    cut_off = {id for id in former if (node := view.get(Node, id)) and node.status.is_cut_off}
    if not cut_off:
        return

    name = placement.spec.name
    for service, _ in services_pinned_to_volume(view, name):
        for task in view.find(Task, "service", service.id):
            if (
                task.node_id in cut_off
                and not is_task_stopped(view, task)
                and task_follows_volume(view, service, task, name)
            ):
                yield task


def _abandon_task(task: Task) -> Change:
    """Stop the task, and replace any earlier reason with one for which its successor does not wait (see `is_task_stopped`)."""
    if should_task_run(task):
        return shut_down_task(task, StopReason.VOLUME_FAILOVER)
    return PutObject(replace(task, stop_reason=StopReason.VOLUME_FAILOVER.value))


def _stop_reason(placement: VolumePlacement, task: Task) -> StopReason:
    """Return the reason for one of `_tasks_to_stop`."""
    if placement.closed:
        return StopReason.VOLUME_MOVE
    return StopReason.NODE_DRAINED if task.node_id == placement.primary else StopReason.VOLUME_FAILOVER


def _tasks_to_stop(view: StoreView, placement: VolumePlacement) -> Iterator[Task]:
    """Yield the tasks that must stop using the volume.

    Tasks must stop on the primary during a cutover, on any former primary, and on a drained primary if no move is in progress.
    """
    node, name = view.get(Node, placement.primary), placement.spec.name
    if placement.closed:
        yield from _tasks_holding_volume(view, placement.primary, name)
        return
    is_stuck = node is not None and node.spec.availability == "drain" and not placement.move_target
    if placement.epoch == 1 and not is_stuck:
        return
    for service, _ in services_pinned_to_volume(view, name):
        for task in view.find(Task, "service", service.id):
            is_former = task.node_id != placement.primary and task.node_id in placement.states
            must_stop = (
                is_stuck
                and task.node_id == placement.primary
                and find_unhealthy_sibling_task(view, service, task.slot) is None
            )
            if should_task_run(task) and (is_former or must_stop) and task_follows_volume(view, service, task, name):
                yield task
