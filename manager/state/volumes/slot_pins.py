"""Determines what ties a slot of a `shoal up` service to its node: host paths, anonymous volumes and node-local ports.

`current_slot_pin` combines the stored record with the slot's tasks and the nodes' reports, so it is correct even before
manager/loops/volumes/slot_pins.py has stored the result. A pin begins when a task starts, because a task that its node rejects has written
nothing. Named volumes have their own record (manager/state/volumes/volumes.py).
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable
from ipaddress import ip_address

from msgspec.structs import replace

from common.compose.names import STACK_LABEL
from common.compose.runtime_policy import runtime_policy
from common.model import (
    Cluster,
    ContainerSpec,
    Node,
    PortConfig,
    Service,
    ServiceSpec,
    SlotPin,
    SlotPinSpec,
    Task,
    TaskSpec,
    TaskState,
)
from common.model.shared import Mount
from common.model.slot_pin import (
    PATH_NON_EMPTY,
    AnonymousVolume,
    VolumeLocation,
    slot_pin_name,
)
from common.model.stack import MAX_REVISIONS
from common.one_off import ONE_OFF_LABEL
from common.specs.bind_mounts import (
    is_within,
    mounted_host_paths,
    paths_overlap,
    reported_host_paths,
    writable_host_paths,
)
from common.volume_inheritance import can_inherit, inheritable_versions
from common.web.service_routes import explicit_web_routes
from manager.state.kept_images import find_image_to_record
from manager.state.lookup import node_name
from manager.state.tasks.specs import host_mode_ports, is_replaced_version, task_spec
from manager.state.volumes.slot_volumes import find_slot_placements, find_volume_heir
from manager.store.base import StoreView
from manager.store.host_path_keys import overlap_keys

_STARTED_STATES = (TaskState.STARTING, TaskState.RUNNING, TaskState.COMPLETE, TaskState.FAILED)
_ID_LENGTH = 25
_MAX_POSSIBLE_HOLDERS = 10


def is_pinnable(spec: ServiceSpec) -> bool:
    """Return whether the service's tasks stay with their data. Global services have separate data on every node."""
    return runtime_policy(spec.labels).retains_data and not (spec.mode.global_ or spec.mode.global_job)


def has_task_started(task: Task) -> bool:
    return bool(task.node_id) and (task.status.state in _STARTED_STATES or task.status.up_since is not None)


def node_local_ports(spec: ServiceSpec) -> list[PortConfig]:
    """Return the ports that clients can only reach at a fixed address of the task's node."""
    return [port for port in host_mode_ports(spec) if port.published_port]


def awaited_local_ports(spec: ServiceSpec) -> list[PortConfig]:
    """Return the node-local ports for which a task waits if its node is down, drained or shutting down.

    A route serves the task from any node, and must not fail for the sake of a loopback port that only that node can reach.
    """
    ports = node_local_ports(spec)
    if ports and explicit_web_routes(spec):
        return [port for port in ports if not (port.host_ip and ip_address(port.host_ip).is_loopback)]
    return ports


def has_pinned_ports(spec: ServiceSpec) -> bool:
    return is_pinnable(spec) and bool(node_local_ports(spec))


def without_shared_paths(view: StoreView, paths: Iterable[str]) -> list[str]:
    shared = [path for cluster in view.all(Cluster) for path in cluster.shared_paths]
    return [path for path in dict.fromkeys(paths) if not is_within(path, shared)]


def written_local_paths(view: StoreView, template: TaskSpec) -> list[str]:
    """Return the host paths in which a task keeps data that only its own node has."""
    return without_shared_paths(view, writable_host_paths(template).values())


def mounted_local_paths(view: StoreView, template: TaskSpec) -> list[str]:
    return without_shared_paths(view, mounted_host_paths(template))


def read_only_local_paths(view: StoreView, template: TaskSpec) -> list[str]:
    return without_shared_paths(view, reported_host_paths(template))


def pin_id(name: str) -> str:
    """Derive a record's ID from its name, so that two writers that create it concurrently conflict."""
    return hashlib.sha256(name.lower().encode()).hexdigest()[:_ID_LENGTH]


def new_path_record(pin: SlotPin, path: str) -> SlotPin:
    """Return a record that locates `path` on the pin's node, and belongs to no slot."""
    id = pin_id(f"{pin.node_id}:{path.encode().hex()}")
    return SlotPin(
        id=id,
        spec=SlotPinSpec(name=id),
        stack=pin.stack,
        node_id=pin.node_id,
        node_name=pin.node_name,
        host_paths=[path],
    )


def find_stored_pin(view: StoreView, service_name: str, slot: int) -> SlotPin | None:
    return next(iter(view.find(SlotPin, "name", slot_pin_name(service_name, slot))), None)


def find_path_pins(view: StoreView, paths: Iterable[str]) -> list[SlotPin]:
    """Return the stored pins with a host path that overlaps one of `paths`, including those of removed services."""
    keys = (key for path in paths for key in overlap_keys(path))
    return [*{pin.id: pin for key in keys for pin in view.find(SlotPin, "host_path", key)}.values()]


def find_imported_path_pins(view: StoreView, service: Service, template: TaskSpec) -> list[SlotPin]:
    """Return the pins in the service's stack that locate an imported path which `template` mounts. Its own come first."""
    paths = set(mounted_local_paths(view, template))
    pins = view.find(SlotPin, "imported", service.spec.labels.get(STACK_LABEL, "")) if paths else ()
    matches = (pin for pin in pins if not paths.isdisjoint(pin.imported_paths))
    return sorted(matches, key=lambda pin: (pin.service_name != service.spec.name, pin.spec.name))


def current_slot_pins(view: StoreView, service: Service) -> list[SlotPin]:
    """Return the pins of all slots that the service has or had, in order."""
    pins = (current_slot_pin(view, service, slot) for slot in known_slots(view, service))
    return [pin for pin in pins if pin is not None]


def all_pins(view: StoreView) -> list[SlotPin]:
    """Return the current pins of all services, and the stored ones of removed services."""
    current = (pin for service in view.all(Service) for pin in current_slot_pins(view, service))
    return [*{pin.spec.name: pin for pin in (*view.all(SlotPin), *current)}.values()]


def known_slots(view: StoreView, service: Service) -> list[int]:
    if not is_pinnable(service.spec):
        return []
    slots = {task.slot for task in view.find(Task, "service", service.id)}
    slots.update(pin.slot for pin in view.find(SlotPin, "service", service.spec.name))
    creators = inheritable_versions(service)
    for node in view.find(Node, "anonymous_volume", service.spec.name):
        slots.update(volume.slot for volume in _reported_volumes(node) if volume.service_id in creators)
    return sorted(slots)


def current_slot_pin(view: StoreView, service: Service, slot: int) -> SlotPin | None:
    """Return the slot's node and what it keeps there, which may be nothing. Return None if the slot has never started.

    The result has no ID unless the slot has a stored record.
    """
    stored = find_stored_pin(view, service.spec.name, slot)
    task = _last_started_task(view, service, slot, stored)
    placements = find_slot_placements(view, service.id, slot)
    if placements:
        node_id = placements[0].primary
    elif task is not None:
        node_id = task.node_id
    elif stored is not None:
        node_id = stored.node_id
    else:
        node_id = find_node_with_anonymous_volumes(view, service.spec.name, slot)
    if not node_id:
        return None

    pin = _pin_on_node(view, service, stored or new_slot_pin(service, slot), task, node_id)
    if moved_paths := {each.owner.path for each in placements if each.owner and each.owner.has_data}:
        pin = replace(pin, volume_paths=sorted({*pin.volume_paths, *moved_paths}))  # the node reports them later
    if not placements and (data_node := _find_node_to_return_to(view, service, pin)):
        pin = _pin_on_node(view, service, pin, task, data_node)
    return _with_volume_locations(view, pin, task)


def _pin_on_node(view: StoreView, service: Service, pin: SlotPin, task: Task | None, node_id: str) -> SlotPin:
    """Return `pin` with what its slot keeps on this node. `task` is the slot's last started task."""
    slot = pin.slot
    if pin.node_id != node_id:
        pin = replace(pin, node_id=node_id, node_name=node_id, has_ports=False, possible_holders={})
        pin = replace(pin, host_paths=[], imported_paths=[], read_only_paths={}, volume_paths=[])
    if pin.service_id != service.id:
        pin = replace(pin, service_id=service.id, volume_paths=[])
    if task is not None and task.node_id == node_id:
        pin = _with_task_usage(view, pin, service, task)
    if node := view.get(Node, node_id):
        paths = [path for path in _volumes_with_data(service, slot, node) if _is_path_in_use(service, pin, task, path)]
        pin = replace(pin, node_name=node_name(node), volume_paths=paths, read_only_paths=_path_states(pin, node))
    return pin


def find_volumes_left_behind(view: StoreView, service: Service, pin: SlotPin) -> dict[str, VolumeLocation]:
    """Return, by path, the inheritable data that stayed on another node because the slot moved while it was detached."""
    left = {}
    for path, location in pin.volume_locations.items():
        node = view.get(Node, location.node_id)
        if node and node.id != pin.node_id and path in _volumes_with_data(service, pin.slot, node):
            left[path] = location
    return left


def _find_node_to_return_to(view: StoreView, service: Service, pin: SlotPin) -> str:
    """Return the other node with a volume that the service mounts again, or "". Data on the slot's own node takes precedence."""
    left = find_volumes_left_behind(view, service, pin)
    if not left or describe_pinned_data(view, pin, service.spec.task_template):
        return ""
    container = service.spec.task_template.container_spec or ContainerSpec()
    for path, location in left.items():
        if find_mount(container, path) or container.image in location.images:
            return location.node_id
    return ""


def _with_volume_locations(view: StoreView, pin: SlotPin, task: Task | None) -> SlotPin:
    locations = dict(pin.volume_locations)
    for path in pin.volume_paths:
        images = locations[path].images if path in locations else []
        image = _find_declaring_image(view, task, path) if task else ""
        locations[path] = with_declaring_image(VolumeLocation(node_id=pin.node_id, images=images), image)
    return replace(pin, volume_locations=locations)


def with_declaring_image(location: VolumeLocation, image: str) -> VolumeLocation:
    if not image or image in location.images:
        return location
    return replace(location, images=[*location.images, image][-MAX_REVISIONS:])


def _find_declaring_image(view: StoreView, task: Task, path: str) -> str:
    """Return the task's image if its VOLUME is the reason for the task's volume at `path`, or ""."""
    container = (task_spec(view, task) or TaskSpec()).container_spec
    if container is None or find_mount(container, path) or path not in (task.status.volume_paths or ()):
        return ""
    return container.image


def find_mount(container: ContainerSpec, path: str) -> Mount | None:
    return next((mount for mount in container.mounts if mount.target.rstrip("/") == path), None)


def describe_pinned_data(view: StoreView, pin: SlotPin, template: TaskSpec) -> str:
    """Name the data on the pin's node that a task of `template` would mount, such as "host path /srv/db", or return ""."""
    recorded = without_shared_paths(view, pin.local_paths)
    for path in mounted_local_paths(view, template) if recorded else ():
        if paths_overlap(path, recorded):
            return f"host path {path}"
    return f"anonymous volume {pin.volume_paths[0]}" if pin.volume_paths else ""


def describe_pin_reasons(view: StoreView, pin: SlotPin) -> list[str]:
    """List everything that the slot keeps on its node."""
    reasons = [f"host path {path}" for path in without_shared_paths(view, pin.local_paths)]
    reasons += [f"anonymous volume {path}" for path in pin.volume_paths]
    return [*reasons, "node-local port"] if pin.has_ports else reasons


def describe_pinned_node(view: StoreView, pin: SlotPin) -> str:
    """Describe the node and why it accepts no task, as in "node db1, which is down"."""
    node = view.get(Node, pin.node_id)
    if node is None:
        return f"node {pin.node_name}, which was removed"
    if node.status.state != "ready":
        return f"node {node_name(node)}, which is {node.status.state}"
    if node.spec.availability != "active":
        return f"node {node_name(node)}, which is {'drained' if node.spec.availability == 'drain' else 'paused'}"
    return f"node {node_name(node)}"


def repin_command(view: StoreView, service_name: str, pin: SlotPin) -> str:
    """Return the command that releases the service from the pin's node."""
    others = {other.node_id for other in view.find(SlotPin, "service", service_name)} - {pin.node_id}
    source = f"--from {pin.node_name} " if others else ""
    return f"shoal service repin {source}{service_name} NODE"


def find_node_with_anonymous_volumes(view: StoreView, service_name: str, slot: int) -> str:
    """Return the ID of the node with the slot's most valuable anonymous volume, or "". The service may have been removed since."""
    candidates = [
        (find_volume_heir(view, volume.service_id) is not None, volume.has_data, volume.spec_version, node.id)
        for node in view.find(Node, "anonymous_volume", service_name)
        for volume in _reported_volumes(node)
        if volume.service_name == service_name and volume.slot == slot
    ]
    return max(candidates)[-1] if candidates else ""


def inherited_volumes(service: Service, slot: int, node: Node) -> list[AnonymousVolume]:
    """Return the anonymous volumes that the slot's next task on the node would mount."""
    return select_inheritable(service, (volume for volume in _reported_volumes(node) if volume.slot == slot))


def current_volumes(service: Service, node: Node) -> dict[str, AnonymousVolume]:
    """Return, by name, the anonymous volumes that the service's next tasks on the node would mount."""
    names = {volume: name for name, volume in node.description.current_anonymous_volumes.items()}
    creators = [*inheritable_versions(service)]
    oldest_first = sorted(select_inheritable(service, names), key=lambda volume: creators.index(volume.service_id))
    latest = {(volume.slot, volume.path): volume for volume in oldest_first}
    return {names[volume]: volume for volume in latest.values()}


def select_inheritable(service: Service, volumes: Iterable[AnonymousVolume]) -> list[AnonymousVolume]:
    """Return the volumes of the service that neither `up -V` nor another mount has replaced."""
    replaced = {mount.target.rstrip("/") for mount in _mounts(service) if not mount.anonymous}
    return [
        volume
        for volume in volumes
        if can_inherit(service, volume.service_id, volume.spec_version) and volume.path not in replaced
    ]


def _volumes_with_data(service: Service, slot: int, node: Node) -> list[str]:
    if ONE_OFF_LABEL in service.spec.labels or service.spec.schedule:
        return []  # no later task inherits them
    if node.description.anonymous_volumes is None:  # not reported
        return sorted(mount.target for mount in _mounts(service) if mount.anonymous)
    return sorted({volume.path for volume in inherited_volumes(service, slot, node) if volume.has_data})


def _is_path_in_use(service: Service, pin: SlotPin, task: Task | None, path: str) -> bool:
    """Return False for a volume that only another image declares, such as one that was rolled back.

    A volume keeps pinning the slot until a task has come up without it, and that task's update can no longer fail.
    """
    if task is None or task.node_id != pin.node_id or task.status.volume_paths is None:
        return True
    if path in task.status.volume_paths:
        return True
    is_update_unfinished = service.update_status is not None and service.update_status.state in ("updating", "paused")
    is_settled = task.status.up_since is not None and not is_replaced_version(service, task.spec_version.index)
    return path in pin.volume_paths and (is_update_unfinished or not is_settled)


def _last_started_task(view: StoreView, service: Service, slot: int, stored: SlotPin | None) -> Task | None:
    tasks = [task for task in view.find(Task, "slot", f"{service.id}.{slot}") if has_task_started(task)]
    if stored is not None:
        tasks = [task for task in tasks if task.node_id == stored.node_id or task.created_at > stored.repinned_at]
    return max(tasks, key=lambda task: task.created_at, default=None)


def new_slot_pin(service: Service, slot: int) -> SlotPin:
    return SlotPin(
        id="",
        spec=SlotPinSpec(name=slot_pin_name(service.spec.name, slot)),
        service_name=service.spec.name,
        slot=slot,
        stack=service.spec.labels.get(STACK_LABEL, ""),
    )


def _with_task_usage(view: StoreView, pin: SlotPin, service: Service, task: Task) -> SlotPin:
    template = task_spec(view, task) or service.spec.task_template
    has_served = pin.has_ports or task.status.up_since is not None  # until then, the port may be taken on this node
    has_ports = has_served and bool(node_local_ports(service.spec))
    paths = written_local_paths(view, template)
    image = find_image_to_record(template) if paths else ""
    neighbors = (other for other in find_imported_path_pins(view, service, template) if other.node_id == pin.node_id)
    shared = {path for other in neighbors for path in other.imported_paths}.intersection(mounted_host_paths(template))
    imported = sorted({*pin.imported_paths, *shared})
    read_only = {path: pin.read_only_paths.get(path, "") for path in read_only_local_paths(view, template)}
    holders = {
        path: ids for path in (*paths, *read_only) if (ids := _find_possible_holders(view, pin, path)) is not None
    }
    pin = replace(pin, host_paths=paths, possible_holders=holders, imported_paths=imported, read_only_paths=read_only)
    return replace(pin, writer_image=image, has_ports=has_ports)


def _find_possible_holders(view: StoreView, pin: SlotPin, path: str) -> list[str] | None:
    """Return the path's entry in `possible_holders`, if any. Only its node's first report counts, because the task then fills it."""
    recorded = pin.possible_holders.get(path)
    is_known_path = path in pin.host_paths or path in pin.read_only_paths
    if is_known_path and recorded != []:
        return recorded

    own = view.get(Node, pin.node_id)
    own_state = own.description.host_paths.get(path) if own else None
    if own_state is None:
        return []
    if own_state == PATH_NON_EMPTY:
        return None

    states = {node.id: node.description.host_paths.get(path) for node in view.all(Node)}
    with_content = sorted(id for id, state in states.items() if state == PATH_NON_EMPTY)
    unchecked = sorted(id for id, state in states.items() if state is None)
    return [*with_content, *unchecked][:_MAX_POSSIBLE_HOLDERS] or None


def _path_states(pin: SlotPin, node: Node) -> dict[str, str]:
    """Update the recorded states from the node's report. One that is shutting down may have unmounted its disks already."""
    states = dict(pin.read_only_paths)
    for path, recorded in pin.read_only_paths.items():
        if node.status.is_in_service or not recorded:
            states[path] = node.description.host_paths.get(path, recorded)
    return states


def _reported_volumes(node: Node) -> Iterable[AnonymousVolume]:
    return node.description.anonymous_volumes or ()


def _mounts(service: Service) -> Iterable[Mount]:
    container = service.spec.task_template.container_spec
    return container.mounts if container else ()
