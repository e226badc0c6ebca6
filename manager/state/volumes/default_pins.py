"""Keeps a Swarm service that was created with one replica with its volumes, although its spec does not ask for that.

Only the first slot is pinned. Replicas that are added later spread as in Swarm, and get a volume on their own node. Scaling down
removes them first. A volume that is named after a slot pins that slot.
"""

from __future__ import annotations

from common.compose.runtime_policy import runtime_policy
from common.model import Cluster, Node, Service, ServiceSpec, VolumePlacement
from common.model.shared import Mount
from common.specs.volume_names import SLOT_TEMPLATE
from common.specs.volume_placement import has_volume_affinity
from manager.state.constraints import parse_constraint
from manager.state.tasks.slots import desired_replicas
from manager.state.volumes.volume_lineage import describe_candidate_conflict, find_candidate_copies
from manager.store.base import StoreView

FIRST_SLOT = 1


def should_pin_first_slot(view: StoreView, spec: ServiceSpec) -> bool:
    """Decide `Service.pins_first_slot` for a new service."""
    is_single = spec.mode.replicated is not None and desired_replicas(spec.mode) == 1
    if not is_single or runtime_policy(spec.labels).retains_data:
        return False

    container = spec.task_template.container_spec
    names = (mount.source for mount in (container.mounts if container else ()) if has_volume_affinity(spec.mode, mount))
    return not any(_is_constrained_away_from(view, spec, name) for name in names)


def _is_constrained_away_from(view: StoreView, spec: ServiceSpec, name: str) -> bool:
    """Return whether the constraints allow only nodes other than the volume's. In Swarm, each node then has its own of that name."""
    placement = next(iter(view.find(VolumePlacement, "name", name)), None)
    if placement is None:
        locations = [_find_allowed_nodes(view, other.spec) for other in view.find(Service, "volume", name)]
    elif placement.spec.is_default and view.get(Node, placement.primary):
        locations = [{placement.primary}]
    else:
        return False

    allowed = _find_allowed_nodes(view, spec)
    return bool(allowed) and any(nodes and allowed.isdisjoint(nodes) for nodes in locations)


def _find_allowed_nodes(view: StoreView, spec: ServiceSpec) -> set[str]:
    placement = spec.task_template.placement
    constraints = [parse_constraint(text) for text in (placement.constraints if placement else ())]
    return {node.id for node in view.all(Node) if all(constraint.allows(node) for constraint in constraints)}


def may_pin_first_slot(service: Service) -> bool:
    """Return whether the first slot may have data that the others lack."""
    container = service.spec.task_template.container_spec
    mounts = container.mounts if container else ()
    return service.pins_first_slot and any(has_volume_affinity(service.spec.mode, mount) for mount in mounts)


def is_pinned_by_default(view: StoreView, service: Service, mount: Mount, slot: int = FIRST_SLOT) -> bool:
    if not service.pins_first_slot or not has_volume_affinity(service.spec.mode, mount):
        return False
    if slot != FIRST_SLOT and not SLOT_TEMPLATE.search(mount.source):
        return False
    if any(cluster.places_only_declared_volumes for cluster in view.all(Cluster)):
        return False
    return _is_on_one_disk(view, mount.source)


def _is_on_one_disk(view: StoreView, name: str) -> bool:
    """Return False if the volume was created with driver options, as for NFS, or if several nodes already have their own data."""
    placement = next(iter(view.find(VolumePlacement, "name", name)), None)
    if placement is not None:
        primary = view.get(Node, placement.primary)
        return primary is None or not _has_driver_options(primary, name)

    holders = view.find(Node, "volume", name)
    if any(_has_driver_options(node, name) for node in holders):
        return False
    return len(holders) < 2 or not describe_candidate_conflict(name, find_candidate_copies(view, name, None))


def _has_driver_options(node: Node, name: str) -> bool:
    return name in (node.description.volume_fingerprints or ())
