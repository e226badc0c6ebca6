"""Selects the nodes for a volume's replicas and the candidates for its next primary, as pure functions of a view.

A replica stays on its node while that node remains suitable. After that, it is kept until enough other replicas are current.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Iterator, Sequence
from datetime import datetime, timedelta

from common.model import EPOCH, Node, VolumeHome, VolumeState
from common.model.feature_gates import VOLUME_PLACEMENTS
from common.text.sizes import format_size
from manager.scheduling.scheduler.filters import node_allows
from manager.scheduling.scheduler.placement import node_label_value, spread_labels
from manager.state.lookup import node_name, summarize_names
from manager.state.volumes import colocated_volumes, is_node_ready, pinned_volume_users
from manager.store.base import View

DOWN_NODE_GRACE_PERIOD = timedelta(minutes=15)  # before a replica on a down node is replaced


def can_host_volumes(node: Node | None) -> bool:
    """Return whether the node is ready, active and new enough to receive volumes."""
    return (
        node is not None
        and (node.status.state, node.spec.availability) == ("ready", "active")
        and VOLUME_PLACEMENTS in node.description.task_fields
    )


def satisfies_constraints(view: View, home: VolumeHome, node: Node) -> bool:
    """Return whether the node satisfies the placement constraints of all services that use the volume."""
    return all(
        node_allows(node, service.spec.task_template) for service, _ in pinned_volume_users(view, home.spec.name)
    )


def has_free_space(home: VolumeHome, node: Node) -> bool:
    """Return whether the node's reported free space fits the volume. Data that the node already has needs no extra space."""
    there, room = home.states.get(node.id, VolumeState()).size, node.description.room
    return room is None or (room > 0 and room + there >= volume_size(home))


def volume_size(home: VolumeHome) -> int:
    """Return the volume's size in bytes, or 0 if it is unknown."""
    own = home.states.get(home.node_id, VolumeState()).size
    return own or max((state.size for state in home.states.values()), default=0)


def replica_shortage_reason(view: View, home: VolumeHome) -> str:
    """Return why the volume has fewer replica nodes than requested, or "" if it has enough."""
    if len(home.copies) >= home.spec.copies:
        return ""
    found: dict[str, list[str]] = {}
    for node in sorted(view.all(Node), key=node_name):
        if node.id != home.node_id and node.id not in home.copies:
            found.setdefault(_ineligibility_reason(view, home, node), []).append(node_name(node))
    if not found:
        return "there is no other node for a copy"
    return f"no other node can have a copy: {'; '.join(f'{why}: {summarize_names(names)}' for why, names in found.items())}"


def _ineligibility_reason(view: View, home: VolumeHome, node: Node) -> str:
    if node.status.state != "ready":
        return "not ready"
    if not can_host_volumes(node):
        return "takes no tasks" if node.spec.availability != "active" else "of an earlier release"
    if not satisfies_constraints(view, home, node):
        return "not for its services"
    return (
        "chosen soon"
        if has_free_space(home, node)
        else f"too little free space for {format_size(volume_size(home), 3)}"
    )


def has_current_replica(home: VolumeHome, node_id: str) -> bool:
    """Return whether the node has a replica from the current epoch, though not necessarily the latest snapshot."""
    state = home.states.get(node_id)
    return state is not None and state.taken != EPOCH and state.number == home.number


def select_replica_nodes(view: View, home: VolumeHome, preferred: Container[str]) -> list[str]:
    """Return the IDs of the nodes that should hold replicas, including `home.moving`.

    `preferred` holds the IDs of the nodes with replicas of colocated volumes.
    """
    there = [id for id in home.copies if id != home.node_id and view.get(Node, id) is not None]
    if not is_node_ready(view, home.node_id):
        return there  # one of them may have to be promoted
    count = home.spec.copies
    good = sorted(
        (id for id in there if _can_keep_replica(view, home, id)),
        key=lambda id: (not has_current_replica(home, id), id),
    )
    new = (
        [node.id for node in _rank_candidates(view, home, good, preferred)[: count - len(good)]]
        if len(good) < count
        else []
    )
    wanted = [*good[:count], *new]
    if len(wanted) < count or not all(has_current_replica(home, id) for id in wanted):
        wanted += [id for id in there if has_current_replica(home, id)]
    return sorted({*wanted, home.moving} - {""})


def next_replica_check(view: View, home: VolumeHome) -> datetime | None:
    """Return when to reconsider the replica nodes, because a down node's grace period expires or a node's disk is full.

    Return None otherwise.
    """
    nodes = [node for id in home.copies if (node := view.get(Node, id))]
    dues = [node.updated_at + DOWN_NODE_GRACE_PERIOD for node in nodes if node.status.state != "ready"]
    dues += [view.now + DOWN_NODE_GRACE_PERIOD for node in nodes if node.description.room == 0]
    return min((due for due in dues if due > view.now), default=None)


def select_next_primary(view: View, homes: Sequence[VolumeHome]) -> str:
    """Return the ID of the best node to move these volumes to, or "" if none fits.

    Their current primaries are preferred, largest volume first, followed by nodes that have a replica.
    """
    homes = sorted(homes, key=volume_size, reverse=True)
    own = (view.get(Node, home.node_id) for home in homes)
    preferred = {id for other in colocated_volumes(view, homes[0]) if other is not homes[0] for id in other.copies}
    for node in (
        *(node for node in own if node and can_host_volumes(node)),
        *_rank_candidates(view, homes[0], (), preferred),
    ):
        if all(
            satisfies_constraints(view, home, node) and (home.node_id == node.id or has_free_space(home, node))
            for home in homes
        ):
            return node.id
    return ""


def failover_candidates(view: View, home: VolumeHome) -> Iterator[Node]:
    """Yield the eligible nodes that have a replica, newest data first."""
    copies = {id: state for id, state in home.states.items() if id != home.node_id and state.taken != EPOCH}
    for id in sorted(copies, key=lambda id: (copies[id].number, copies[id].taken, id), reverse=True):
        if (node := view.get(Node, id)) is not None and satisfies_constraints(view, home, node):
            yield node


def _can_keep_replica(view: View, home: VolumeHome, id: str) -> bool:
    node = view.get(Node, id)
    if (
        node is None
        or node.spec.availability == "drain"
        or node.description.room == 0
        or not satisfies_constraints(view, home, node)
    ):
        return False
    return node.status.state == "ready" or view.now < node.updated_at + DOWN_NODE_GRACE_PERIOD


def _rank_candidates(view: View, home: VolumeHome, taken: Iterable[str], preferred: Container[str]) -> list[Node]:
    """Return the eligible nodes for a replica, best first. The criteria are, in order:

    1. Has a current replica.
    2. Reports no error.
    3. Has replicas of colocated volumes.
    4. Differs from the primary and the other replicas in the services' spread labels.
    5. Has older data, most of which is still valid.
    6. Has the fewest volumes.
    """
    apart = {home.node_id, *taken}
    others = (node for node in view.all(Node) if node.id not in apart and can_host_volumes(node))
    able = [node for node in others if has_free_space(home, node) and satisfies_constraints(view, home, node)]
    near_by = [node for id in apart if (node := view.get(Node, id))]
    specs = [service.spec.task_template for service, _ in pinned_volume_users(view, home.spec.name)]
    labels = {label for spec in specs for label in spread_labels(spec)}

    def rank(node: Node) -> tuple[bool, bool, bool, int, bool, int, str]:
        state = home.states.get(node.id)
        near = sum(
            node_label_value(node, label) == node_label_value(other, label) for label in labels for other in near_by
        )
        many = view.size(VolumeHome, "node", node.id)
        is_new, has_trouble = state is None or not state.number, bool(state and state.trouble)
        return (
            not has_current_replica(home, node.id),
            has_trouble,
            node.id not in preferred,
            near,
            is_new,
            many,
            node.id,
        )

    return sorted(able, key=rank)
