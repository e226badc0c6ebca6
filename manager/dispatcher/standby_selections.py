"""Caches each service's standby nodes for all sessions, because selecting them scans the nodes."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from common.model import Node, Service, Task
from manager.scheduling.scheduler.standby_nodes import (
    STANDBY_NODE_COUNT,
    can_stand_by,
    needs_standby_nodes,
    select_standby_nodes,
    standby_rank,
)
from manager.state.images.image_waits import awaited_node_ids, find_tasks_awaiting_node
from manager.state.images.standby import standby_group
from manager.store.base import StoreView


class StandbySelections:
    """`mark_dirty` is called with a node ID and a group whose standby tasks on that node may have changed."""

    def __init__(self, mark_dirty: Callable[[str, str], None]) -> None:
        self._mark_dirty = mark_dirty
        self._selected: dict[str, list[str]] = {}  # node IDs, by service ID

    def get(self, view: StoreView, service: Service) -> Sequence[str]:
        if service.id not in self._selected and needs_standby_nodes(service):
            self._selected[service.id] = select_standby_nodes(view, service)
        return self._selected.get(service.id, ())

    def find_groups(self, view: StoreView, node_id: str) -> list[str]:
        selected = (service for service in view.all(Service) if node_id in self.get(view, service))
        awaited = (view.get(Service, task.service_id) for task in find_tasks_awaiting_node(view, node_id))
        return [standby_group(service) for service in (*selected, *awaited) if service]

    def refresh_image_wait(self, view: StoreView, before: Task | None, after: Task | None) -> None:
        for task in (before, after):
            node_ids = awaited_node_ids(task)
            if task and node_ids and (service := view.get(Service, task.service_id)):
                for node_id in node_ids:
                    self._mark_dirty(node_id, standby_group(service))

    def refresh_service(self, view: StoreView, service_id: str) -> None:
        previous = self._selected.pop(service_id, ())
        if service := view.get(Service, service_id):
            for node_id in (*previous, *self.get(view, service)):
                self._mark_dirty(node_id, standby_group(service))

    def refresh_node(self, view: StoreView, node_id: str, before: Node | None, after: Node | None) -> None:
        if not self._selected or _eligibility_fields(before) == _eligibility_fields(after):
            return
        for service_id, selected in [*self._selected.items()]:
            service = view.get(Service, service_id)
            if service is None:
                continue
            has_vacancy = len(selected) < STANDBY_NODE_COUNT
            if has_vacancy or standby_rank(service, node_id) <= standby_rank(service, selected[-1]):
                self.refresh_service(view, service_id)


def _eligibility_fields(node: Node | None) -> object:
    if node is None or not can_stand_by(node):
        return None
    description = node.description
    return node.spec, description.hostname, description.platform, description.engine, description.resources
