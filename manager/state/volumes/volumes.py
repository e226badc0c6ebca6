"""Tracks which node holds the data of each volume.

A task with pinned volumes, such as one started by `shoal up`, runs on their primary node and waits for that node. Other tasks can
run anywhere. A placement (`VolumePlacement`) is recorded when the first task that mounts the volume is assigned. Until then, the
volume is assumed to be on the nodes that report it. manager/state/volumes/volume_lineage.py decides which of their copies is current, and
manager/loops/volumes/volume_failover.py handles failover and moves.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from datetime import datetime, timedelta

from msgspec.structs import replace

from common.clock import pending_deadline
from common.compose.runtime_policy import runtime_policy
from common.ids import random_object_id
from common.model import (
    EPOCH,
    SECOND,
    Cluster,
    ContainerSpec,
    Node,
    Service,
    ServiceSpec,
    Task,
    TaskSpec,
    TaskState,
    VolumePlacement,
    VolumePlacementSpec,
    VolumeState,
)
from common.model.list_index import find_entries
from common.model.shared import Mount
from common.model.slot_pin import AnonymousVolume
from common.model.volume_copy import VOLUME
from common.model.volume_placement import FAILOVER_NEVER, FailoverRequest, FailoverWait
from common.project_paths import stack_of_project_volume
from common.reasons import Reason
from common.specs.inner_volumes import find_outer_mount
from common.specs.project_mounts import is_unpinned_project_file
from common.specs.volume_labels import (
    find_failover_labels,
    has_failure_policy,
    mount_placement_labels,
    parse_placement_spec,
)
from common.specs.volume_names import SLOT_TEMPLATE, matches_mount_source, slot_name_pattern
from common.specs.volume_placement import has_volume_affinity, is_global, is_placeable_volume, single_writer_mounts
from manager.state.lookup import node_name
from manager.state.tasks.slots import should_task_run
from manager.state.tasks.specs import retained_versions, task_spec, task_template_at_version
from manager.state.volumes.default_pins import FIRST_SLOT, is_pinned_by_default
from manager.state.volumes.inner_volumes import should_include_inner_volumes
from manager.state.volumes.slot_volumes import slot_volume_names
from manager.state.volumes.volume_lineage import (
    describe_candidate_conflict,
    describe_placement_conflict,
    find_candidate_copies,
    find_replica_states,
    find_reported_copies,
    next_primary_epoch,
)
from manager.state.volumes.volume_losses import record_volume_loss
from manager.store.base import StoreView
from manager.store.indices import TEMPLATE_KEY, base_slot_key

NO_ELIGIBLE_NODE = frozenset(("",))  # matches no node: the volume is unavailable
VOLUME_REPORT_PERIOD = timedelta(seconds=30)  # in which a connected node reports a new volume


def pinned_volume_names(view: StoreView, service: Service, task: Task, spec: TaskSpec) -> list[str]:
    """Return the names of the task's volumes that pin it to a primary node."""
    mounts = spec.container_spec.mounts if spec.container_spec else ()
    named = _resolve_names(task, (mount for mount in mounts if _is_pinned(view, service, mount, task.slot)))
    return [*named, *slot_volume_names(view, service.id, task.slot)]


def shared_volume_warnings(view: StoreView, spec: ServiceSpec) -> Iterator[str]:
    """Warn about each pinned volume that several tasks of the service can write to concurrently."""
    container, replicated = spec.task_template.container_spec, spec.mode.replicated
    count = spec.autoscale.max if spec.autoscale else (replicated.replicas or 0) if replicated else 0
    mounts = single_writer_mounts(spec.mode, container.mounts if container and count > 1 else ())
    for name in dict.fromkeys(m.source for m in mounts if "{{" not in m.source and _declares_pin(view, spec, m)):
        yield (
            f"{'up to ' if spec.autoscale else ''}{count} tasks write to volume {name} concurrently on its node, which corrupts most "
            f"databases. To give each task its own volume, set the volume's name to {name}-{{{{.Task.Slot}}}}"
        )


def single_writer_volume(view: StoreView, service: Service) -> str:
    """Return a pinned volume that the tasks write to, or "". If there is one, old and new tasks must not overlap."""
    container = service.spec.task_template.container_spec
    mounts = single_writer_mounts(service.spec.mode, container.mounts if container else ())
    return next((mount.source for mount in mounts if _declares_pin(view, service.spec, mount)), "")


def local_volume_names(task: Task, spec: TaskSpec) -> list[str]:
    """Return the names of the task's volumes whose data exists on only one node."""
    return _resolve_names(task, filter(is_placeable_volume, spec.container_spec.mounts if spec.container_spec else ()))


def _resolve_names(task: Task, mounts: Iterable[Mount]) -> list[str]:
    names = (SLOT_TEMPLATE.sub(str(task.slot), mount.source) for mount in mounts)
    return [*dict.fromkeys(name for name in names if "{{" not in name)]  # other templates vary by node or task


def task_mounts_volume(view: StoreView, task: Task, name: str) -> bool:
    if name in slot_volume_names(view, task.service_id, task.slot):
        return True
    spec = task_spec(view, task)
    return spec is not None and name in _resolve_names(task, filter(is_placeable_volume, _matching_mounts(spec, name)))


def task_follows_volume(view: StoreView, service: Service, task: Task, name: str) -> bool:
    """Return whether a task of one of the `services_pinned_to_volume` mounts the primary's volume, and not one of its own node."""
    if service.pins_first_slot and (spec := task_spec(view, task)):
        return name in pinned_volume_names(view, service, task, spec)
    return task_mounts_volume(view, task, name)


def service_mounts_volume(service: Service, name: str) -> bool:
    return any(mount.type == "volume" for mount in _matching_mounts(service.spec.task_template, name))


def service_writes_volume(service: Service, name: str) -> bool:
    mounts = _matching_mounts(service.spec.task_template, name)
    return any(has_volume_affinity(service.spec.mode, mount) and not mount.read_only for mount in mounts)


def _matching_mounts(spec: TaskSpec, name: str) -> list[Mount]:
    """Return the mounts through which a task in some slot uses the volume."""
    mounts = spec.container_spec.mounts if spec.container_spec else ()
    candidates = (*find_entries(mounts, _source_key, name), *find_entries(mounts, _source_key, TEMPLATE_KEY))
    return [mount for mount in candidates if matches_mount_source(mount.source, name)]


def _source_key(mount: Mount) -> str:
    return TEMPLATE_KEY if TEMPLATE_KEY in mount.source else mount.source


def mounted_volume_names(view: StoreView, service: Service) -> set[str]:
    """Return the names of the service's volumes, with slot templates expanded. Empty if the service is being deleted."""
    container = service.spec.task_template.container_spec
    mounts = container.mounts if container and not service.pending_delete else ()
    sources = [mount.source for mount in mounts if mount.type == "volume"]
    slots = (
        {str(task.slot) for task in view.find(Task, "service", service.id)} if any("{{" in s for s in sources) else {""}
    )
    return {name for source in sources for slot in slots if "{{" not in (name := SLOT_TEMPLATE.sub(slot, source))} - {
        ""
    }


def has_per_slot_volumes(spec: TaskSpec) -> bool:
    return any(
        SLOT_TEMPLATE.search(mount.source) for mount in (spec.container_spec.mounts if spec.container_spec else ())
    )


def _is_pinned(view: StoreView, service: Service, mount: Mount, slot: int = FIRST_SLOT) -> bool:
    """Return whether the mount pins the slot's tasks to a node."""
    return _declares_pin(view, service.spec, mount) or is_pinned_by_default(view, service, mount, slot)


def _declares_pin(view: StoreView, spec: ServiceSpec, mount: Mount) -> bool:
    """Return whether the mount pins all tasks to a node. Plain Swarm services opt in through volume labels or the cluster setting."""
    if is_unpinned_project_file(mount):
        return not is_global(spec.mode) and _has_application_data(view, mount.source)
    if not has_volume_affinity(spec.mode, mount):
        return False
    labels = mount_placement_labels(mount)
    return (
        runtime_policy(spec.labels).retains_data
        or bool(labels)
        or any(cluster.places_all_volumes for cluster in view.all(Cluster))
    )


def _has_application_data(view: StoreView, name: str) -> bool:
    """Return whether the application has changed a config file's volume. Nodes report an unchanged one as empty."""
    if find_volume_placement(view, name) is not None:
        return True
    return any(not reported.copy.empty for reported in find_reported_copies(view, name))


def data_volume_names(view: StoreView, task: Task, spec: TaskSpec) -> list[str]:
    """Return the `local_volume_names`, except for config files that any node can recreate."""
    mounts = spec.container_spec.mounts if spec.container_spec else ()
    files = {mount.source for mount in mounts if is_unpinned_project_file(mount)}
    return [name for name in local_volume_names(task, spec) if name not in files or _has_application_data(view, name)]


def services_pinned_to_volume(view: StoreView, name: str) -> Iterator[tuple[Service, Mount]]:
    """Yield each service that is pinned to the volume with its mount, ordered by service name."""
    owner = find_volume_owner(view, name)
    if owner and (service := view.get(Service, owner.service_id)):
        yield service, Mount(type="volume", source=name, target=owner.path)
        return

    services = {service.id: service for key in (name, TEMPLATE_KEY) for service in view.find(Service, "volume", key)}
    for service in sorted(services.values(), key=lambda service: service.spec.name):
        for mount in _matching_mounts(service.spec.task_template, name):
            if not service.pending_delete and _is_pinned(view, service, mount):
                yield service, mount


def find_stable_version_volumes(view: StoreView, placement: VolumePlacement) -> list[VolumePlacement]:
    """Return the volumes of a stable version that mounts this one, or [] unless an update of that version is unfinished.

    The update may remove the mount, but the stable version keeps serving until then, and a rollback restores it.
    """
    for task in view.find(Task, "node", placement.primary):
        service = view.get(Service, task.service_id)
        if service is None or service.pending_delete or task.spec_version.index not in retained_versions(service):
            continue
        template = task_template_at_version(service, task.spec_version.index)
        names = pinned_volume_names(view, service, task, template)
        if placement.spec.name in names:
            return [found for name in names if (found := find_volume_placement(view, name))]
    return []


def placed_volume_names(service: Service) -> list[str]:
    """Return the volumes that all tasks of the service use on one primary node."""
    container = service.spec.task_template.container_spec
    mounts = container.mounts if container else ()
    return [m.source for m in mounts if has_volume_affinity(service.spec.mode, m) and "{{" not in m.source]


def pinned_volume_sources(view: StoreView, service: Service) -> list[str]:
    """Return the sources of the mounts that pin the service's tasks. They may contain templates."""
    container = service.spec.task_template.container_spec
    mounts = container.mounts if container else ()
    return [mount.source for mount in mounts if _is_pinned(view, service, mount)]


def find_volume_owner(view: StoreView, name: str) -> AnonymousVolume | None:
    """Return the slot and path of an anonymous volume that is being moved, or None for any other volume."""
    placement = find_volume_placement(view, name)
    return placement.owner if placement and not placement.retired else None


def slot_of_volume(view: StoreView, source: str, name: str) -> str:
    """Return the slot in which a mount source resolves to the volume, or "" if the source does not depend on the slot."""
    if owner := find_volume_owner(view, name):
        return str(owner.slot)
    pattern = slot_name_pattern(source)
    match = pattern.fullmatch(name) if pattern else None
    return match[1] if match else ""


def is_primary_available(view: StoreView, placement: VolumePlacement) -> bool:
    return is_node_ready(view, placement.primary) and _primary_has_volume(view, placement)


def volumes_for_mount_source(view: StoreView, source: str) -> set[str]:
    """Return the volume names that a mount source resolves to. A slot template matches only volumes that are already known."""
    if "{{" not in source:
        return {source}
    reported = (name for node in view.all(Node) for name in node.description.volumes or ())
    return {
        name
        for name in (*reported, *(placement.spec.name for placement in view.all(VolumePlacement)))
        if matches_mount_source(source, name)
    }


def desired_placement_spec(view: StoreView, name: str) -> VolumePlacementSpec | None:
    """Merge the placement specs that the volume's services declare, or return None. The first service wins a conflict.

    A project path follows the replicated volumes of its services by default, because they could not fail over without it.
    """
    pinned = services_pinned_to_volume(view, name)
    users = [(service, mount) for service, mount in pinned if _declares_pin(view, service.spec, mount)]
    if not users or find_volume_owner(view, name):
        return None

    labels: dict[str, str] = {}
    for _, mount in users:
        labels = mount_placement_labels(mount) | labels
    if stack_of_project_volume(name) and not has_failure_policy(labels):
        for service, _ in users:
            labels = find_failover_labels(service.spec) | labels

    try:
        return parse_placement_spec(name, labels)
    except ValueError:  # the service predates these labels
        return VolumePlacementSpec(name=name)


def nodes_with_volume(view: StoreView, name: str, service_id: str) -> frozenset[str]:
    """Return the IDs of the nodes that have the volume's data, an empty set if there is no data yet, or NO_ELIGIBLE_NODE.

    If several nodes have a candidate and no placement applies, prefer the node where the service last ran, unless a user has
    restored one of them.
    """
    placement = find_volume_placement(view, name)
    if placement is not None:
        if placement.closed or describe_placement_conflict(view, placement):
            return NO_ELIGIBLE_NODE
        if placement.released:
            return frozenset()
        if _pins_to_primary(view, placement):
            return frozenset((placement.primary,))
    candidates = find_candidate_copies(view, name, placement)
    node_ids = frozenset(node.id for node, copy in candidates if copy.kind == VOLUME)
    recent = (task.node_id for task in view.latest(Task, "service", service_id) if task.node_id in node_ids)
    if len(candidates) > 1 and not any(copy.restored for _, copy in candidates) and (latest := next(recent, "")):
        return frozenset((latest,))
    return NO_ELIGIBLE_NODE if describe_candidate_conflict(name, candidates) else node_ids


def _pins_to_primary(view: StoreView, placement: VolumePlacement) -> bool:
    has_data = bool(placement.lineage or placement.chosen) and view.get(Node, placement.primary) is not None
    if has_data or has_replica(view, placement) or _primary_has_volume(view, placement):
        return True
    return _may_have_unreported_data(view, placement)


def _may_have_unreported_data(view: StoreView, placement: VolumePlacement) -> bool:
    """Return whether a task with the volume has just exited on the primary. Its status can overtake the volume's first report."""
    if view.get(Node, placement.primary) is None:
        return False
    tasks = view.find(Task, "node", placement.primary)
    exited = (task for task in tasks if task.status.state in (TaskState.FAILED, TaskState.COMPLETE))
    recent = (task for task in exited if pending_deadline(task.status.timestamp, VOLUME_REPORT_PERIOD, view.now))
    return any(task.status.up_since and task_mounts_volume(view, task, placement.spec.name) for task in recent)


def find_volume_conflict(view: StoreView, name: str) -> str:
    """Explain why it is unclear which node has the volume's current data, and how to decide it. Return "" if it is clear."""
    placement = find_volume_placement(view, name)
    if placement is not None:
        conflict = describe_placement_conflict(view, placement)
        if conflict or placement.released or _pins_to_primary(view, placement):
            return conflict
    return describe_candidate_conflict(name, find_candidate_copies(view, name, placement))


def slot_has_volume_data(view: StoreView, service: Service, task: Task) -> bool:
    """Return whether any volume of the task's slot already exists."""
    return any(
        nodes_with_volume(view, name, service.id) for name in local_volume_names(task, service.spec.task_template)
    )


def has_replica(view: StoreView, placement: VolumePlacement) -> bool:
    """Return whether another node has a replica, in which case the volume must not be recreated empty."""
    return bool(find_replica_states(view, placement))


def may_start_empty(view: StoreView, placement: VolumePlacement) -> bool:
    """Return whether the primary is down, and an empty volume may replace it after the failover timeout."""
    is_down = view.get(Node, placement.primary) is not None and not is_primary_ready(view, placement)
    return is_down and placement.spec.reprovision and not has_replica(view, placement)


def _primary_has_volume(view: StoreView, placement: VolumePlacement) -> bool:
    node, name = view.get(Node, placement.primary), placement.spec.name
    state = placement.states.get(placement.primary)  # a replica awaiting promotion is not reported as a volume yet
    return node is not None and (
        bool(state and state.epoch) or _may_have_volume(node, name) or _has_task_using_volume(view, node, name)
    )


def explain_volume_pinning(view: StoreView, name: str, ids: Iterable[str]) -> str:
    """Explain why a task cannot run elsewhere, as in "volume data is on node db1, which is down"."""
    placement = find_volume_placement(view, name)
    if ids == NO_ELIGIBLE_NODE and (conflict := find_volume_conflict(view, name)):
        return conflict
    if placement is not None and placement.owner:
        name = f"{placement.owner.path} (anonymous)"
    if placement is not None and (placement.closed or _is_copying_for_move(view, placement)):
        return f"volume {name} is moving to {describe_nodes(view, (placement.move_target,))}"
    if placement is not None and has_replica(view, placement) and view.get(Node, placement.primary) is None:
        if not _has_automatic_failover(placement):
            return f"volume {name} was on a removed node{_describe_failover(view, placement)}"
        return f"volume {name} was on a removed node and will fail over to a replica shortly"
    return f"volume {name} is on {describe_nodes(view, ids)}{_describe_failover(view, placement) if placement else ''}"


def _is_copying_for_move(view: StoreView, placement: VolumePlacement) -> bool:
    return bool(placement.move_target) and is_primary_ready(view, placement)


def find_volume_wait(view: StoreView, names: Iterable[str]) -> Reason | None:
    """Return the move or automatic failover of one of the volumes, after which a task that needs it can be scheduled."""
    for name in names:
        placement = find_volume_placement(view, name)
        if placement is None or find_volume_conflict(view, name):
            continue
        if placement.closed or _is_copying_for_move(view, placement):
            return Reason.VOLUME_MOVING
        if find_chosen_node(view, placement):
            return Reason.VOLUME_FAILOVER
        if is_primary_ready(view, placement) or not _has_automatic_failover(placement):
            continue
        if has_replica(view, placement) or placement.spec.reprovision:
            return Reason.VOLUME_FAILOVER
    return None


def _has_automatic_failover(placement: VolumePlacement) -> bool:
    is_blocked = placement.failover_wait is not None and bool(placement.failover_wait.blocker)
    return placement.failover_timeout < FAILOVER_NEVER and not is_blocked


def _describe_failover(view: StoreView, placement: VolumePlacement) -> str:
    """Describe the failover that follows if the primary stays unreachable, or why none does. Return "" if none was declared."""
    if is_primary_ready(view, placement):
        return ""
    awaits_promise = placement.failover_wait is not None and bool(placement.failover_wait.promising_node)
    if placement.failover_request and find_chosen_node(view, placement) and not awaits_promise:
        return f", and will {describe_requested_failover(view, placement.failover_request)}"
    if placement.failover_timeout >= FAILOVER_NEVER:
        return _describe_unaccepted_timeout(view, placement) + describe_manual_failover(view, placement)

    wait = placement.failover_wait or FailoverWait(timeout=placement.failover_timeout)
    if wait.blocker:
        return f", and cannot fail over: {wait.blocker}"
    if wait.awaited_node:
        return f", and will fail over once {describe_nodes(view, (wait.awaited_node,))} has stayed connected"
    if wait.promising_node:
        return f", and will fail over {describe_promise_end(view, placement, wait.promising_node)}"

    seconds = wait.timeout // SECOND
    if has_replica(view, placement):
        if wait.extension_reason:
            return f", and will fail over to a replica after {seconds}s, because {wait.extension_reason}"
        replacement = "a replica"
    elif placement.spec.reprovision:
        replacement = "an empty volume"
    else:
        return _describe_left_behind_volume(view, placement)
    return f", and will fail over to {replacement} after {seconds}s{_describe_unaccepted_timeout(view, placement)}"


def _describe_left_behind_volume(view: StoreView, placement: VolumePlacement) -> str:
    """Return a sentence with the next step if a user of this unreachable volume has another one on a ready node. Or return ""."""
    name = placement.spec.name
    siblings = (each for service, _ in services_pinned_to_volume(view, name) for each in placed_volume_names(service))
    for sibling in siblings:
        other = find_volume_placement(view, sibling)
        node = view.get(Node, other.primary) if other else None
        if node is not None and node.status.state == "ready":
            command = f"shoal volume choose {name} {node_name(node)} --empty"
            return f". Start the node, or run `{command}` to continue without that data"
    return ""


def describe_promise_end(view: StoreView, placement: VolumePlacement, node_id: str) -> str:
    seconds = placement.states.get(node_id, VolumeState()).promise_seconds
    return f"within {seconds}s, when the promise of {describe_nodes(view, (node_id,))} not to take over expires"


def describe_requested_failover(view: StoreView, request: FailoverRequest) -> str:
    """Describe a user's choice, as in "fail over to node db2 at 14:03:20 UTC"."""
    action = "start empty on" if request.empty else "fail over to"
    return f"{action} {describe_nodes(view, (request.node_id,))} at {request.due_at:%H:%M:%S} UTC"


def _describe_unaccepted_timeout(view: StoreView, placement: VolumePlacement) -> str:
    declared = desired_placement_spec(view, placement.spec.name)
    if declared is None or declared.failover_after >= placement.failover_timeout:
        return ""
    return f" (the node has not accepted `failover_after: {declared.failover_after // SECOND}s`)"


def describe_manual_failover(view: StoreView, placement: VolumePlacement) -> str:
    """Return a sentence, to append to another, with the command that promotes the newest reachable replica. Or return ""."""
    command = format_choose_command(view, placement)
    return f". To fail over, make sure that the node is off, and run `{command}`" if command else ""


def format_choose_command(view: StoreView, placement: VolumePlacement) -> str:
    """Return the command that promotes the newest reachable replica, or ""."""
    replicas = find_replica_states(view, placement)
    nodes = [node for id in replicas if (node := view.get(Node, id)) and node.status.is_reachable]
    if not nodes:
        return ""
    newest = max(nodes, key=lambda node: replicas[node.id].snapshot_order())
    return f"shoal volume choose {placement.spec.name} {node_name(newest)}"


def find_chosen_node(view: StoreView, placement: VolumePlacement) -> Node | None:
    """Return the node that a user chose to replace the silent primary, if a timeout will allow that, and the node is reachable."""
    request = placement.failover_request
    if request is None or placement.failover_timeout >= FAILOVER_NEVER:
        return None
    return view.get(Node, request.node_id) if is_node_reachable(view, request.node_id) else None


def is_primary_ready(view: StoreView, placement: VolumePlacement) -> bool:
    """Return whether the primary is ready. One that is cut off counts as ready until a user ends the wait for it."""
    if placement.failover_request:
        return is_node_reachable(view, placement.primary)
    return is_node_ready(view, placement.primary)


def is_node_reachable(view: StoreView, id: str) -> bool:
    node = view.get(Node, id)
    return node is not None and node.status.is_reachable


def is_node_ready(view: StoreView, id: str) -> bool:
    node = view.get(Node, id)
    return node is not None and node.status.state == "ready"


def previous_task_node(view: StoreView, task: Task) -> Node | None:
    """Return the node of the slot's previous task, unless that task keeps running next to `task`."""
    previous = [
        other
        for other in view.find(Task, "slot", base_slot_key(task))
        if other.node_id and other.created_at < task.created_at
    ]
    if live := next(filter(should_task_run, previous), None):
        is_waiting_for_it = task.desired_state is TaskState.READY
        return view.get(Node, live.node_id) if is_waiting_for_it else None
    # A task that never came up, as in a failed update, has no data.
    last = max(previous, key=lambda other: (other.status.up_since is not None, other.created_at), default=None)
    return view.get(Node, last.node_id) if last else None


def previous_volume_location(view: StoreView, task: Task, spec: TaskSpec) -> tuple[str, str]:
    """Return (volume name, node ID) if the slot's previous task left an unused volume on its node, or else ("", "")."""
    node = previous_task_node(view, task)
    volumes = (node.description.volumes or ()) if node else ()
    return next(((name, node.id) for name in local_volume_names(task, spec) if node and name in volumes), ("", ""))


def find_stranded_volumes(view: StoreView, service: Service) -> Iterator[tuple[Task, str, Node]]:
    """Yield (task, volume name, node) for each running task that left a volume on the node where its slot ran before."""
    container = service.spec.task_template.container_spec
    if not any(is_placeable_volume(mount) for mount in (container.mounts if container else ())):
        return
    for task in view.find(Task, "service", service.id):
        spec = task_spec(view, task)
        if spec and task.slot and should_task_run(task) and task.status.state is TaskState.RUNNING:
            name, node_id = previous_volume_location(view, task, spec)
            node = view.get(Node, node_id) if node_id != task.node_id else None
            has_data = node is not None and name in data_volume_names(view, task, spec)
            if node is not None and has_data and name not in pinned_volume_names(view, service, task, spec):
                yield task, name, node


def describe_nodes(view: StoreView, ids: Iterable[str]) -> str:
    """Describe nodes and their state, as in "node db1, which is down"."""
    nodes = sorted(filter(None, (view.get(Node, id) for id in ids)), key=node_name)
    states = {node.status.state: None for node in nodes if node.status.state != "ready"}
    if any(node.status.is_cut_off for node in nodes):
        states["unreachable"] = None
    suffix = f", which {'is' if len(nodes) == 1 else 'are'} {' or '.join(states)}" if states else ""
    return f"node{'s' if len(nodes) > 1 else ''} {', '.join(map(node_name, nodes))}{suffix}"


def find_volume_placement(view: StoreView, name: str) -> VolumePlacement | None:
    return next(iter(view.find(VolumePlacement, "name", name)), None)


def includes_inner_volumes(view: StoreView, name: str) -> bool:
    """Return whether the volume holds the images' VOLUMEs below its mounts, or will once it is created."""
    placement = find_volume_placement(view, name)
    reported = [each for each in find_reported_copies(view, name) if not each.copy.empty]
    if placement is not None:
        current = (copy for node, copy in reported if node.id == placement.primary and copy.kind == VOLUME)
        return next((copy.includes_inner_volumes for copy in current), placement.includes_inner_volumes)
    if reported:
        return {copy.includes_inner_volumes for _, copy in reported if copy.kind == VOLUME} == {True}

    spec = desired_placement_spec(view, name)
    return spec is not None and should_include_inner_volumes(view, spec, services_pinned_to_volume(view, name))


def is_path_included(view: StoreView, container: ContainerSpec, path: str, slot: int = 1) -> bool:
    """Return whether an image's VOLUME at `path` gets no anonymous volume, because a mounted volume includes it."""
    mount = find_outer_mount(container.mounts, path)
    if mount is None or not is_placeable_volume(mount):
        return False
    return includes_inner_volumes(view, SLOT_TEMPLATE.sub(str(slot), mount.source))


def assign_volume_primary(view: StoreView, name: str, node_id: str) -> VolumePlacement | None:
    """Return the placement that makes `node_id` the volume's primary, or None if it already is."""
    before = find_volume_placement(view, name)
    if before is None:
        undeclared = VolumePlacementSpec(name=name, is_default=any(services_pinned_to_volume(view, name)))
        return VolumePlacement(
            id=random_object_id(),
            spec=desired_placement_spec(view, name) or undeclared,
            primary=node_id,
            epoch=next_primary_epoch(view, name, node_id, 1),
            includes_inner_volumes=includes_inner_volumes(view, name),
        )
    if before.primary == node_id:
        return None
    states = {before.primary: VolumeState(epoch=before.epoch), **before.states} if before.released else before.states
    if before.lineage and not before.released and not before.spec.reprovision:
        before = record_volume_loss(view, before, "its node was removed")
    epoch = next_primary_epoch(view, name, node_id, before.epoch + 1)
    return replace(before, primary=node_id, epoch=epoch, lineage="", chosen=False, released=False, states=states)


def awaits_volume_move(view: StoreView, service: Service, task: Task) -> bool:
    """Return whether the task stays on its drained node while its data is being moved to another one."""
    spec = task_spec(view, task)
    placements = (
        find_volume_placement(view, name) for name in (pinned_volume_names(view, service, task, spec) if spec else ())
    )
    return any(placement.move_target and placement.primary == task.node_id for placement in placements if placement)


def _may_have_volume(node: Node, name: str) -> bool:
    if node.description.volumes is None or name in node.description.volumes:
        return True
    return name in node.description.current_anonymous_volumes


def _has_task_using_volume(view: StoreView, node: Node, name: str) -> bool:
    """Return whether the volume is mounted by a task on the node that should run or was last reported as running."""
    tasks = view.find(Task, "node", node.id)
    started = (TaskState.STARTING, TaskState.RUNNING)
    for task in (task for task in tasks if should_task_run(task) or task.status.state in started):
        service, spec = view.get(Service, task.service_id), task_spec(view, task)
        if service is None and task_mounts_volume(view, task, name):
            return True  # its service was renamed before the node had reported the volume
        matching = _matching_mounts(spec, name) if spec else ()
        if service and name in _resolve_names(
            task, (mount for mount in matching if _is_pinned(view, service, mount, task.slot))
        ):
            return True
    return False


def last_backup_time(placement: VolumePlacement) -> datetime:
    """Return the start of the last successful backup, or EPOCH. A new primary reports none until it has read the repository."""
    reported = placement.states.get(placement.primary, VolumeState()).backed_up_at
    return placement.backed_up_at if reported == EPOCH else reported
