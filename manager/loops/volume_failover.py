"""Reconciles volume placements: their specs, their replica nodes and failover.

When a primary has sent no heartbeat for the volume's failover timeout, the node with the newest replica is promoted. Planned
moves are in manager/loops/volume_moves.py, and the scheduler chooses a volume's first primary.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Container, Iterable, Iterator, Sequence
from datetime import timedelta

from msgspec.structs import replace

from common.model import EPOCH, Node, Service, Task, Version, Volume, VolumeHome, VolumeState
from common.model.feature_gates import VOLUME_PLACEMENTS
from manager.loops import volume_moves
from manager.loops.base import Requeue
from manager.loops.reprovision import release_if_lost
from manager.scheduling.scheduler.replicas import (
    can_host_volumes,
    failover_candidates,
    next_replica_check,
    select_replica_nodes,
)
from manager.state.disruption import find_unhealthy_peer
from manager.state.slots import should_run, shut_down_task
from manager.state.specs import task_spec
from manager.state.volumes import (
    assign_primary,
    colocated_volumes,
    desired_placement_spec,
    find_placement,
    has_replica,
    is_node_ready,
    mounted_volume_names,
    nodes_with_volume,
    pinned_volume_names,
    pinned_volume_users,
    task_mounts_volume,
)
from manager.store.base import Change, Delete, ObjectChange, Put, View
from manager.validation.version_skew import find_outdated_manager

UPGRADE_POLL_INTERVAL = timedelta(minutes=1)  # while some manager is too old to support placements
_STATE_WITH_DATA = VolumeState(number=1)
REQUEUE_MARGIN = 0.05  # seconds added to a timeout, so that it has expired on requeue


class VolumePlacementLoop:
    """Keys are "home:<placement id>", "service:<id>", "node:<id>", and "volume:<name>" for a volume removal request.

    `silence` returns the seconds for which the leader is certain to have received no heartbeat from a node. Wall clocks can be
    changed, so they cannot be used for this.
    """

    name = "homes"
    serial = True
    kinds = (Service, Node, VolumeHome, Volume)

    def __init__(self, silence: Callable[[str], float] = lambda node_id: 0.0) -> None:
        self._heartbeat_age = silence
        # Every key reconciles a whole group of colocated volumes. These remember the volumes that need no change in the
        # current view, so that the group's other keys do not repeat the work.
        self._view_key = (0, EPOCH)
        self._converged: set[str] = set()

    def keys(self, change: ObjectChange) -> Iterable[str]:
        before, after = change.before, change.after
        match change.object:
            case Service(id=id):
                same = isinstance(before, Service) and isinstance(after, Service) and before.spec == after.spec
                return () if same or after is None else (f"service:{id}",)
            case Node(id=id):
                return () if _relevant_node_fields(before) == _relevant_node_fields(after) else (f"node:{id}",)
            case VolumeHome(id=id):
                return (
                    ()
                    if after is None or _relevant_placement_fields(before) == _relevant_placement_fields(after)
                    else (f"home:{id}",)
                )
            case Volume() as wish:
                return (f"volume:{wish.spec.name}",)
        return ()

    def start(self, view: View) -> Iterable[str]:
        services = (f"service:{service.id}" for service in view.all(Service))
        return (*services, *(f"home:{home.id}" for home in view.all(VolumeHome)))

    def reconcile(self, view: View, key: str) -> list[Change | Requeue]:
        kind, _, id = key.partition(":")
        found: dict[tuple[type, str], Change | Requeue] = {}
        if self._view_key != (view.revision, view.now):
            self._view_key, self._converged = (view.revision, view.now), set()
        done: set[str] = set()
        for change in self._reconcile_key(view, kind, id, done):  # a task may use several volumes
            found.setdefault(
                (Requeue, change.key) if isinstance(change, Requeue) else (type(change.object), change.object.id),
                change,
            )
        if all(isinstance(change, Requeue) for change in found.values()):
            self._converged |= done
        return [*found.values()]

    def _reconcile_key(self, view: View, kind: str, id: str, done: set[str]) -> Iterator[Change | Requeue]:
        """Yield the changes for a key, and add the IDs of the reconciled volumes to `done`."""
        if kind == "service":
            yield from _backfill_placements(view, id)
        for home in _placements_for_key(view, kind, id):
            if home.id not in done and home.id not in self._converged:
                homes = colocated_volumes(view, home)
                done |= {one.id for one in homes}
                to = volume_moves.choose_move_target(view, homes)
                targets = {one.moving for one in homes if one.moving}
                blockers = {target: volume_moves.find_blockers(view, homes, target) for target in targets}
                replicas = Counter(node_id for one in homes for node_id in one.copies)
                for one in homes:
                    preferred = replicas - Counter(one.copies)
                    yield from self._reconcile_volume(view, one, blockers.get(one.moving, ()), to, preferred)

    def _reconcile_volume(
        self, view: View, home: VolumeHome, blockers: Sequence[VolumeHome], to: str, preferred: Container[str]
    ) -> Iterator[Change | Requeue]:
        """Reconcile one volume. `blockers` and `to` are passed to `advance_move`, and `preferred` to `select_replica_nodes`."""
        if leaving := _removal_step(view, home):
            yield leaving
            return
        if home.leaving:
            return
        states = {id: state for id, state in home.states.items() if view.get(Node, id)}
        after = replace(home, spec=desired_placement_spec(view, home.spec.name) or home.spec, states=states)
        next_id, silence = self._failover_target(view, after)
        after = _fail_over(after, next_id) if next_id else volume_moves.advance_move(view, after, blockers, to)
        after, left = release_if_lost(
            view, replace(after, copies=select_replica_nodes(view, after, preferred)), self._heartbeat_age
        )
        silence = silence or (left + REQUEUE_MARGIN if left else 0)
        if after != home:
            yield Put(after)
        if next_id and (node := view.get(Node, home.node_id)):
            yield Put(node)  # version check: the commit fails if the node has come back
        yield from map(shut_down_task, _tasks_to_stop(view, after))
        moments = (
            volume_moves.next_move_check(view, after),
            next_replica_check(view, after),
            view.now + timedelta(seconds=silence) if silence else None,
        )
        if later := [moment for moment in moments if moment and moment > view.now]:
            yield Requeue(f"home:{home.id}", min(later))

    def _failover_target(self, view: View, home: VolumeHome) -> tuple[str, float]:
        """Return (ID of the node to promote now, 0), or ("", seconds until a failover may be due), or ("", 0) if none is pending."""
        if is_node_ready(view, home.node_id):
            # the node reports no data: its disk was replaced or wiped
            lost = home.states.get(home.node_id, _STATE_WITH_DATA).number == 0
            return next(
                (node.id for node in failover_candidates(view, home) if lost and is_node_ready(view, node.id)), ""
            ), 0
        after = home.spec.after / 10**9
        for node in failover_candidates(view, home):
            waits_for = (home.node_id,) if is_node_ready(view, node.id) else (home.node_id, node.id)
            if (left := max(after - self._heartbeat_age(id) for id in waits_for)) > 0:
                return "", left + REQUEUE_MARGIN
            if is_node_ready(view, node.id):
                return node.id, 0  # even if unschedulable: the volume then moves without data loss
        return "", 0


def _relevant_node_fields(node: object) -> object:
    """Return the node fields that affect volume placement."""
    if not isinstance(node, Node):
        return None
    description = node.description
    return node.status.state, node.spec, description.task_fields, description.engine.labels, description.room


def _relevant_placement_fields(home: object) -> object:
    """Return a value for change detection. Replica freshness changes constantly, so it is included only during a move."""
    if not isinstance(home, VolumeHome):
        return None
    if home.moving:
        return home
    states = {id: (state.number, state.taken == EPOCH, state.trouble) for id, state in home.states.items()}
    return replace(home, states={}, version=Version(), updated_at=EPOCH), states


def _placements_for_key(view: View, kind: str, id: str) -> Iterable[VolumeHome]:
    match kind:
        case "home":
            found = view.get(VolumeHome, id)
            return (found,) if found else ()
        case "volume":
            return view.find(VolumeHome, "name", id)
        case "service":
            service = view.get(Service, id)
            names = sorted(mounted_volume_names(view, service) if service else ())
            return [home for name in names if (home := find_placement(view, name))]
    homes = {home.id: home for home in view.find(VolumeHome, "node", id)}
    if can_host_volumes(view.get(Node, id)):
        homes |= {home.id: home for home in view.find(VolumeHome, "short", "true")}
    return [*homes.values()]


def _backfill_placements(view: View, service_id: str) -> Iterator[Change | Requeue]:
    """Create placements for volumes whose tasks predate placement records."""
    service = view.get(Service, service_id)
    if service is None or all(find_placement(view, name) for name in mounted_volume_names(view, service)):
        return
    tasks = [task for task in view.find(Task, "service", service_id) if task.node_id and should_run(task)]
    found: dict[str, VolumeHome] = {}
    for task in tasks:
        spec = task_spec(view, task)
        for name in pinned_volume_names(view, service, task, spec) if spec else ():
            if name not in found and find_placement(view, name) is None:
                there = nodes_with_volume(view, name, service_id)
                node_id = task.node_id if task.node_id in there else next(iter(there), task.node_id)
                if home := assign_primary(view, name, node_id):
                    found[name] = home
    if found and find_outdated_manager(view, VOLUME_PLACEMENTS):
        yield Requeue(f"service:{service_id}", view.now + UPGRADE_POLL_INTERVAL)
    elif found:
        yield from map(Put, found.values())


def _fail_over(home: VolumeHome, node_id: str) -> VolumeHome:
    """Promote a node. The old primary gets an entry in `states` even if it never reported one, so that it is notified."""
    states = {home.node_id: VolumeState(number=home.number), **home.states}
    return volume_moves.promote_replica(replace(home, states=states), node_id)


def _removal_step(view: View, home: VolumeHome) -> Change | None:
    """Return the next step in removing a volume from all nodes, if any.

    Replicas are dropped, and the placement is deleted once no node has data. The removal is canceled if a service uses the volume
    again.
    """
    if next(pinned_volume_users(view, home.spec.name), None):
        return Put(replace(home, leaving=False, number=home.number + 1)) if home.leaving else None
    if any(wish.spec.name == home.spec.name for wish in view.find(Volume, "name", home.spec.name.lower())):
        gone = replace(home, leaving=True, copies=[], moving="", closed=False)
        return Put(gone) if gone != home else None
    return Delete(home) if home.leaving and not has_replica(view, home) else None


def _tasks_to_stop(view: View, home: VolumeHome) -> Iterator[Task]:
    """Yield the tasks that must stop using the volume.

    These run on the primary during a cutover, on a former primary, or on a drained primary that the volume is not moving away
    from.
    """
    node, name = view.get(Node, home.node_id), home.spec.name
    if home.closed:
        yield from (
            task
            for task in view.find(Task, "node", home.node_id)
            if should_run(task) and task_mounts_volume(view, task, name)
        )
        return
    is_stuck = node is not None and node.spec.availability == "drain" and not home.moving
    if home.number == 1 and not is_stuck:
        return
    for service, _ in pinned_volume_users(view, name):
        for task in view.find(Task, "service", service.id):
            is_former = task.node_id != home.node_id and task.node_id in home.states
            must_end = (
                is_stuck and task.node_id == home.node_id and find_unhealthy_peer(view, service, task.slot) is None
            )
            if should_run(task) and (is_former or must_end) and task_mounts_volume(view, task, name):
                yield task
