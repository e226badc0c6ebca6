"""Adds a task's host items (manager/scheduling/scheduler/host_items.py) to its affinity, unless a pin or a volume decides its node."""

from __future__ import annotations

from common.model import EPOCH, Node, Service, TaskSpec
from manager.scheduling.scheduler.host_items import (
    ItemRequirement,
    find_item_requirement,
    is_report_outstanding,
    list_items,
    select_required_states,
)
from manager.scheduling.scheduler.pins import NodeAffinity
from manager.state.volumes.colocation import SERVICE_LINKS, ColocationGroup, Link, find_group
from manager.state.volumes.slot_pins import find_node_with_anonymous_volumes, is_pinnable
from manager.store.base import StoreView

_GROUP_WAIT = "waiting for the nodes to report the host paths, devices and images of the services that it runs with"


def with_host_items(
    view: StoreView, service: Service, slot: int, template: TaskSpec, affinity: NodeAffinity
) -> NodeAffinity:
    if affinity.required or not is_pinnable(service.spec):
        return affinity

    if requirement := find_item_requirement(view, service, slot, template):
        affinity = affinity._replace(items=requirement, report_wait=_describe_report_wait(view, service, requirement))
        if not affinity.is_watched_node and _should_leave_last_node(view, requirement):
            affinity = affinity._replace(preferred=frozenset())
    if len(affinity.preferred) == 1:
        return affinity

    group = find_group(view, service, [*SERVICE_LINKS, Link.LOOPBACK, Link.SOCKET, Link.MONITOR])
    if affinity.preferred:
        affinity = _prefer_items_of_neighbors(view, group, affinity)
    return _prefer_project_node(view, group, affinity)


def _describe_report_wait(view: StoreView, service: Service, requirement: ItemRequirement) -> str:
    for item in requirement.own_items:
        if is_report_outstanding(requirement.candidates, (item,)):
            return f"waiting for the nodes to report whether they have {item}"

    items = list_items(view, find_group(view, service, SERVICE_LINKS).services[1:])
    return _GROUP_WAIT if is_report_outstanding(requirement.candidates, items) else ""


def _should_leave_last_node(view: StoreView, requirement: ItemRequirement) -> bool:
    """Return whether other nodes have an item that the slot's node lacks, and neither a user nor a volume has chosen that node."""
    pin = requirement.pin
    if pin is None or pin.repinned_at != EPOCH or find_node_with_anonymous_volumes(view, pin.service_name, pin.slot):
        return False
    node = view.get(Node, pin.node_id)
    return node is not None and requirement.is_known_to_lack_item(node)


def _prefer_items_of_neighbors(view: StoreView, group: ColocationGroup, affinity: NodeAffinity) -> NodeAffinity:
    """Narrow the choice for the first task of a soft-linked group to the nodes that the other members need."""
    items = list_items(view, group.services) if group.soft_links else set()
    if not items:
        return affinity

    nodes = [node for id in affinity.preferred if (node := view.get(Node, id)) and node.spec.availability == "active"]
    if not affinity.report_wait and is_report_outstanding(nodes, items):
        affinity = affinity._replace(report_wait=_GROUP_WAIT)
    requirement = ItemRequirement(None, select_required_states(items, nodes), group_items=sorted(items))
    usable = (node for node in nodes if node.status.is_in_service and requirement.accepts(node))
    ranks = {node.id: requirement.rank_node(node) for node in usable}
    best_rank = min(ranks.values(), default=None)
    best = frozenset(id for id, rank in ranks.items() if rank == best_rank)
    return affinity._replace(preferred=best or affinity.preferred)


def _prefer_project_node(view: StoreView, group: ColocationGroup, affinity: NodeAffinity) -> NodeAffinity:
    """Narrow the choice to the node of a member's optional pin, unless the items or the other members need another one."""
    placements = filter(None, (member.spec.task_template.placement for member in group.services))
    pins = (placement.pinned for placement in placements if placement.pinned and placement.pinned.optional)
    for node in filter(None, (view.get(Node, pin.node_id) for pin in pins)):
        suits_members = not affinity.preferred or node.id in affinity.preferred
        if suits_members and (affinity.items is None or affinity.items.accepts(node)):
            return affinity._replace(preferred=frozenset((node.id,)))
    return affinity
