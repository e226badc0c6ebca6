"""Keeps a service with the data in its bind mounts when its project is deployed from another machine.

The client pins a service that mounts a relative path to the node that it runs on. The same file, deployed from a second manager or
from a laptop, would therefore move the service to a new, empty directory.
"""

from __future__ import annotations

from typing import Any

from msgspec.structs import replace

from common.compose.errors import ComposeError
from common.compose.names import PINNED_NODE_KEY
from common.model import Node, Service, TaskSpec
from common.model.service import NodePin, Placement
from common.specs.bind_mounts import writable_host_paths
from manager.scheduling.scheduler.filters import node_satisfies_placement
from manager.stacks.plans.plan import DeployRejected
from manager.stacks.plans.translate import PreparedDeployment, prepare_deployment
from manager.state.lookup import node_name
from manager.state.volumes.slot_pins import current_slot_pins
from manager.store.base import StoreView


def keep_services_with_bind_mounts(view: StoreView, prepared: PreparedDeployment) -> PreparedDeployment:
    """Return `prepared` with the existing pins of services that write to host directories, and with notes about abandoned data.

    Raises DeployRejected if both the node and the directory would change, because no node then has the service's data at that path.
    """
    deployment = prepared.deployment
    existing = {service.spec.name: service for service in view.find(Service, "stack", prepared.name)}
    kept: dict[str, dict[str, Any]] = {}
    notes: list[str] = []
    for key, spec in prepared.services.items():
        if (service := existing.get(spec.name)) and (not deployment.only or key in deployment.only):
            pin, note = _choose_pin(view, key, service, spec.task_template)
            notes += [f"service {key}: {note}"] if note else []
            if pin:
                kept[key] = deployment.project["services"][key] | {
                    PINNED_NODE_KEY: {"id": pin.node_id, "reason": pin.reason}
                }
    if kept:
        project = {**deployment.project, "services": deployment.project["services"] | kept}
        repinned = prepare_deployment(prepared.name, replace(deployment, project=project))
        notes += [note for note in prepared.translated.notes if note not in repinned.translated.notes]
        prepared = repinned._replace(spared=prepared.spared)
    return prepared._replace(deployment=replace(prepared.deployment, notes=[*deployment.notes, *notes]))


def _choose_pin(view: StoreView, key: str, service: Service, new: TaskSpec) -> tuple[NodePin | None, str]:
    """Return the pin that overrides the one in `new`, if any, and a note for the user."""
    old_pin, new_pin = _pin_of(service.spec.task_template), _pin_of(new)
    old_paths, new_paths = writable_host_paths(service.spec.task_template), writable_host_paths(new)
    targets = [target for target in old_paths if target in new_paths]
    if old_pin is None or not targets:
        return None, ""
    if _was_repinned(view, service, old_pin):
        return None, ""
    changed = next((target for target in targets if old_paths[target] != new_paths[target]), "")
    if new_pin and new_pin.node_id == old_pin.node_id:
        return None, changed and f"{changed} now mounts {new_paths[changed]}; its data stays in {old_paths[changed]}"
    node, path = view.get(Node, old_pin.node_id), old_paths[changed or targets[0]]
    if node is None:
        return None, f"its data is in {path} on a node that was removed"
    location = f"{path} on node {node_name(node)}"
    if not node_satisfies_placement(node, replace(new, placement=replace(new.placement or Placement(), pinned=None))):
        return None, f"its placement moves it away from its data, which stays in {location}"
    how_to_move = f"copy the directory and run `shoal service repin {service.spec.name} NODE` first"
    if changed:
        message = (
            f"the service's data is in {location}, but this deploy would mount {new_paths[changed]} instead: deploy from "
            f"the original directory on that node. To move the service, {how_to_move}"
        )
        raise DeployRejected([ComposeError(f"services.{key}.volumes", message)])
    return old_pin, f"stays with its data in {location}. To move it, {how_to_move}"


def _was_repinned(view: StoreView, service: Service, pin: NodePin) -> bool:
    """Return whether a user has moved the service away from the node that its spec names."""
    return any(slot.host_paths and slot.node_id != pin.node_id for slot in current_slot_pins(view, service))


def _pin_of(template: TaskSpec) -> NodePin | None:
    return template.placement.pinned if template.placement else None
