"""Keeps a service with its anonymous volumes when `shoal up` takes it over from Swarm's behavior.

Nodes do not report the anonymous volumes of a Swarm task, so nothing pins its slot. The next task inherits them only on the same node,
and only once the Swarm task has stopped. `SlotPin.swarm_task_id` enforces both.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from msgspec.structs import replace

from common.compose.service_names import compose_service_key
from common.model import ContainerSpec, Node, Service
from manager.stacks.services.renames import stack_services_by_id
from manager.state.cluster_version import check_cluster_version
from manager.state.lookup import node_name
from manager.state.volumes.slot_pins import (
    find_last_started_task,
    find_stored_pin,
    is_pinnable,
    known_slots,
    new_slot_pin,
    pin_id,
)
from manager.store.base import Change, PutObject, StoreView


def record_swarm_task_nodes(
    view: StoreView, planned: StoreView, stack: str, image_volumes: Mapping[str, Sequence[str]]
) -> Iterator[Change]:
    """Pin the slots of such services. `image_volumes` omits the images that are unknown. Raises Conflict during an upgrade."""
    for service in stack_services_by_id(planned, stack).values():
        old = view.get(Service, service.id)
        if old is None or is_pinnable(old.spec) or not _may_have_anonymous_volumes(service, image_volumes):
            continue
        for slot in known_slots(planned, service):
            stored = find_stored_pin(view, service.spec.name, slot)
            task = find_last_started_task(view, service, slot, stored)
            if task is None or task.status.has_writable_mount is False:
                continue

            check_cluster_version(
                view, "0.9.0", f"changing service {service.spec.name} from Swarm's behavior to Compose's"
            )
            pin = stored or new_slot_pin(service, slot)
            pin = replace(pin, id=pin_id(pin.spec.name), service_id=service.id, swarm_task_id=task.id)
            yield PutObject(replace(pin, node_id=task.node_id, node_name=_describe_node(view, task.node_id)))


def _describe_node(view: StoreView, node_id: str) -> str:
    node = view.get(Node, node_id)
    return node_name(node) if node else node_id


def _may_have_anonymous_volumes(service: Service, image_volumes: Mapping[str, Sequence[str]]) -> bool:
    container = service.spec.task_template.container_spec or ContainerSpec()
    declared = image_volumes.get(compose_service_key(service.spec.name, service.spec.labels))
    return declared is None or bool(declared) or any(mount.anonymous for mount in container.mounts)
