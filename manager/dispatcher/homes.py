"""Which nodes are told of a volume's home, and what: those with the volume's data, and those that are to have it."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from common.model import EPOCH, Node, Version, VolumeHome, VolumeState
from manager.store.base import ObjectChange, View
from manager.store.indices import placement_node_ids


def placement_for_node(view: View, id: str, node_id: str) -> VolumeHome | None:
    """Of what nodes themselves say, only who has a copy at all: the rest would be told again and again. With the others' addresses."""
    home = view.get(VolumeHome, id)
    if home is None or node_id not in placement_node_ids(home):
        return None
    others = (view.get(Node, other) for other in sorted({*placement_node_ids(home)} - {node_id}))
    addresses = {other.id: other.description.peers for other in others if other and other.description.peers}
    copies = {other: VolumeState(number=1) for other, state in sorted(home.states.items()) if state.taken != EPOCH}
    return replace(home, states=copies, addresses=addresses, version=Version(), updated_at=EPOCH)


def affected_nodes(changed: ObjectChange) -> set[str]:
    """Ids of the nodes that may have to be told."""
    return {
        id
        for home in (changed.before, changed.after)
        if isinstance(home, VolumeHome)
        for id in placement_node_ids(home)
    }


def placements_affected_by_node(view: View, changed: ObjectChange) -> Iterator[VolumeHome]:
    """Those for which a node's address is another one now."""
    nodes = [node for node in (changed.before, changed.after) if isinstance(node, Node)]
    if len({node.description.peers for node in nodes}) > 1:
        yield from view.find(VolumeHome, "node", changed.object.id)
