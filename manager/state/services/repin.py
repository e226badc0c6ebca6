"""Pins a service to another node at a user's request. No data is copied.

The user has made sure that a silent node is off, so this also ends the wait for an exclusive task (manager/state/services/exclusive.py).
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from common.errors import Conflict, InvalidArgument, NotFound
from common.ids import random_object_id
from common.model import Node, Service, SlotPin, Task
from common.model.stop_reason import StopReason
from manager.state.lookup import find_object, node_name
from manager.state.services.exclusive import find_unreachable_awaited_tasks, record_certain_stop
from manager.state.tasks.sidecars import is_in_sidecar_group, list_live_tasks, list_other_members
from manager.state.tasks.slots import choose_task_version, has_job_mode, new_task, should_task_run, shut_down_task
from manager.state.volumes.colocation import SERVICE_LINKS, find_group
from manager.state.volumes.slot_pins import (
    current_slot_pins,
    describe_pin_reasons,
    find_imported_path_pins,
    find_path_pins,
    is_pinnable,
    mounted_local_paths,
    new_path_record,
    pin_id,
    without_shared_paths,
)
from manager.state.volumes.slot_volumes import find_slot_placements, retire_placement
from manager.state.volumes.volumes import placed_volume_names
from manager.store.base import Change, DeleteObject, PutObject, StoreView


class Repin(NamedTuple):
    """Holds the changes, the names of the services that they move, and the data that stays behind."""

    changes: list[Change]
    services: list[str]
    abandoned: list[str]
    is_pinned: bool = True  # false if the changes only end a wait


def plan_repin(view: StoreView, name: str, target: Node, source: str = "") -> Repin:
    """Move the service's pins from one node to `target`, along with those of the services that share its host paths.

    The service may have been removed. `source` is the name or ID of the node to leave. Raises NotFound, Conflict, InvalidArgument.
    """
    service = find_object(view, Service, name)
    own = _service_pins(view, service) if service else [*view.find(SlotPin, "service", name)]
    if service is None and not own:
        raise NotFound(f"service {name} not found", ("service", name))
    if service and not own and (awaited := find_unreachable_awaited_tasks(view, service)):
        return Repin([*_restart_unpinned(view, service, awaited, target)], [service.spec.name], [], is_pinned=False)
    source_id = _select_source(name, own, source)
    if source_id == target.id:
        return Repin([], [], [])

    own = [pin for pin in own if pin.node_id == source_id]
    if service is not None:
        _check_port_can_move(view, service, own)
    members = _linked_services(view, service, own)
    pins = _linked_pins(view, own, members, source_id)

    changes = [change for pin in pins for change in move_pin(view, pin, target)]
    changes += _stop_tasks(view, members, source_id)
    names = {pin.service_name for pin in pins} | {member.spec.name for member in members}
    stays = _describe_abandoned_data(view, pins, own)
    return Repin(changes, sorted(names - {""}), stays)


def list_local_data(view: StoreView, service: Service) -> list[str]:
    """Return the host paths and anonymous volumes that repinning the service would leave behind."""
    pins = _service_pins(view, service)
    return [data for pin in pins for data in describe_pin_reasons(view, replace(pin, has_ports=False))]


def _stop_tasks(view: StoreView, members: Sequence[Service], node_id: str) -> list[Change]:
    tasks = (task for member in members for task in _tasks_on_node(view, member, node_id))
    stops = {task.id: shut_down_task(task, StopReason.REPINNED) for task in tasks}
    for member in members:
        awaited = (task for task in find_unreachable_awaited_tasks(view, member) if task.node_id == node_id)
        stops |= {task.id: record_certain_stop(view, task, StopReason.REPINNED) for task in awaited}
    return [*stops.values()]


def _restart_unpinned(view: StoreView, service: Service, awaited: Sequence[Task], target: Node) -> Iterator[Change]:
    """Give up on the awaited tasks, and start the next one on `target`, unless other rules decide its node."""
    yield from (record_certain_stop(view, task, StopReason.REPINNED) for task in awaited)

    placement = service.spec.task_template.placement
    if (placement and placement.constraints) or is_in_sidecar_group(view, service) or placed_volume_names(service):
        return
    for task in list_live_tasks(view, service):
        if not task.node_id:
            yield PutObject(replace(task, node_id=target.id))
        elif task in awaited and not has_job_mode(service):
            version = choose_task_version(service, (task,), task)
            yield PutObject(new_task(service, random_object_id(), slot=task.slot, node_id=target.id, version=version))


def _linked_pins(view: StoreView, own: Sequence[SlotPin], members: Sequence[Service], source_id: str) -> list[SlotPin]:
    """Return the pins on the source node that move together: the service's, the members', and those of their host paths."""
    paths = [path for pin in own for path in pin.host_paths]
    paths += [path for member in members for path in mounted_local_paths(view, member.spec.task_template)]
    current = [pin for member in members for pin in current_slot_pins(view, member)]
    by_name = {pin.spec.name: pin for pin in (*find_path_pins(view, paths), *own, *current)}
    return [pin for pin in by_name.values() if pin.node_id == source_id]


def _describe_abandoned_data(view: StoreView, pins: Sequence[SlotPin], own: Sequence[SlotPin]) -> list[str]:
    abandoned = [reason for pin in pins for reason in describe_pin_reasons(view, replace(pin, has_ports=False))]
    return [f"{data} stays on node {own[0].node_name}: nothing is copied" for data in dict.fromkeys(abandoned)]


def _service_pins(view: StoreView, service: Service) -> list[SlotPin]:
    """Return the service's pins or, if it has none, those of the data that it shares with its group."""
    if not is_pinnable(service.spec):
        return []
    if own := [pin for pin in current_slot_pins(view, service) if describe_pin_reasons(view, pin)]:
        return own
    group = find_group(view, service, SERVICE_LINKS)
    shared = find_path_pins(view, (*mounted_local_paths(view, service.spec.task_template), *group.written_paths))
    shared += find_imported_path_pins(view, service, service.spec.task_template)
    if group.written_paths:
        shared += [pin for member in group.services for pin in current_slot_pins(view, member) if pin.volume_paths]
    return shared or [*view.find(SlotPin, "service", service.spec.name)]


def _select_source(name: str, pins: Sequence[SlotPin], source: str) -> str:
    nodes = {pin.node_id: pin.node_name for pin in pins}
    if not nodes:
        raise Conflict(
            f"service {name} is not pinned to a node by a host path, an anonymous volume or a port. To move a named volume, "
            "use `shoal volume move`",
            ("service", name),
        )
    matches = [id for id, hostname in nodes.items() if source in ("", id, hostname)]
    if len(matches) == 1:
        return matches[0]
    choices = ", ".join(f"{hostname} ({id})" for id, hostname in sorted(nodes.items()))
    raise InvalidArgument(f"service {name} is pinned to {choices}: pass one of these nodes to --from")


def _check_port_can_move(view: StoreView, service: Service, pins: Sequence[SlotPin]) -> None:
    """Raise Conflict if only a port pins the service, because its tasks would stay with their named volume anyway."""
    source = view.get(Node, pins[0].node_id)
    is_source_usable = source is not None and source.status.is_in_service and source.spec.availability == "active"
    is_source_cut_off = source is not None and source.status.is_cut_off
    if (is_source_cut_off or not is_source_usable) and any(pin.has_read_only_data for pin in pins):
        return  # releasing the read-only paths lets the volume move or fail over
    volumes = placed_volume_names(service)
    if volumes and not any(without_shared_paths(view, pin.local_paths) or pin.volume_paths for pin in pins):
        raise Conflict(
            f"service {service.spec.name} runs on the node of volume {volumes[0]}: use `shoal volume move {volumes[0]} NODE`",
            ("service", service.spec.name),
        )


def _linked_services(view: StoreView, service: Service | None, pins: Sequence[SlotPin]) -> list[Service]:
    """Return the existing services that must move together."""
    seeds = [service] if service else []
    for other in find_path_pins(view, without_shared_paths(view, (path for pin in pins for path in pin.host_paths))):
        seeds += view.find(Service, "name", other.service_name) if other.service_name else ()

    members: dict[str, Service] = {}
    for seed in seeds:
        if seed.id not in members:
            group = find_group(view, seed, SERVICE_LINKS)
            sidecars = (seed, *list_other_members(view, seed))
            members |= {member.id: member for member in (group.services if group.written_paths else sidecars)}
    return [*members.values()]


def move_pin(view: StoreView, pin: SlotPin, target: Node) -> Iterator[Change]:
    moved = replace(pin, node_id=target.id, node_name=node_name(target), volume_paths=[], repinned_at=view.now)
    moved = replace(moved, volume_locations={}, read_only_paths=dict.fromkeys(pin.read_only_paths, ""))
    moved = replace(moved, possible_holders={})
    if pin.service_name:
        yield PutObject(replace(moved, id=pin.id or pin_id(pin.spec.name)))
        for placement in find_slot_placements(view, pin.service_id, pin.slot):
            yield PutObject(retire_placement(placement))
        return
    yield DeleteObject(pin)
    record = new_path_record(moved, pin.host_paths[0])
    if view.get(SlotPin, record.id) is None:
        yield PutObject(record)


def _tasks_on_node(view: StoreView, service: Service, node_id: str) -> Iterator[Task]:
    """Yield the tasks to replace. A job's tasks finish where they are."""
    for task in () if has_job_mode(service) else view.find(Task, "service", service.id):
        if task.node_id == node_id and should_task_run(task) and not task.status.state.terminal:
            yield task
