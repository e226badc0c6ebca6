"""Stores the pins of `shoal up` services (manager/state/volumes/slot_pins.py), so that they outlive their tasks."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from common.model import Cluster, Node, Service, SlotPin, Stack, StackVariables, Task
from common.one_off import ONE_OFF_LABEL
from manager.loops.base import Requeue, TaskEvent
from manager.state.volumes.removed_services import find_removed_services
from manager.state.volumes.slot_pins import (
    current_slot_pin,
    find_path_pins,
    has_task_started,
    is_pinnable,
    known_slots,
    new_path_record,
    pin_id,
    without_shared_paths,
)
from manager.state.volumes.slot_volumes import find_volume_heir
from manager.store.base import Change, DeleteObject, ObjectChange, PutObject, StoreView
from manager.validation.admission import restore_data_retention


class SlotPinLoop:
    """Keys are "slot:<service id>.<slot>", "service:<id>", "node:<id>", "unlabeled:<service name>" and "removed:<service name>"."""

    name = "pins"
    serial = False
    kinds = (Service, Stack, StackVariables, Node, Cluster, TaskEvent.LIFECYCLE, TaskEvent.PROGRESS)

    def __init__(self) -> None:
        self._service_ids: set[str] = set()  # of the pinnable services, so that other tasks cost no key

    def keys(self, change: ObjectChange) -> Iterable[str]:
        match change.object:
            case Task() as task if task.service_id in self._service_ids and _has_progressed(*change.as_tasks()):
                return (f"slot:{task.service_id}.{task.slot}",)
            case Service() as service:
                return self._track_service(service, change)
            case Stack() | StackVariables():
                forgotten = _removed_service_names(change.before) - _removed_service_names(change.after)
                return [f"removed:{name}" for name in sorted(forgotten)]
            case Node(id=id):
                changed = _reported_volume_slots(change.before) ^ _reported_volume_slots(change.after)
                keys = sorted({f"slot:{service_id}.{slot}" for service_id, slot, _ in changed})
                if _reported_paths(change.before) != _reported_paths(change.after):
                    keys.append(f"node:{id}")
                return keys
            case Cluster() as cluster if isinstance(change.before, Cluster):
                if change.before.shared_paths != cluster.shared_paths:
                    return [f"service:{id}" for id in sorted(self._service_ids)]
        return ()

    def _track_service(self, service: Service, change: ObjectChange) -> Iterable[str]:
        self._service_ids.discard(service.id)
        if not is_pinnable(service.spec):
            was_pinnable = isinstance(change.before, Service) and is_pinnable(change.before.spec)
            return (f"unlabeled:{service.spec.name}",) if was_pinnable else ()
        if change.after is None:
            return (f"removed:{service.spec.name}",)
        self._service_ids.add(service.id)
        is_unchanged = isinstance(change.before, Service) and change.before.spec == service.spec
        return () if is_unchanged else (f"service:{service.id}",)

    def start(self, view: StoreView) -> Iterable[str]:
        self._service_ids = {service.id for service in view.all(Service) if is_pinnable(service.spec)}
        keys = [f"service:{id}" for id in sorted(self._service_ids)]
        for name in view.sizes(SlotPin, "service"):
            services = view.find(Service, "name", name)
            if not services:
                keys.append(f"removed:{name}")
            elif services[0].id not in self._service_ids:
                keys.append(f"unlabeled:{name}")
        return keys

    def reconcile(self, view: StoreView, key: str) -> list[Change | Requeue]:
        kind, _, subject = key.partition(":")
        if kind == "removed":
            return [*_delete_obsolete_pins(view, subject)]
        if kind == "unlabeled":
            return [*_restore_label(view, subject)]
        if kind == "node":
            pins = [pin for pin in view.find(SlotPin, "node", subject) if pin.read_only_paths or pin.possible_holders]
            return [Requeue(f"slot:{pin.service_id}.{pin.slot}", view.now) for pin in pins]

        service_id, _, slot = subject.partition(".")
        service = find_volume_heir(view, service_id)
        if service is not None and service.id != service_id:
            return [Requeue(f"service:{service.id}", view.now)]
        if service is None or service.pending_delete or not is_pinnable(service.spec):
            return []
        slots = [int(slot)] if slot else known_slots(view, service)
        # Several slots may record the same path.
        changes = {change.object.id: change for each in slots for change in _store_pin(view, service, each)}
        return [*changes.values()]


def _restore_label(view: StoreView, service_name: str) -> Iterator[Change]:
    for service in view.find(Service, "name", service_name):
        restored = restore_data_retention(view, service)
        if restored is not service:
            yield PutObject(restored)


def _store_pin(view: StoreView, service: Service, slot: int) -> Iterator[Change]:
    pin = current_slot_pin(view, service, slot)
    if pin is None:
        return
    if ONE_OFF_LABEL in service.spec.labels:
        yield from _record_paths(view, pin, pin.host_paths, excluded="")
        return

    stored = view.get(SlotPin, pin.id)
    if stored is None:
        if pin.local_paths or pin.read_only_paths or pin.volume_paths or pin.has_ports:
            yield PutObject(replace(pin, id=pin_id(pin.spec.name)))
    elif pin != stored:
        yield PutObject(pin)
        kept = pin.host_paths if pin.node_id == stored.node_id else ()
        dropped = [path for path in stored.host_paths if path not in kept]
        yield from _record_paths(view, stored, dropped, excluded=stored.id)  # a rollback may mount them again


def _record_paths(view: StoreView, pin: SlotPin, paths: Iterable[str], excluded: str) -> Iterator[Change]:
    """Record that the paths are on the pin's node, unless a record other than `excluded` already does."""
    for path in without_shared_paths(view, paths):
        others = (other for other in find_path_pins(view, (path,)) if other.id != excluded)
        if "{{" in path or any(other.node_id == pin.node_id and path in other.host_paths for other in others):
            continue
        yield PutObject(new_path_record(pin, path))


def _delete_obsolete_pins(view: StoreView, service_name: str) -> Iterator[Change]:
    """Delete the pins of a removed service that only stood for its anonymous volumes, unless it can still return to them."""
    if view.size(Service, "name", service_name):
        return
    for pin in view.find(SlotPin, "service", service_name):
        if pin.local_paths or pin.has_ports:
            continue
        can_return = service_name in find_removed_services(view, pin.stack)
        if not pin.has_read_only_data and not can_return:
            yield DeleteObject(pin)
        elif pin.volume_paths:
            yield PutObject(replace(pin, volume_paths=[]))


def _removed_service_names(stack: object) -> set[str]:
    return {record.name for record in stack.removed_services} if isinstance(stack, Stack | StackVariables) else set()


def _has_progressed(before: Task | None, after: Task | None) -> bool:
    """Return whether the task has just started, or has just come up."""
    if after is None or not has_task_started(after):
        return False
    return before is None or not has_task_started(before) or before.status.up_since != after.status.up_since


def _reported_volume_slots(node: object) -> set[tuple[str, int, str]]:
    """Return (service ID, slot, path) for each anonymous volume with data on the node."""
    volumes = node.description.anonymous_volumes if isinstance(node, Node) else None
    return {(volume.service_id, volume.slot, volume.path) for volume in volumes or () if volume.has_data}


def _reported_paths(node: object) -> dict[str, str]:
    return node.description.host_paths if isinstance(node, Node) else {}
