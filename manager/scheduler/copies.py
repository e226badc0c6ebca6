"""Which nodes have copies of a volume, and which one may be its next home. Pure functions of a view.

A copy stays where it is as long as its node does, and is wanted there until enough others have what it has.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Iterator, Sequence
from datetime import datetime, timedelta

from common.model import EPOCH, Node, VolumeHome, VolumeState
from common.model.beyond import HOMES
from common.sizes import size
from manager.scheduler.filters import node_allows
from manager.scheduler.placement import label_of, preferences
from manager.state.homes import is_ready, party, users
from manager.state.lookup import node_name, several
from manager.store.base import View

PATIENCE = timedelta(minutes=15)  # until what a node has that is down is made up for elsewhere


def may_hold(node: Node | None) -> bool:
    """Whether volumes may come to the node."""
    return (
        node is not None
        and (node.status.state, node.spec.availability) == ("ready", "active")
        and HOMES in node.description.task_fields
    )


def fits(view: View, home: VolumeHome, node: Node) -> bool:
    """Whether the services that use the volume may run on the node, as far as they say."""
    return all(node_allows(node, service.spec.task_template) for service, _ in users(view, home.spec.name))


def has_room(home: VolumeHome, node: Node) -> bool:
    """As far as nodes tell. What the node has of the volume needs none."""
    there, room = home.states.get(node.id, VolumeState()).size, node.description.room
    return room is None or (room > 0 and room + there >= size_of(home))


def size_of(home: VolumeHome) -> int:
    """In bytes, 0 as long as nobody knows."""
    own = home.states.get(home.node_id, VolumeState()).size
    return own or max((state.size for state in home.states.values()), default=0)


def no_place(view: View, home: VolumeHome) -> str:
    """Why fewer nodes than wanted are to have copies; "" where there are enough."""
    if len(home.copies) >= home.spec.copies:
        return ""
    found: dict[str, list[str]] = {}
    for node in sorted(view.all(Node), key=node_name):
        if node.id != home.node_id and node.id not in home.copies:
            found.setdefault(_obstacle(view, home, node), []).append(node_name(node))
    if not found:
        return "there is no other node for a copy"
    return f"no other node can have a copy: {'; '.join(f'{why}: {several(names)}' for why, names in found.items())}"


def _obstacle(view: View, home: VolumeHome, node: Node) -> str:
    if node.status.state != "ready":
        return "not ready"
    if not may_hold(node):
        return "takes no tasks" if node.spec.availability != "active" else "of an earlier release"
    if not fits(view, home, node):
        return "not for its services"
    return "chosen soon" if has_room(home, node) else f"too little free space for {size(size_of(home), 3)}"


def has_current(home: VolumeHome, node_id: str) -> bool:
    """Whether the node has a copy of what the present home has, if not the newest."""
    state = home.states.get(node_id)
    return state is not None and state.taken != EPOCH and state.number == home.number


def copy_nodes(view: View, home: VolumeHome, preferred: Container[str]) -> list[str]:
    """Return the IDs of the nodes that should hold replicas, including `home.moving`.

    `preferred` holds the IDs of the nodes with replicas of colocated volumes.
    """
    there = [id for id in home.copies if id != home.node_id and view.get(Node, id) is not None]
    if not is_ready(view, home.node_id):
        return there  # one of them may have to take its place
    count = home.spec.copies
    good = sorted((id for id in there if _stays(view, home, id)), key=lambda id: (not has_current(home, id), id))
    new = [node.id for node in _ranked(view, home, good, preferred)[: count - len(good)]] if len(good) < count else []
    wanted = [*good[:count], *new]
    if len(wanted) < count or not all(has_current(home, id) for id in wanted):
        wanted += [id for id in there if has_current(home, id)]
    return sorted({*wanted, home.moving} - {""})


def missed_at(view: View, home: VolumeHome) -> datetime | None:
    """When to look again: as the next copy counts no more then unless its node comes back, or another node may have one instead of a full
    disk. None where neither is in sight."""
    nodes = [node for id in home.copies if (node := view.get(Node, id))]
    dues = [node.updated_at + PATIENCE for node in nodes if node.status.state != "ready"]
    dues += [view.now + PATIENCE for node in nodes if node.description.room == 0]
    return min((due for due in dues if due > view.now), default=None)


def next_home(view: View, homes: Sequence[VolumeHome]) -> str:
    """The id of the node to which these volumes move best: where the largest one is, else another one, else where there is a copy; ""
    where none will do."""
    homes = sorted(homes, key=size_of, reverse=True)
    own = (view.get(Node, home.node_id) for home in homes)
    preferred = {id for other in party(view, homes[0]) if other is not homes[0] for id in other.copies}
    for node in (*(node for node in own if node and may_hold(node)), *_ranked(view, homes[0], (), preferred)):
        if all(fits(view, home, node) and (home.node_id == node.id or has_room(home, node)) for home in homes):
            return node.id
    return ""


def newest(view: View, home: VolumeHome) -> Iterator[Node]:
    """The nodes with copies that may take the home's place, that with the newest data first."""
    copies = {id: state for id, state in home.states.items() if id != home.node_id and state.taken != EPOCH}
    for id in sorted(copies, key=lambda id: (copies[id].number, copies[id].taken, id), reverse=True):
        if (node := view.get(Node, id)) is not None and fits(view, home, node):
            yield node


def _stays(view: View, home: VolumeHome, id: str) -> bool:
    node = view.get(Node, id)
    if node is None or node.spec.availability == "drain" or node.description.room == 0 or not fits(view, home, node):
        return False
    return node.status.state == "ready" or view.now < node.updated_at + PATIENCE


def _ranked(view: View, home: VolumeHome, taken: Iterable[str], preferred: Container[str]) -> list[Node]:
    """Nodes that may have the volume, the best first: those that have it already, then those without trouble, then with copies of
    what its tasks need, too, then in other places than the home and the copies, by what services spread over, then with older data, of
    which most is the same, then with few volumes."""
    apart = {home.node_id, *taken}
    others = (node for node in view.all(Node) if node.id not in apart and may_hold(node))
    able = [node for node in others if has_room(home, node) and fits(view, home, node)]
    near_by = [node for id in apart if (node := view.get(Node, id))]
    specs = [service.spec.task_template for service, _ in users(view, home.spec.name)]
    labels = {label for spec in specs for label in preferences(spec)}

    def rank(node: Node) -> tuple[bool, bool, bool, int, bool, int, str]:
        state = home.states.get(node.id)
        near = sum(label_of(node, label) == label_of(other, label) for label in labels for other in near_by)
        many = view.size(VolumeHome, "node", node.id)
        is_new, has_trouble = state is None or not state.number, bool(state and state.trouble)
        return not has_current(home, node.id), has_trouble, node.id not in preferred, near, is_new, many, node.id

    return sorted(able, key=rank)
