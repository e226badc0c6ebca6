"""Names the request to remove a service's anonymous volumes, whose own names only their nodes know."""

from collections.abc import Mapping

from common.model import VolumeSpec

SLOTS_LABEL_PREFIX = "shoal.slots."  # followed by a node ID; the value lists its slots, separated by commas


def service_anonymous_volume_pattern(service: str) -> str:
    """Return the pattern that stands for all anonymous volumes of a service. It is never a valid volume name."""
    return f"{service}.*"


def attached_volume_pattern(service: str, service_id: str) -> str:
    """Return the pattern for the volumes that are attached to some slots."""
    return f"{service}.{service_id}.*"


def format_slot_labels(node_ids_by_slot: Mapping[str, str]) -> dict[str, str]:
    """Return the labels of a request for attached volumes."""
    slots: dict[str, list[str]] = {}
    for slot, node_id in sorted(node_ids_by_slot.items()):
        slots.setdefault(SLOTS_LABEL_PREFIX + node_id, []).append(slot)
    return {label: ",".join(values) for label, values in slots.items()}


def parse_requested_slots(request: VolumeSpec, node_id: str) -> set[str]:
    """Return the node's slots in a request for attached volumes, each as SERVICE_ID.SLOT. Other requests have none."""
    slots = request.labels.get(SLOTS_LABEL_PREFIX + node_id)
    if not slots:
        return set()
    service_id = request.name.removesuffix(".*").rpartition(".")[2]
    return {f"{service_id}.{slot}" for slot in slots.split(",")}
