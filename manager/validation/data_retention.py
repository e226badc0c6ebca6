"""Keeps a service with its data when a client other than `shoal up` deploys it.

Such a client drops the label of `shoal up`, and the service gets Swarm's behavior. Admission then sets RETAINS_DATA_LABEL if the
service has data, and keeps that label for as long as the service exists.
"""

from __future__ import annotations

from msgspec.structs import replace

from common.auth.caller import Caller
from common.compose.names import RETAINS_DATA_LABEL, STACK_LABEL
from common.compose.runtime_policy import runtime_policy
from common.model import Node, Service, ServiceSpec, SlotPin
from manager.state.scoped_view import caller_owns_name
from manager.state.volumes.slot_pins import describe_pin_reasons, node_local_ports
from manager.state.volumes.volumes import find_volume_placement, pinned_volume_sources, volumes_for_mount_source
from manager.store.base import StoreView


def with_retained_data(view: StoreView, spec: ServiceSpec, current: Service | None, identity: Caller) -> ServiceSpec:
    """Return `spec`, with the label if the service would otherwise lose its pins, volumes or anonymous volumes."""
    if runtime_policy(spec.labels).retains_data:
        return spec
    has_data = _may_have_retained_data(view, current.spec) if current else _mounts_placed_volume(view, spec, identity)
    return with_retention_label(spec) if has_data or has_stored_pin(view, spec) else spec


def with_retention_label(spec: ServiceSpec) -> ServiceSpec:
    return replace(spec, labels={**spec.labels, RETAINS_DATA_LABEL: "true"})


def has_stored_pin(view: StoreView, spec: ServiceSpec) -> bool:
    pins = view.find(SlotPin, "service", spec.name)
    return any(pin.stack == spec.labels.get(STACK_LABEL, "") and describe_pin_reasons(view, pin) for pin in pins)


def _may_have_retained_data(view: StoreView, old: ServiceSpec) -> bool:
    """Judge by the spec, because a pin may not be stored yet, and a service that only reads another's host path has none."""
    if not runtime_policy(old.labels).retains_data:
        return False
    if RETAINS_DATA_LABEL in old.labels or node_local_ports(old) or view.size(Node, "anonymous_volume", old.name):
        return True
    container = old.task_template.container_spec
    mounts = container.mounts if container else ()
    return any(mount.type in ("bind", "volume") for mount in mounts)


def _mounts_placed_volume(view: StoreView, spec: ServiceSpec, identity: Caller) -> bool:
    """Return whether a new service of a stack needs the label to reach a volume that has a primary, as after `shoal down`."""
    if STACK_LABEL not in spec.labels:
        return False
    retaining = Service(id="", spec=with_retention_label(spec))
    sources = {*pinned_volume_sources(view, retaining)} - {*pinned_volume_sources(view, Service(id="", spec=spec))}
    for source in sources:
        for name in volumes_for_mount_source(view, source):
            placement = find_volume_placement(view, name)
            is_declared = placement is not None and not placement.pending_removal and not placement.spec.is_default
            if is_declared and caller_owns_name(view, identity, name):
                return True
    return False
