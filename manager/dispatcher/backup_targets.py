"""Decides which nodes receive a backup target.

The primary and the replicas of a volume with a backup plan receive its target with the credentials and the key, as does the node
that maintains a node-hosted repository. The other nodes that store that repository receive it without them.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator

from msgspec.structs import replace

from common.model import BackupTarget, Node, Target, VolumeHome
from manager.state.backup_targets import (
    find_backup_target,
    repository_nodes,
    unseal_backup_target,
    volumes_using_target,
)
from manager.store.base import ObjectChange, View


def target_for_node(
    view: View, name: str, homes: Iterable[VolumeHome], node_id: str, unseal: Callable[[str, bytes], bytes]
) -> Target | None:
    """Return the target as it is sent to a node, or None if the node does not need it.

    `homes` are the placements that the node was sent.
    """
    if (target := find_backup_target(view, name)) is None:
        return None
    keepers = [place.node_id for place in repository_nodes(view, target.spec)]
    saves = any(node_id in (home.node_id, *home.copies) and name in target_names(home) for home in homes)
    if not (saves or node_id in keepers):
        return None
    found = unseal_backup_target(view, unseal, target)
    if node_id in keepers[:1]:
        plans = ((home.spec.name, home.spec.backup) for home in volumes_using_target(view, name))
        return replace(found, keep={volume: plan.keep for volume, plan in plans if plan and plan.keep})
    return found if saves else replace(found, key="", environment={})


def target_names(*homes: VolumeHome | None) -> Iterable[str]:
    return [home.spec.backup.to for home in homes if home and home.spec.backup]


def affected_targets(view: View, changed: ObjectChange) -> Iterator[str]:
    """Yield the names of the targets to mark dirty on all nodes. Sending a placement marks its own target separately."""
    both = changed.before, changed.after
    match changed.object:
        case BackupTarget(spec=spec):
            yield spec.name
        case VolumeHome():
            before, after = (one if isinstance(one, VolumeHome) else None for one in both)
            if (before and before.spec.backup) != (after and after.spec.backup):
                yield from target_names(before, after)
        case Node(id=id):
            places = {
                (one.description.hostname, one.description.peers) if isinstance(one, Node) else None for one in both
            }
            if len(places) > 1:
                yield from (one.spec.name for one in view.all(BackupTarget) if id in one.spec.repository)
