"""Keeps a service with its anonymous volumes when `shoal up` takes it over from Swarm's behavior.

Nodes do not report the anonymous volumes of a Swarm task, so nothing pins its slot. The next task inherits them only on the same node.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from msgspec.structs import replace

from common.compose.service_names import compose_service_key
from common.model import ContainerSpec, Service
from manager.stacks.services.renames import stack_services_by_id
from manager.state.volumes.slot_pins import current_slot_pins, is_pinnable, new_slot_pin, pin_id
from manager.store.base import Change, PutObject, StoreView


def record_swarm_task_nodes(
    view: StoreView, planned: StoreView, stack: str, image_volumes: Mapping[str, Sequence[str]]
) -> Iterator[Change]:
    """Store the pins of such services, so that each slot prefers its node. `image_volumes` omits the images that are unknown."""
    for service in stack_services_by_id(planned, stack).values():
        old = view.get(Service, service.id)
        if old is None or is_pinnable(old.spec) or not _may_have_anonymous_volumes(service, image_volumes):
            continue
        for pin in current_slot_pins(planned, service):
            if not pin.id:  # the control loop adds what the slot keeps on the node
                empty = new_slot_pin(service, pin.slot)
                yield PutObject(replace(empty, id=pin_id(pin.spec.name), node_id=pin.node_id, node_name=pin.node_name))


def _may_have_anonymous_volumes(service: Service, image_volumes: Mapping[str, Sequence[str]]) -> bool:
    container = service.spec.task_template.container_spec or ContainerSpec()
    declared = image_volumes.get(compose_service_key(service.spec.name, service.spec.labels))
    return declared is None or bool(declared) or any(mount.anonymous for mount in container.mounts)
