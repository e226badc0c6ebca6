"""Warns about a slot that started with an empty host path, although another node has content there or could not be checked.

Only `shoal up` prints these warnings. The choice of node may be right, so they affect no status or alert.
"""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from common.model import Node, Service, SlotPin
from common.model.service import Placement
from common.model.slot_pin import PATH_NON_EMPTY
from manager.scheduling.scheduler.filters import node_satisfies_placement
from manager.state.lookup import node_name
from manager.state.volumes.slot_pins import current_slot_pins, without_shared_paths
from manager.state.volumes.volumes import describe_nodes
from manager.store.base import StoreView


def list_empty_path_warnings(view: StoreView, service: Service) -> Iterator[str]:
    for pin in current_slot_pins(view, service):
        for path in without_shared_paths(view, pin.possible_holders):
            if warning := _describe_empty_path(view, service, pin, path):
                yield warning


def _describe_empty_path(view: StoreView, service: Service, pin: SlotPin, path: str) -> str:
    """Return "" if the other nodes have reported since that they have no content, or if the constraints exclude them."""
    if pin.read_only_paths.get(path) == PATH_NON_EMPTY:
        return ""  # a user has provided the content

    template = service.spec.task_template
    placement = template.placement or Placement()
    unpinned = replace(template, placement=replace(placement, pinned=None))  # the user has not chosen that node
    recorded = (node for id in pin.possible_holders[path] if (node := view.get(Node, id)))
    nodes = [node for node in recorded if node_satisfies_placement(node, unpinned)]
    holders = [node for node in nodes if node.description.host_paths.get(path) == PATH_NON_EMPTY]
    unchecked = [node for node in nodes if path not in node.description.host_paths]

    name = service.spec.name
    start = f"service {name} started with an empty host path {path} on node {pin.node_name}"
    remedy = f"stop the service and move the content to node {pin.node_name}"
    if path in pin.read_only_paths:
        remedy = f"copy the content to node {pin.node_name}"

    if holders:
        return (
            f"{start}, but that path has content on {describe_nodes(view, [node.id for node in holders])}. "
            f"If the service needs it, {remedy}"
        )
    if not unchecked:
        return ""
    if node_satisfies_placement(unchecked[0], template):
        remedy = f"run `shoal service repin {name} {node_name(unchecked[0])}`"
    return (
        f"{start}, and that path could not be checked on {describe_nodes(view, [node.id for node in unchecked])}. "
        f"If the data is there, {remedy} once that node is available"
    )
