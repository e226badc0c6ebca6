"""Deletes a stack's unused leftover networks, secrets and configs, and deletes the stack once it has no services.

A Volume object is a request to remove the volumes of that name from all nodes. The object is deleted when every node has confirmed the
removal, or when a service uses the name again. The request for a preview's data is never canceled, and lasts as long as its record.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from common.compose.names import STACK_LABEL, anonymous_volume_pattern
from common.model import Config, Network, Node, Preview, Secret, Service, Stack, StackVariables, Task, Volume
from common.preview_data import read_preview_id
from manager.loops.base import Requeue, TaskEvent
from manager.state.references import ReferenceReason, find_references, referencing_services
from manager.state.tasks.slots import task_lifecycle_changed
from manager.store.base import Change, DeleteObject, ObjectChange, PutObject, StoreView


class StackGarbageCollector:
    """Keys are "objects", for everything pending deletion, and "stack:<name>"."""

    name = "leaving"
    serial = False
    kinds = (Service, TaskEvent.LIFECYCLE, Node, Network, Secret, Config, Volume)

    def keys(self, change: ObjectChange) -> Iterable[str]:
        before, after = change.before, change.after
        match change.object:
            case Service() as service:
                stack = service.spec.labels.get(STACK_LABEL, "")
                return ("objects", f"stack:{stack}") if after is None and stack else ("objects",)
            case Task():
                return ("objects",) if task_lifecycle_changed(change) else ()
            case Node():
                same = (
                    isinstance(before, Node)
                    and isinstance(after, Node)
                    and _relevant_node_fields(before) == _relevant_node_fields(after)
                )
                return () if same else ("objects",)
            case Volume():
                return ("objects",) if after is not None else ()
            case Network() | Secret() | Config() as object:
                return ("objects",) if after is not None and object.pending_delete else ()
        return ()

    def start(self, view: StoreView) -> Iterable[str]:
        return ("objects", *(f"stack:{stack.spec.name}" for stack in view.all(Stack)))

    def reconcile(self, view: StoreView, key: str) -> list[Change | Requeue]:
        _, _, stack = key.partition(":")
        if stack:
            if view.find(Service, "stack", stack):
                return []
            records = view.find(Stack, "name", stack)
            # no revisions: awaiting its first GitOps sync
            return [change for record in records if record.revisions for change in _delete_stack(view, record)]
        networks = [n for n in view.find(Network, "pending_delete", "true") if not _is_network_needed(view, n)]
        secrets = [s for s in view.find(Secret, "pending_delete", "true") if not find_references(view, "secret", s.id)]
        configs = [c for c in view.find(Config, "pending_delete", "true") if not find_references(view, "config", c.id)]
        volumes = [volume for volume in view.all(Volume) if _is_removal_finished(view, volume)]
        return [
            *map(DeleteObject, networks),
            *map(DeleteObject, secrets),
            *map(DeleteObject, configs),
            *map(DeleteObject, volumes),
        ]


def _delete_stack(view: StoreView, stack: Stack) -> Iterator[Change]:
    """Also replace an older copy of the data's writers, which would become current (manager/stacks/deploys/data_writers.py)."""
    yield DeleteObject(stack)
    for variables in view.find(StackVariables, "name", stack.spec.name):
        is_outdated = 0 < variables.data_writers.generation < stack.data_writers.generation
        if is_outdated and variables.spec.name == stack.spec.name:
            yield PutObject(replace(variables, data_writers=stack.data_writers))


def _is_network_needed(view: StoreView, network: Network) -> bool:
    """Return whether the network is in use, or an unfinished update could still roll back to it.

    After that, its subnet is released. A stack rollback recreates the network.
    """
    references = find_references(view, "network", network.id)
    updates = (service.update_status for service in referencing_services(references, ReferenceReason.ROLLBACK))
    return any(reference.is_active for reference in references) or any(
        update and update.state in ("updating", "paused") for update in updates
    )


def _relevant_node_fields(node: Node) -> object:
    return node.attached_containers, node.description.removed_volumes


def _is_removal_finished(view: StoreView, volume: Volume) -> bool:
    removed = all(volume.id in node.description.removed_volumes for node in view.all(Node))
    if preview_id := read_preview_id(volume.spec.labels):
        return removed and view.get(Preview, preview_id) is None
    stack = volume.spec.labels.get(STACK_LABEL, "")
    if volume.spec.name == anonymous_volume_pattern(stack):
        return removed or any(not service.pending_delete for service in view.find(Service, "stack", stack))
    references = find_references(view, "volume", volume.spec.name)
    return removed or any(reference.reason is ReferenceReason.SPEC for reference in references)
