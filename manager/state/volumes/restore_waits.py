"""Decides which volumes wait for a user once a node is removed with their only copy, and describes how to end that wait.

Every volume that had data waits. A volume that holds only project files has none: the removal clears its lineage
(manager/state/volumes/reproducible.py). The wait is a conflict (manager/state/volumes/volume_lineage.py), so no task starts on an empty
volume, and no schedule backs one up.
"""

from __future__ import annotations

from collections.abc import Collection

from common.model import EPOCH, Node, Service, VolumePlacement
from common.model.shared import Mount
from common.specs.volume_names import matches_mount_source
from manager.state.constraints import parse_constraint
from manager.state.lookup import unique_node_name
from manager.store.base import StoreView
from manager.store.indices import TEMPLATE_KEY


def needs_restore_if_lost(view: StoreView, placement: VolumePlacement) -> bool:
    """Return whether the volume must not start empty. One that belongs to a slot may, because the other members have its data."""
    has_data = bool(placement.lineage or placement.chosen) and not placement.pending_removal
    if not has_data or placement.spec.reprovision or placement.owner or _was_abandoned_before_upgrade(view, placement):
        return False
    mounts = (mount for service in view.find(Service, "volume", TEMPLATE_KEY) for mount in _volume_mounts(service))
    templates = (mount.source for mount in mounts if TEMPLATE_KEY in mount.source)
    return not any(matches_mount_source(template, placement.spec.name) for template in templates)


def _was_abandoned_before_upgrade(view: StoreView, placement: VolumePlacement) -> bool:
    """Return whether a release before 0.9.0 removed the primary, and announced an empty start because there was no backup schedule."""
    is_removed = view.get(Node, placement.primary) is None
    return is_removed and placement.removed_primary != placement.primary and placement.spec.backup is None


def describe_restore_wait(view: StoreView, placement: VolumePlacement, leaving: Collection[str] = ()) -> str:
    """Return a clause with the commands that end the wait. They name none of the nodes whose IDs are in `leaving`."""
    name = placement.spec.name
    node = _suggest_node(view, name, leaving)
    restore = f"`shoal volume restore {name} --on {node}`"
    choose = f"`shoal volume choose {name} {node} --empty`"
    if all(service.pending_delete for service in view.find(Service, "volume", name)):
        source = " --from TARGET" if placement.backed_up_at == EPOCH else ""
        return (
            f"no service mounts it, so an admin can delete it with `shoal volume rm --cluster {name}`, or restore a "
            f"backup with `shoal volume restore {name}{source} --on {node}`"
        )
    if placement.backed_up_at == EPOCH:
        return (
            f"its tasks wait until an admin runs {choose} to start without data, or restores a backup with "
            f"`shoal volume restore {name} --from TARGET --on {node}`, although no scheduled one is known"
        )
    return f"its tasks wait until an admin runs {restore}, or {choose} to start without data"


def _suggest_node(view: StoreView, name: str, leaving: Collection[str]) -> str:
    """Name a node that can run the volume's services, preferably with their other volumes. Return a placeholder if there is none."""
    services = view.find(Service, "volume", name)
    sources = {mount.source for service in services for mount in _volume_mounts(service)}
    primaries = {other.primary for source in sources for other in view.find(VolumePlacement, "name", source)}
    nodes = [
        node
        for node in view.all(Node)
        if node.id not in leaving and node.status.is_reachable and node.spec.availability == "active"
        if all(_satisfies_constraints(node, service) for service in services)
    ]
    if not nodes:
        return "NODE"

    def rank(node: Node) -> tuple[bool, bool, str]:
        has_namesake = name in (node.description.volumes or ())
        return has_namesake, node.id not in primaries, node.id

    return unique_node_name(view, min(nodes, key=rank))


def _volume_mounts(service: Service) -> list[Mount]:
    container = service.spec.task_template.container_spec
    return [mount for mount in (container.mounts if container else ()) if mount.type == "volume"]


def _satisfies_constraints(node: Node, service: Service) -> bool:
    placement = service.spec.task_template.placement
    return all(parse_constraint(text).allows(node) for text in (placement.constraints if placement else ()))
