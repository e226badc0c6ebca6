"""Decides whether a task of a `shoal up` service may move to a node, given the host paths that it mounts read-only.

Every node reports the state of these paths (worker/agent/volumes/host_paths.py), and a slot's pin records the state on its own node.
Another node must report each path as present, and as non-empty unless it was empty. A path that was missing requires nothing.

This is the first rule of manager/scheduling/scheduler/host_items.py, and the only one that also restricts the task's volumes.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from common.model import Node, Service, SlotPin, TaskSpec
from common.model.shared import Mount
from common.model.slot_pin import PATH_EMPTY, PATH_MISSING, PATH_NON_EMPTY
from manager.scheduling.scheduler.filters import node_satisfies_placement
from manager.state.volumes.slot_pins import (
    current_slot_pin,
    describe_pinned_node,
    is_pinnable,
    read_only_local_paths,
    repin_command,
)
from manager.state.volumes.volumes import slot_of_volume
from manager.store.base import StoreView


class PathRequirement(NamedTuple):
    """Holds the `states` that a slot's read-only paths have on the node of its `pin`."""

    pin: SlotPin
    states: dict[str, str]

    def find_lacking_path(self, node: Node) -> str:
        """Return a path that keeps the task from moving to the node, or ""."""
        if node.id == self.pin.node_id:
            return ""
        for path, state in self.states.items():
            accepted = (PATH_EMPTY, PATH_NON_EMPTY) if state == PATH_EMPTY else (PATH_NON_EMPTY,)
            if node.description.host_paths.get(path) not in accepted:
                return path
        return ""

    def is_known_to_lack_path(self, node: Node) -> bool:
        """Return whether both nodes have reported a path that differs. A report is absent while a daemon starts."""
        reported = {path: state for path, state in self.states.items() if state and path in node.description.host_paths}
        return bool(self._replace(states=reported).find_lacking_path(node))

    def explain(self, view: StoreView, path: str) -> str:
        command = repin_command(view, self.pin.service_name, self.pin)
        return (
            f"read-only host path {path} is on {describe_pinned_node(view, self.pin)}: "
            f"copy it to another node, or run `{command}` to continue without it"
        )


def find_path_requirement(view: StoreView, service: Service, slot: int, template: TaskSpec) -> PathRequirement | None:
    """Return what another node needs to run the slot's next task, or None if it needs nothing."""
    paths = read_only_local_paths(view, template) if is_pinnable(service.spec) else []
    pin = current_slot_pin(view, service, slot) if paths else None
    if pin is None:
        return None

    states = {path: state for path, state in pin.read_only_paths.items() if path in paths and state != PATH_MISSING}
    requirement = PathRequirement(pin, states)
    if not states or _is_overruled_by_placement(view, requirement, template):
        return None
    return requirement


def _is_overruled_by_placement(view: StoreView, requirement: PathRequirement, template: TaskSpec) -> bool:
    """Return whether the user's placement excludes the slot's own node, and all others with the paths."""
    own = view.get(Node, requirement.pin.node_id)
    if own is None or node_satisfies_placement(own, template):
        return False
    allowed = (node for node in view.all(Node) if node_satisfies_placement(node, template))
    return all(requirement.find_lacking_path(node) for node in allowed)


def find_volume_path_requirements(
    view: StoreView, volume: str, users: Iterable[tuple[Service, Mount]]
) -> Iterator[PathRequirement]:
    """Yield the requirements of these users' tasks, which would follow the volume to another node."""
    for service, mount in users:
        slot = slot_of_volume(view, mount.source, volume)
        for pin in view.find(SlotPin, "service", service.spec.name):
            if slot not in ("", str(pin.slot)):
                continue
            if requirement := find_path_requirement(view, service, pin.slot, service.spec.task_template):
                yield requirement
