"""Extends a service's volumes to its sidecar group (manager/state/tasks/sidecars.py), whose members all follow them."""

from __future__ import annotations

from collections.abc import Iterable

from common.model import Service
from common.model.shared import Mount
from manager.state.tasks.sidecars import list_live_tasks, list_other_members
from manager.state.volumes.volumes import (
    awaits_volume_move,
    nodes_with_volume,
    pinned_volume_names,
    pinned_volume_sources,
)
from manager.store.base import StoreView


def locate_member_volumes(view: StoreView, service: Service) -> dict[str, frozenset[str]]:
    """Return the `nodes_with_volume` for each existing volume of the other members."""
    locations: dict[str, frozenset[str]] = {}
    for member in list_other_members(view, service):
        names = [name for name in pinned_volume_sources(view, member) if "{{" not in name]
        for task in list_live_tasks(view, member):
            names += pinned_volume_names(view, member, task, member.spec.task_template)
        locations |= {name: ids for name in names if (ids := nodes_with_volume(view, name, member.id))}
    return locations


def awaits_member_volume_move(view: StoreView, service: Service, node_id: str) -> bool:
    """Return whether another member keeps running on the node while its data is being moved."""
    for member in list_other_members(view, service):
        tasks = (task for task in list_live_tasks(view, member) if task.node_id == node_id)
        if any(awaits_volume_move(view, member, task) for task in tasks):
            return True
    return False


def with_sidecar_members(view: StoreView, users: Iterable[tuple[Service, Mount]]) -> list[tuple[Service, Mount]]:
    """Return a volume's users, and the other members of their groups. Those get an empty mount, which applies to all slots."""
    result = [*users]
    known = {service.id for service, _ in result}
    members = {member.id: member for service, _ in result for member in list_other_members(view, service)}
    return result + [(member, Mount()) for member in members.values() if member.id not in known]
