"""Extends the affinity of a task (manager/scheduling/scheduler/pins.py) to its sidecar group (manager/state/tasks/sidecars.py).

A sharer requires the node of its owners. It waits if they have none, or if its own data is elsewhere. For a root, the first rule
that applies wins:

1. Its own pin, or else that of another member.
2. The node of the group's volumes, which `VolumeLocalityFilter` enforces.
3. The node of another root that comes first by name.
4. A node that suits all members, preferably the one on which they run. If no node does, the root runs anyway, and the
   sharer that cannot follow reports why.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from common.compose.sidecars import list_group_owner_names
from common.model import Node, Service, Task, TaskSpec
from common.model.service import NodePin
from manager.scheduling.scheduler.filters import node_satisfies_placement
from manager.scheduling.scheduler.host_items import ItemRequirement, find_item_requirement
from manager.scheduling.scheduler.member_filter import MemberNeeds
from manager.scheduling.scheduler.pins import NodeAffinity, find_node_affinity
from manager.scheduling.scheduler.read_only_paths import find_path_requirement
from manager.state.tasks.sidecars import (
    find_current_node,
    find_owner,
    is_in_sidecar_group,
    list_live_tasks,
    list_other_members,
    with_template,
)
from manager.state.volumes.sidecar_volumes import locate_member_volumes
from manager.state.volumes.volumes import describe_nodes
from manager.store.base import StoreView


def find_task_affinity(
    view: StoreView,
    service: Service,
    slot: int,
    template: TaskSpec,
    *,
    follows_volumes: bool = False,
    assigned: Mapping[str, str] | None = None,
) -> NodeAffinity:
    """Return the affinity of the slot's next task. The parameters are those of `find_node_affinity`."""
    version = with_template(service, template)
    if not is_in_sidecar_group(view, version):
        return find_node_affinity(view, service, slot, template, follows_volumes=follows_volumes, assigned=assigned)

    follows_volumes = follows_volumes or bool(locate_member_volumes(view, version))
    own = find_node_affinity(view, service, slot, template, follows_volumes=follows_volumes, assigned=assigned)
    owners = list_group_owner_names(version.spec)
    if not owners:
        return _place_root(view, version, slot, own, assigned or {}, follows_volumes=follows_volumes)

    affinity = _follow_owners(view, owners, own, assigned or {})
    if follows_volumes or own.required or _has_pinned_member(view, version):
        return affinity
    return affinity._replace(items=_find_own_items(view, version, slot))


def find_first_root_task(view: StoreView, service: Service) -> tuple[Service, Task] | None:
    """Return the other member that decides the group's node, with its task."""
    roots = (member for member in list_other_members(view, service) if not list_group_owner_names(member.spec))
    for root in sorted(roots, key=lambda root: root.spec.name):
        if task := next(list_live_tasks(view, root), None):
            return root, task
    return None


def _has_pinned_member(view: StoreView, service: Service) -> bool:
    members = list_other_members(view, service)
    return any(find_node_affinity(view, each, 1, each.spec.task_template).required for each in members)


def _find_own_items(view: StoreView, sharer: Service, slot: int) -> ItemRequirement | None:
    """Return the host items for which the sharer waits until its group has moved."""
    requirement = find_item_requirement(view, sharer, slot, sharer.spec.task_template)
    if requirement is None:
        return None
    states = {item: state for item, state in requirement.states.items() if item in requirement.own_items}
    return requirement._replace(states=states)


def _follow_owners(
    view: StoreView, names: Sequence[str], own: NodeAffinity, assigned: Mapping[str, str]
) -> NodeAffinity:
    pins = [own.required] if own.required else []
    for name in names:
        owner = find_owner(view, name)
        node_id = _locate(view, owner, assigned) if owner else ""
        if not node_id:
            return NodeAffinity(
                NodePin(reason=_describe_owner_wait(view, name, owner)), follows_member=True, awaits_owner=True
            )
        pins.append(_pin_next_to(view, name, node_id))

    if len({pin.node_id for pin in pins}) > 1:
        return NodeAffinity(NodePin(reason=", but ".join(pin.reason for pin in reversed(pins))), follows_member=True)
    return NodeAffinity(pins[-1], follows_member=True)


def _locate(view: StoreView, service: Service, assigned: Mapping[str, str]) -> str:
    return find_current_node(view, service) or assigned.get(service.id, "")


def _pin_next_to(view: StoreView, name: str, node_id: str) -> NodePin:
    return NodePin(node_id=node_id, reason=f"it runs next to service {name} on {describe_nodes(view, (node_id,))}")


def _describe_owner_wait(view: StoreView, name: str, owner: Service | None) -> str:
    wait = f"waiting for service {name}, whose namespace it shares"
    if owner is None:
        return f"{wait}: that service does not exist"
    if owner.stopped:
        return f"{wait}: that service is stopped"
    if not any(list_live_tasks(view, owner)):
        return f"{wait}: that service has no task"
    return f"{wait}: that service has no node yet"


def _place_root(
    view: StoreView, root: Service, slot: int, own: NodeAffinity, assigned: Mapping[str, str], *, follows_volumes: bool
) -> NodeAffinity:
    if own.required:
        return own

    others = list_other_members(view, root)
    members = []
    for member in others:
        template = member.spec.task_template
        for each in sorted({task.slot for task in list_live_tasks(view, member)} or {1}):
            pin = find_node_affinity(view, member, each, template, follows_volumes=follows_volumes).required
            if pin and _allows_node(view, root, pin.node_id):
                reason = f"it runs next to service {member.spec.name}: {pin.reason}"
                return NodeAffinity(NodePin(node_id=pin.node_id, reason=reason))
            members.append(MemberNeeds(member, find_path_requirement(view, member, each, template)))

    if not follows_volumes and (pin := _follow_first_root(view, root, others, assigned)):
        return NodeAffinity(pin, follows_member=True)

    everyone = [MemberNeeds(root, find_path_requirement(view, root, slot, root.spec.task_template)), *members]
    suitable = {node.id for node in view.all(Node) if all(each.is_met_by(view, node) for each in everyone)}
    if not suitable:
        return own
    if own.preferred & suitable and own.is_watched_node:
        return own._replace(members=tuple(members))
    current = {find_current_node(view, member) for member in (root, *others)}
    preferred = (current & suitable) or (own.preferred & suitable)
    return NodeAffinity(preferred=frozenset(preferred), members=tuple(members))


def _follow_first_root(
    view: StoreView, root: Service, others: Sequence[Service], assigned: Mapping[str, str]
) -> NodePin | None:
    for other in sorted(others, key=lambda other: other.spec.name):
        if other.spec.name > root.spec.name or list_group_owner_names(other.spec):
            continue
        node_id = _locate(view, other, assigned)
        if node_id and _allows_node(view, root, node_id):
            return _pin_next_to(view, other.spec.name, node_id)
    return None


def _allows_node(view: StoreView, service: Service, node_id: str) -> bool:
    node = view.get(Node, node_id)
    return node is not None and node_satisfies_placement(node, service.spec.task_template)
