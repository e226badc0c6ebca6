"""Finds where the cluster's nodes cannot give a replicated volume the protection that its `copies` setting requests."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from operator import attrgetter

from common.model import Node, ServiceSpec, VolumePlacementSpec
from common.model.list_index import find_entries
from common.model.shared import Mount
from common.project_paths import stack_of_project_volume
from common.specs.volume_labels import (
    find_failover_labels,
    has_failure_policy,
    mount_placement_labels,
    parse_placement_spec,
)
from common.specs.volume_placement import has_volume_affinity
from manager.scheduling.scheduler.filters import node_satisfies_placement
from manager.state.lookup import node_name, summarize_names
from manager.state.volumes.idle_readers import find_failover_users
from manager.state.volumes.replication_speed import slow_sync_findings
from manager.state.volumes.volumes import find_volume_placement, volumes_for_mount_source
from manager.store.base import StoreView

ADD_MANAGERS_HINT = "use `shoal node promote` to reach 3 managers"
_BY_SOURCE = attrgetter("source")


def find_sole_manager(view: StoreView) -> Node | None:
    """Return the cluster's manager if there is only one."""
    managers = view.find(Node, "role", "manager")
    return managers[0] if len(managers) == 1 else None


def replication_warnings(view: StoreView, spec: ServiceSpec) -> Iterator[str]:
    """Yield a warning for each replicated volume of the service that would lack replicas, could not fail over or syncs slowly."""
    mounts = _find_placed_mounts(spec)
    for mount in mounts:
        volume = _parse_mount_settings(mount)
        if volume.copies:
            yield from _topology_warnings(view, spec, volume)
            yield from _slow_sync_warnings(view, mount)

    unreplicated = [mount.source for mount in mounts if _is_unreplicated_by_omission(mount)]
    if unreplicated and find_failover_labels(spec):
        yield (
            f"service {spec.name} cannot fail over, because volume {summarize_names(unreplicated)} has no replica: "
            "set `copies` on it too, or `empty: allowed` if its data is disposable"
        )


def two_server_warnings(view: StoreView, spec: ServiceSpec) -> Iterator[str]:
    """Yield those of `replication_warnings` whose only cause is that the cluster has two servers."""
    if view.count(Node) != 2:
        return
    for volume in map(_parse_mount_settings, _find_placed_mounts(spec)):
        if volume.copies and len(_find_eligible_nodes(view, _find_users(view, spec, volume))) == 2:
            yield from _topology_warnings(view, spec, volume)


def _find_placed_mounts(spec: ServiceSpec) -> list[Mount]:
    container = spec.task_template.container_spec
    return [mount for mount in (container.mounts if container else ()) if has_volume_affinity(spec.mode, mount)]


def _is_unreplicated_by_omission(mount: Mount) -> bool:
    return not stack_of_project_volume(mount.source) and not has_failure_policy(mount_placement_labels(mount))


def _slow_sync_warnings(view: StoreView, mount: Mount) -> Iterator[str]:
    for name in sorted(volumes_for_mount_source(view, mount.source)):
        if placement := find_volume_placement(view, name):
            for finding in slow_sync_findings(view, placement):
                yield f"{finding.text}. To reduce the lag, {finding.next}"


def _parse_mount_settings(mount: Mount) -> VolumePlacementSpec:
    try:
        return parse_placement_spec(mount.source, mount_placement_labels(mount))
    except ValueError:  # the service predates these labels
        return VolumePlacementSpec(name=mount.source)


def _find_users(view: StoreView, spec: ServiceSpec, volume: VolumePlacementSpec) -> list[ServiceSpec]:
    """Return the specs whose placement restricts the volume's replicas. `spec` may not be stored yet."""
    others = [service.spec for service, _ in find_failover_users(view, volume.name) if service.spec.name != spec.name]
    if others and _is_reading_job(spec, volume.name):
        return others
    return [spec, *others]


def _is_reading_job(spec: ServiceSpec, volume_name: str) -> bool:
    container = spec.task_template.container_spec
    if spec.mode.replicated_job is None or container is None:
        return False
    return all(mount.read_only for mount in find_entries(container.mounts, _BY_SOURCE, volume_name))


def _find_eligible_nodes(view: StoreView, users: Sequence[ServiceSpec]) -> list[Node]:
    return [n for n in view.all(Node) if all(node_satisfies_placement(n, user.task_template) for user in users)]


def _topology_warnings(view: StoreView, spec: ServiceSpec, volume: VolumePlacementSpec) -> Iterator[str]:
    if problem := _describe_topology_problem(view, spec, volume):
        yield f"volume {volume.name} has `copies: {volume.copies}`, but {problem}"


def _describe_topology_problem(view: StoreView, spec: ServiceSpec, volume: VolumePlacementSpec) -> str:
    users = _find_users(view, spec, volume)
    nodes = _find_eligible_nodes(view, users)
    if len(nodes) <= volume.copies:
        outcome = f"only {len(nodes) - 1} can be created" if len(nodes) > 1 else "no replica can be created"
        return f"{outcome}: {_describe_node_shortage(view, users, len(nodes))}"
    if volume.has_manual_failover:
        return ""
    manager = find_sole_manager(view)
    if manager is not None and len(nodes) == volume.copies + 1 and any(node.id == manager.id for node in nodes):
        return (
            f"one copy must be on {node_name(manager)}, the only manager. While that node is down, the volume cannot fail over. "
            f"If it fails, the tasks that write to the volume are stopped: {ADD_MANAGERS_HINT}"
        )
    return ""


def _describe_node_shortage(view: StoreView, users: Sequence[ServiceSpec], eligible: int) -> str:
    if eligible == view.count(Node):
        return f"the cluster has only {eligible} node{'' if eligible == 1 else 's'}"
    for user in users:
        if (placement := user.task_template.placement) and placement.pinned:
            return (
                f"service {user.name} is pinned to one node ({placement.pinned.reason}). Use `configs` or a named volume "
                "instead of a bind mount"
            )
    return f"the placement constraints of its services match only {eligible} of {view.count(Node)} nodes"
