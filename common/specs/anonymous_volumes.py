"""Names the request to remove a service's anonymous volumes, whose own names only their nodes know."""

from common.model import VolumeSpec

SLOTS_LABEL = "shoal.slots"  # on a request for attached volumes: the slots, separated by commas


def service_anonymous_volume_pattern(service: str) -> str:
    """Return the pattern that stands for all anonymous volumes of a service. It is never a valid volume name."""
    return f"{service}.*"


def attached_volume_pattern(service: str, service_id: str) -> str:
    """Return the pattern for the volumes that are attached to some slots. On nodes of 0.5.0 or earlier, it matches nothing."""
    return f"{service}.{service_id}.*"


def parse_requested_slots(request: VolumeSpec) -> set[str]:
    """Return each slot of a request for attached volumes as SERVICE_ID.SLOT. Other requests have none."""
    if SLOTS_LABEL not in request.labels:
        return set()
    service_id = request.name.removesuffix(".*").rpartition(".")[2]
    return {f"{service_id}.{slot}" for slot in request.labels[SLOTS_LABEL].split(",")}
