"""Keeps a service with the data in its bind mounts when its project is deployed from another machine.

The client pins a service that mounts a relative path to the node that it runs on. The same file, deployed from a second manager or
from a laptop, would therefore move the service to a new, empty directory. A service with an optional pin may have started on another
node, and stays there even if the project's directory gets files later.
"""

from __future__ import annotations

from typing import Any

from msgspec.structs import replace

from common.compose.errors import ComposeError
from common.compose.names import PINNED_NODE_KEY
from common.model import EPOCH, Node, Service, SlotPin, TaskSpec
from common.model.service import NodePin, Placement
from common.model.slot_pin import PATH_NON_EMPTY
from common.specs.bind_mounts import mounted_host_paths, writable_host_paths
from manager.scheduling.scheduler.filters import node_satisfies_placement
from manager.stacks.plans.plan import DeployRejected
from manager.stacks.plans.translate import PreparedDeployment, prepare_deployment
from manager.state.cluster_version import do_managers_run_release
from manager.state.lookup import node_name
from manager.state.tasks.slots import has_job_mode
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
        if deployment.only and key not in deployment.only:
            continue
        template = _with_supported_pin(view, spec.task_template)
        pin = None if template is spec.task_template else _pin_of(template)
        if service := existing.get(spec.name):
            kept_pin, note = _choose_pin(view, key, service, template)
            notes += [f"service {key}: {note}"] if note else []
            pin = kept_pin or pin
        if pin:
            entry: dict[str, Any] = {"id": pin.node_id, "reason": pin.reason}
            if pin.optional:
                entry["optional"] = True
            kept[key] = deployment.project["services"][key] | {PINNED_NODE_KEY: entry}
    if kept:
        project = {**deployment.project, "services": deployment.project["services"] | kept}
        repinned = prepare_deployment(prepared.name, replace(deployment, project=project))
        notes += [note for note in prepared.translated.notes if note not in repinned.translated.notes]
        prepared = repinned._replace(spared=prepared.spared)
    return prepared._replace(deployment=replace(prepared.deployment, notes=[*deployment.notes, *notes]))


def _with_supported_pin(view: StoreView, template: TaskSpec) -> TaskSpec:
    """Make an optional pin binding while an older manager can become the leader, which would stop a task on another node."""
    placement = template.placement or Placement()
    if placement.pinned is None or not placement.pinned.optional or do_managers_run_release(view, "0.9.0"):
        return template
    return replace(template, placement=replace(placement, pinned=replace(placement.pinned, optional=False)))


def _choose_pin(view: StoreView, key: str, service: Service, new: TaskSpec) -> tuple[NodePin | None, str]:
    """Return the pin that overrides the one in `new`, if any, and a note for the user."""
    old = service.spec.task_template
    old_pin, new_pin = _pin_of(old), _pin_of(new)
    if old_pin is None:
        return None, ""
    remote = _find_slot_on_other_node(view, service, old_pin)
    old_paths = set(mounted_host_paths(old))
    new_paths = set(mounted_host_paths(new))

    if remote and new_pin and not new_pin.optional and new_pin.node_id != remote.node_id and old_paths <= new_paths:
        node = view.get(Node, remote.node_id)
        if node and _allows_node(new, node):
            return old_pin, (
                f"stays with its host paths on node {node_name(node)}, and does not see this node's files in its bind "
                f"mounts. Copy them to that node. To move the service instead, {_describe_move(service)}"
            )

    if new_pin and new_pin.node_id == old_pin.node_id and old_paths == new_paths and has_job_mode(service):
        return (None if new_pin == old_pin else old_pin), ""  # the pin depends on files, and a change reruns the job
    if remote:
        return _keep_with_written_data(view, key, service, new, remote.node_id)
    if _was_repinned(view, service, old_pin):
        return None, ""
    return _keep_with_written_data(view, key, service, new, old_pin.node_id)


def _keep_with_written_data(
    view: StoreView, key: str, service: Service, new: TaskSpec, node_id: str
) -> tuple[NodePin | None, str]:
    """Like `_choose_pin`, for the directories that the service has written to on the node with this ID."""
    old_pin, new_pin = _pin_of(service.spec.task_template), _pin_of(new)
    old_paths, new_paths = writable_host_paths(service.spec.task_template), writable_host_paths(new)
    targets = [target for target in old_paths if target in new_paths]
    if old_pin is None or not targets:
        return None, ""
    changed = next((target for target in targets if old_paths[target] != new_paths[target]), "")
    if new_pin and new_pin.node_id in (old_pin.node_id, node_id):
        return None, changed and f"{changed} now mounts {new_paths[changed]}; its data stays in {old_paths[changed]}"

    node = view.get(Node, node_id)
    path = old_paths[changed or targets[0]]
    if node is None:
        return None, f"its data is in {path} on a node that was removed"
    location = f"{path} on node {node_name(node)}"
    if not _allows_node(new, node):
        return None, f"its placement moves it away from its data, which stays in {location}"
    if changed:
        message = (
            f"the service's data is in {location}, but this deploy would mount {new_paths[changed]} instead: deploy from "
            f"the original directory on that node. To move the service, {_describe_move(service)}"
        )
        raise DeployRejected([ComposeError(f"services.{key}.volumes", message)])
    return old_pin, f"stays with its data in {location}. To move it, {_describe_move(service)}"


def _describe_move(service: Service) -> str:
    return f"copy the directory and run `shoal service repin {service.spec.name} NODE` first"


def _allows_node(template: TaskSpec, node: Node) -> bool:
    """Return whether the placement admits the node, apart from its pin."""
    placement = replace(template.placement or Placement(), pinned=None)
    return node_satisfies_placement(node, replace(template, placement=placement))


def _find_slot_on_other_node(view: StoreView, service: Service, pin: NodePin) -> SlotPin | None:
    """Return a slot that an optional pin has let start with its host paths on another node."""
    for slot in current_slot_pins(view, service) if pin.optional else ():
        has_data = slot.host_paths or PATH_NON_EMPTY in slot.read_only_paths.values()
        if has_data and slot.node_id != pin.node_id and slot.repinned_at == EPOCH:
            return slot
    return None


def _was_repinned(view: StoreView, service: Service, pin: NodePin) -> bool:
    """Return whether a user has moved the service away from the node that its spec names."""
    return any(slot.host_paths and slot.node_id != pin.node_id for slot in current_slot_pins(view, service))


def _pin_of(template: TaskSpec) -> NodePin | None:
    return template.placement.pinned if template.placement else None
