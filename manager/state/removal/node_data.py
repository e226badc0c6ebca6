"""Finds the data that a cluster loses with one node, so that `node rm` and `swarm leave` can name it and record the loss."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence

from msgspec.structs import replace

from common.model import (
    BackupTarget,
    Node,
    RegistryBlob,
    RegistryContent,
    RegistryManifest,
    Service,
    SlotPin,
    VolumePlacement,
    VolumeState,
)
from common.specs.bind_mounts import writable_host_paths
from common.specs.volume_placement import has_volume_affinity
from manager.state.backups.backup_repositories import (
    can_copy_backups,
    describe_unique_backups,
    find_targets_lost_with_node,
)
from manager.state.lookup import node_name, summarize_names
from manager.state.references import ReferenceReason, find_references, referencing_services
from manager.state.volumes.reproducible import has_only_project_files, is_reproducible
from manager.state.volumes.restore_waits import describe_restore_wait, needs_restore_if_lost
from manager.state.volumes.slot_pins import all_pins, describe_pin_reasons, repin_command
from manager.state.volumes.volume_lineage import find_replica_states, find_reported_copies
from manager.state.volumes.volume_losses import record_primary_removal
from manager.state.volumes.volumes import (
    assign_volume_primary,
    find_volume_placement,
    services_pinned_to_volume,
)
from manager.store.base import Change, PutObject, StoreView


def describe_data_lost_with_node(
    view: StoreView, node: Node, *, images: bool = True, removed_with: Collection[str] = ()
) -> list[str]:
    """Return warnings for the volumes, host paths, backups and registry images whose latest data only this node has.

    Without `images`, it omits the data that is copied automatically: images, and backups that another node is receiving.
    `removed_with` holds the IDs of other nodes that leave at the same time.
    """
    leaving = {node.id, *removed_with}
    return [
        *(_describe_primary(view, placement, node, leaving) for placement in primary_volumes(view, node)),
        *_describe_last_replicas(view, node, leaving),
        *_describe_unplaced_volumes(view, node, leaving),
        *_describe_bind_mounts(view, node),
        *_describe_pinned_data(view, node),
        *(
            describe_unique_backups(view, target, node)
            for target in find_targets_lost_with_node(view, node)
            if images or not can_copy_backups(view, target, node)
        ),
        *(_describe_images(view, node) if images else ()),
    ]


def describe_recreated_volumes(view: StoreView, node: Node, removed_with: Collection[str] = ()) -> list[str]:
    """Return those warnings of `describe_data_lost_with_node` that name no loss."""
    leaving = {node.id, *removed_with}
    recreated = (placement for placement in primary_volumes(view, node) if _is_recreated(view, placement, leaving))
    return [_describe_primary(view, placement, node, leaving) for placement in recreated]


def describe_data_lost_with_managers(view: StoreView, lost: Sequence[Node]) -> list[str]:
    """Return warnings for the managers that a forced quorum removes. The state still shows them as they were before the outage."""
    ids = [node.id for node in lost]
    nodes = (replace(node, status=replace(node.status, state="down")) for node in lost)
    return [text for node in nodes for text in describe_data_lost_with_node(view, node, images=False, removed_with=ids)]


def describe_data_lost_with_cluster(view: StoreView) -> list[str]:
    """Return warnings for the last manager's departure. Volumes stay on their nodes, but the keys of their backups are erased."""
    return [
        f"the cluster's key for backup target {target.spec.name} is erased: its backups can be restored only with your copy of the key"
        for target in view.all(BackupTarget)
    ]


def primary_volumes(view: StoreView, node: Node) -> list[VolumePlacement]:
    """Return the volumes whose primary is the node, except those that are anonymous, being removed or allowed to start empty."""
    placements = (
        placement for placement in view.find(VolumePlacement, "node", node.id) if placement.primary == node.id
    )
    return sorted(
        (p for p in placements if not (p.pending_removal or p.released or p.owner or p.spec.reprovision)),
        key=lambda placement: placement.spec.name,
    )


def find_unique_content(view: StoreView, node: Node) -> Iterator[RegistryContent]:
    """Yield the content that this node holds, and no other node that is ready."""
    for content in view.find(RegistryContent, "node", node.id):
        others = (view.get(Node, id) for id in content.holders if id != node.id)
        if node.id in content.holders and not any(other and other.status.state == "ready" for other in others):
            yield content


def record_node_losses(view: StoreView, node: Node, removed_with: Collection[str] = ()) -> list[Change]:
    """Return the changes that report the loss of the node's volumes. Commit them together with its removal."""
    cause = f"node {node_name(node)} was removed"
    placements = [*primary_volumes(view, node), *_place_unused_volumes(view, node)]
    return [PutObject(_abandon_volume(view, placement, cause, removed_with)) for placement in placements]


def _place_unused_volumes(view: StoreView, node: Node) -> Iterator[VolumePlacement]:
    """Yield a new placement for each volume whose data only this node has, but that its services have yet to start on.

    Such a volume, as after a restore, has no placement in which its loss could be recorded.
    """
    for name in node.description.volumes or ():
        if (
            find_volume_placement(view, name)
            or not any(services_pinned_to_volume(view, name))
            or is_reproducible(view, name)
        ):
            continue
        copies = [reported for reported in find_reported_copies(view, name) if not reported.copy.empty]
        if [reported.node.id for reported in copies] != [node.id]:
            continue

        lineage = copies[0].copy.lineage
        placement = assign_volume_primary(view, name, node.id)
        if placement and not placement.spec.reprovision:
            yield replace(placement, lineage=lineage, chosen=not lineage)


def _abandon_volume(
    view: StoreView, placement: VolumePlacement, cause: str, leaving: Collection[str]
) -> VolumePlacement:
    if _is_recreated(view, placement, leaving):
        return replace(placement, lineage="")  # the next task starts a new one
    return record_primary_removal(view, placement, cause)


def _is_recreated(view: StoreView, placement: VolumePlacement, leaving: Collection[str]) -> bool:
    return not _find_remaining_replicas(view, placement, leaving) and has_only_project_files(view, placement.spec.name)


def _find_remaining_replicas(
    view: StoreView, placement: VolumePlacement, leaving: Collection[str]
) -> list[VolumeState]:
    return [state for id, state in find_replica_states(view, placement).items() if id not in leaving]


def _describe_primary(view: StoreView, placement: VolumePlacement, node: Node, leaving: Collection[str]) -> str:
    name, host = placement.spec.name, node_name(node)
    if _is_recreated(view, placement, leaving):
        return f"volume {name} is recreated from the project's files: it held no others when node {host} last reported"

    will_wait = _will_await_restore(view, placement, leaving)
    replicas = _find_remaining_replicas(view, placement, leaving)
    if will_wait:
        text = _describe_wait(view, placement, node, leaving)
    elif replicas:
        taken_at = max(state.taken_at for state in replicas)
        text = f"volume {name} fails over to a replica taken at {taken_at:%Y-%m-%d %H:%M:%S} UTC: later writes exist only on node {host}"
    else:
        text = f"volume {name} exists only on node {host}: services lose its data"
    if node.status.state == "ready":
        return f"{text}. To keep it, run `shoal volume move {name} NODE` while the node is in the cluster"
    if placement.spec.backup and not replicas and not will_wait:
        return f"{text}. To restore its backup, run `shoal volume restore {name} --on NODE`"
    return text


def _describe_last_replicas(view: StoreView, node: Node, leaving: Collection[str]) -> Iterator[str]:
    """Describe the volumes that have yet to fail over to this node from a primary that was removed earlier."""
    for placement in view.find(VolumePlacement, "node", node.id):
        is_orphaned = view.get(Node, placement.primary) is None and node.id in find_replica_states(view, placement)
        if is_orphaned and _will_await_restore(view, placement, leaving):
            yield _describe_wait(view, placement, node, leaving)


def _describe_wait(view: StoreView, placement: VolumePlacement, node: Node, leaving: Collection[str]) -> str:
    problem = f"volume {placement.spec.name} exists only on node {node_name(node)}"
    return f"{problem}: after the removal, {describe_restore_wait(view, placement, leaving)}"


def _will_await_restore(view: StoreView, placement: VolumePlacement, leaving: Collection[str]) -> bool:
    return needs_restore_if_lost(view, placement) and not _find_remaining_replicas(view, placement, leaving)


def _describe_images(view: StoreView, node: Node) -> Iterator[str]:
    repositories: set[str] = set()
    for content in find_unique_content(view, node):
        repositories.update(blob.repository for blob in view.find(RegistryBlob, "content", content.id))
        repositories.update(manifest.repository for manifest in view.find(RegistryManifest, "content", content.id))
    if not repositories:
        return

    text = f"registry images of {summarize_names(sorted(repositories))} can be pulled only from node {node_name(node)}"
    if node.status.state == "ready":
        yield f"{text}. To keep them, drain the node and wait until `shoal registry df` shows nothing pending"
    else:
        yield f"{text}. Push them again, or rebuild them with `shoal up`"


def _describe_unplaced_volumes(view: StoreView, node: Node, leaving: Collection[str]) -> Iterator[str]:
    """Describe the volumes without a placement, such as those of Docker-style services.

    Global services are expected to lose a node's volume.
    """
    unused = {placement.spec.name: placement for placement in _place_unused_volumes(view, node)}
    for name in node.description.volumes or ():
        if name in unused and needs_restore_if_lost(view, unused[name]):
            yield _describe_wait(view, unused[name], node, leaving)
        elif find_volume_placement(view, name) is None and not _stays_on_a_node(view, name, leaving):
            services = referencing_services(find_references(view, "volume", name), ReferenceReason.SPEC)
            if any(_keeps_data_in(service, name) for service in services):
                yield f"volume {name} exists only on node {node_name(node)}: services lose its data"


def _stays_on_a_node(view: StoreView, volume: str, leaving: Collection[str]) -> bool:
    return any(node.id not in leaving for node in view.find(Node, "volume", volume))


def _keeps_data_in(service: Service, volume: str) -> bool:
    container = service.spec.task_template.container_spec
    mounts = (m for m in (container.mounts if container else ()) if m.source == volume or "{{" in m.source)
    return any(mount.external or has_volume_affinity(service.spec.mode, mount) for mount in mounts)


def _describe_pinned_data(view: StoreView, node: Node) -> Iterable[str]:
    warnings = []
    for pin in all_pins(view):
        data = ", ".join(describe_pin_reasons(view, replace(pin, has_ports=False)))
        if pin.node_id != node.id or not data:
            continue
        if pin.service_name:
            warnings.append(
                f"service {pin.service_name} keeps its data in {data} on node {node_name(node)}, and does not start "
                f"elsewhere until you run `{repin_command(view, pin.service_name, pin)}`"
            )
        else:
            warnings.append(f"{data}, which a service wrote to earlier, is on node {node_name(node)}")
    return dict.fromkeys(warnings)


def _describe_bind_mounts(view: StoreView, node: Node) -> Iterator[str]:
    for service in view.all(Service):
        template = service.spec.task_template
        pin = template.placement and template.placement.pinned
        is_recorded = view.size(SlotPin, "service", service.spec.name)
        if pin and pin.node_id == node.id and not is_recorded and (paths := writable_host_paths(template)):
            yield (
                f"service {service.spec.name} keeps its data in {', '.join(paths.values())} on node "
                f"{node_name(node)}, and cannot run on another node"
            )
