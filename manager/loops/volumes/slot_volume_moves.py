"""Moves the anonymous volumes of `shoal up` tasks off drained nodes, by giving them a placement for the duration of the move.

1. A drain creates a placement whose `owner` is the slot. The volume then moves like a named one (manager/loops/volumes/volume_moves.py),
   together with the slot's other volumes, and the slot's pin follows it.
2. The placement is retired once a task has started on the new node, or the move is no longer needed.
3. It is deleted once the other nodes have dropped their copies.

The empty volume of a running task moves too, because programs such as Redis write their data when they stop.
This loop precedes the placement and restart loops, which would otherwise stop the task.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from msgspec.structs import replace

from common.ids import random_object_id
from common.model import EPOCH, Node, Service, Task, VolumePlacement, VolumePlacementSpec
from common.model.slot_pin import AnonymousVolume
from common.model.volume_placement import FAILOVER_NEVER
from common.one_off import ONE_OFF_LABEL
from manager.loops.base import Requeue, TaskEvent
from manager.state.services.update_order import starts_replacement_first
from manager.state.tasks.slots import should_task_run
from manager.state.volumes.colocation import SERVICE_LINKS, find_group
from manager.state.volumes.slot_pins import (
    current_slot_pin,
    current_volumes,
    find_imported_path_pins,
    find_path_pins,
    has_task_started,
    inherited_volumes,
    is_pinnable,
    mounted_local_paths,
    select_inheritable,
)
from manager.state.volumes.slot_volumes import find_slot_placements, find_volume_heir, retire_placement
from manager.state.volumes.volume_lineage import next_primary_epoch
from manager.state.volumes.volumes import find_volume_placement
from manager.store.base import Change, DeleteObject, ObjectChange, PutObject, StoreView


class SlotVolumeMoveLoop:
    """Keys are service IDs."""

    name = "slot volumes"
    serial = False
    kinds = (Node, Service, VolumePlacement, TaskEvent.LIFECYCLE, TaskEvent.PROGRESS)

    def __init__(self) -> None:
        self._owner_ids: set[str] = set()  # of the services with such placements, so that other tasks cost no key

    def keys(self, change: ObjectChange) -> Iterable[str]:
        match change.object:
            case Task(service_id=id) | Service(id=id) if id in self._owner_ids:
                return (id,)
            case Service() as service if is_pinnable(service.spec) and _may_reattach_volumes(change.before, service):
                return (service.id,)
            case VolumePlacement(owner=AnonymousVolume(service_id=id)):
                self._owner_ids.add(id)
                return (id,)
            case Node() as node if _relevant_node_fields(change.before) != _relevant_node_fields(change.after):
                return sorted(self._owner_ids | _services_to_evacuate(node))
        return ()

    def start(self, view: StoreView) -> Iterable[str]:
        self._owner_ids = {*view.sizes(VolumePlacement, "owner")}
        return sorted(self._owner_ids.union(*map(_services_to_evacuate, view.all(Node))))

    def reconcile(self, view: StoreView, key: str) -> list[Change | Requeue]:
        service = view.get(Service, key)
        placements = view.find(VolumePlacement, "owner", key)
        if not placements:
            self._owner_ids.discard(key)

        if service is not None and (started := [*_start_moves(view, service)]):
            return [*map(PutObject, started)]
        changes = [change for placement in placements if (change := _finish_move(view, service, placement))]
        heirs = view.find(Service, "former", key)
        return [*changes, *(Requeue(heir.id, view.now) for heir in heirs)]


def _may_reattach_volumes(before: object, service: Service) -> bool:
    """Return whether the service may now need a volume that stayed on a drained node."""
    if isinstance(before, Service):
        return before.spec_version != service.spec_version
    return bool(service.former_services)


def _relevant_node_fields(node: object) -> object:
    if not isinstance(node, Node):
        return None
    volumes = (node.description.anonymous_volumes, node.description.current_anonymous_volumes)
    return node.status.state, node.spec.availability, volumes


def _is_draining(node: Node) -> bool:
    return node.spec.availability == "drain" and node.status.state == "ready"


def _services_to_evacuate(node: Node) -> set[str]:
    if not _is_draining(node):
        return set()
    return {volume.service_id for volume in node.description.anonymous_volumes or ()}


def plan_anonymous_volume_moves(view: StoreView, node: Node) -> list[VolumePlacement]:
    """Return the placements that the loop has yet to create for the services of a drained node."""
    heirs = (find_volume_heir(view, id) for id in sorted(_services_to_evacuate(node)))
    services = {service.id: service for service in heirs if service}
    return [placement for service in services.values() for placement in _start_moves(view, service)]


def _start_moves(view: StoreView, service: Service) -> Iterator[VolumePlacement]:
    """Yield a placement for each volume of the service that must leave its node and has none."""
    for node in filter(_is_draining, view.find(Node, "anonymous_volume", service.spec.name)):
        for name, volume in current_volumes(service, node).items():
            existing = find_volume_placement(view, name)
            if existing and not (existing.retired and existing.primary == node.id):
                continue
            if not _must_move(view, service, volume.slot, node):
                continue
            placement = existing or _new_placement(view, name, node)
            yield replace(placement, owner=_as_owned_by(service, volume), retired=False)


def _as_owned_by(service: Service, volume: AnonymousVolume) -> AnonymousVolume:
    """Attribute a former service's volume to its heir, as older than any of the heir's versions."""
    if volume.service_id == service.id:
        return volume
    return replace(volume, service_id=service.id, spec_version=0)


def _new_placement(view: StoreView, name: str, node: Node) -> VolumePlacement:
    return VolumePlacement(
        id=random_object_id(),
        spec=VolumePlacementSpec(name=name, failover_after=FAILOVER_NEVER),
        primary=node.id,
        epoch=next_primary_epoch(view, name, node.id, 1),
    )


def _must_move(view: StoreView, service: Service, slot: int, node: Node) -> bool:
    """Return whether the slot has or may write anonymous data on a drained node, and nothing else keeps it there."""
    if not _is_draining(node) or not _passes_volumes_on(service) or _uses_host_paths(view, service):
        return False
    pin = current_slot_pin(view, service, slot)
    if pin is None or pin.node_id != node.id:
        return False
    if pin.volume_paths:
        return True

    tasks = view.find(Task, "slot", f"{service.id}.{slot}")
    running = (task for task in tasks if task.node_id == node.id and should_task_run(task))
    return any(not starts_replacement_first(view, service, task) for task in running)


def _passes_volumes_on(service: Service) -> bool:
    if service.pending_delete or service.spec.schedule or ONE_OFF_LABEL in service.spec.labels:
        return False
    return is_pinnable(service.spec)


def _uses_host_paths(view: StoreView, service: Service) -> bool:
    if find_imported_path_pins(view, service, service.spec.task_template):
        return True
    if find_path_pins(view, mounted_local_paths(view, service.spec.task_template)):
        return True
    return bool(find_group(view, service, SERVICE_LINKS).written_paths)


def _finish_move(view: StoreView, service: Service | None, placement: VolumePlacement) -> Change | None:
    if placement.retired:
        return None if _has_copies_to_settle(view, placement) else DeleteObject(placement)
    if service is not None and _is_placement_needed(view, service, placement):
        return None
    return PutObject(retire_placement(placement))


def _has_copies_to_settle(view: StoreView, placement: VolumePlacement) -> bool:
    """Return whether the primary has yet to promote its copy, or another node has yet to drop one."""
    return any(
        state.epoch and (node_id != placement.primary or state.taken_at != EPOCH)
        for node_id, state in placement.states.items()
        if view.get(Node, node_id)
    )


def _is_placement_needed(view: StoreView, service: Service, placement: VolumePlacement) -> bool:
    """Return whether the slot's move is unfinished. The result is the same for all volumes that the slot still uses."""
    owner = placement.owner
    if owner is None or not _passes_volumes_on(service) or not select_inheritable(service, [owner]):
        return False
    node = view.get(Node, placement.primary)
    if node is None:
        return True  # the slot waits until it is repinned

    siblings = find_slot_placements(view, service.id, owner.slot)
    volumes = inherited_volumes(service, owner.slot, node)
    if _awaits_report(service, siblings, node) or _must_move(view, service, owner.slot, node):
        return True

    is_moving = any(sibling.move_target for sibling in siblings)
    if not any(volume.has_data for volume in volumes):
        return is_moving and node.status.state == "ready"
    return is_moving or not _last_started_on(view, service, owner.slot, node)


def _awaits_report(service: Service, placements: Sequence[VolumePlacement], node: Node) -> bool:
    reported = current_volumes(service, node)
    return any(placement.spec.name not in reported for placement in placements)


def _last_started_on(view: StoreView, service: Service, slot: int, node: Node) -> bool:
    started = filter(has_task_started, view.find(Task, "slot", f"{service.id}.{slot}"))
    last = max(started, key=lambda task: task.created_at, default=None)
    return last is not None and last.node_id == node.id
