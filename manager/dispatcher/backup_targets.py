"""Decides which nodes receive a backup target.

A node that holds the primary or a replica of a volume receives that volume's target, including the credentials and the key. So does
the node that maintains a node-hosted repository. The repository's other hosts receive the target without credentials or key.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator

from msgspec.structs import replace

from common.model import BackupTarget, Node, Target, VolumePlacement
from manager.state.backups.backup_targets import (
    backup_repository_nodes,
    find_backup_target,
    unseal_backup_target,
    volumes_using_backup_target,
)
from manager.store.base import ObjectChange, StoreView


def backup_target_for_node(
    view: StoreView,
    name: str,
    placements: Iterable[VolumePlacement],
    node_id: str,
    unseal: Callable[[str, bytes], bytes],
) -> Target | None:
    """Return the target as it is sent to a node, or None if it is not needed there. `placements` are the node's placements."""
    if (target := find_backup_target(view, name)) is None:
        return None
    hosts = [host.node_id for host in backup_repository_nodes(view, target.spec)]
    backs_up = any(node_id in (p.primary, *p.replicas) and name in backup_targets_of_placements(p) for p in placements)
    if not (backs_up or node_id in hosts):
        return None
    unsealed = unseal_backup_target(view, unseal, target)
    if node_id in hosts[:1]:
        plans = ((p.spec.name, p.spec.backup) for p in volumes_using_backup_target(view, name))
        return replace(unsealed, keep={volume: plan.keep for volume, plan in plans if plan and plan.keep})
    return unsealed if backs_up else replace(unsealed, key="", environment={})


def backup_targets_of_placements(*placements: VolumePlacement | None) -> Iterable[str]:
    return [p.spec.backup.to for p in placements if p and p.spec.backup]


def affected_backup_targets(view: StoreView, change: ObjectChange) -> Iterator[str]:
    """Yield the names of the targets to mark dirty on all nodes. Sending a placement marks its own target separately."""
    versions = change.before, change.after
    match change.object:
        case BackupTarget(spec=spec):
            yield spec.name
        case VolumePlacement():
            before, after = (obj if isinstance(obj, VolumePlacement) else None for obj in versions)
            if (before and before.spec.backup) != (after and after.spec.backup):
                yield from backup_targets_of_placements(before, after)
        case Node(id=id):
            addresses = {
                (obj.description.hostname, obj.description.peer_address) if isinstance(obj, Node) else None
                for obj in versions
            }
            if len(addresses) > 1:
                yield from (obj.spec.name for obj in view.all(BackupTarget) if id in obj.spec.repository)
