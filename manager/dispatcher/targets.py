"""Which nodes get a target of backups. With its accounts and key: those with a volume that is saved there by a plan, or with a copy of it,
and the one that looks after a repository on nodes' disks. Without: further nodes that keep it."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator

from msgspec.structs import replace

from common.model import BackupTarget, Node, Target, VolumeHome
from manager.state.targets import find_backup_target, repository_nodes, unseal_backup_target, volumes_using_target
from manager.store.base import ObjectChange, View


def target_for_node(
    view: View, name: str, homes: Iterable[VolumeHome], node_id: str, unseal: Callable[[str, bytes], bytes]
) -> Target | None:
    """`homes`: those that the node was told of."""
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
    """Names of targets of which nodes may have to be told anew, beside those with a volume's home."""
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
