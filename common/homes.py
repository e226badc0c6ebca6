"""Which of a service's mounts are of volumes that can have a home, as far as its spec tells. Whether they have one is the managers' word
(manager/state/homes.py): for all services of `shoal up`, they do."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from common.model.service import ServiceMode
from common.model.shared import EMPTY_ALLOWED, EMPTY_LABEL, Mount
from common.volumelabels import SLOT_TEMPLATE


def is_placeable(mount: Mount) -> bool:
    if mount.type != "volume" or mount.anonymous or mount.external or is_shared_storage(mount):
        return False
    return not (mount.volume_options and mount.volume_options.labels.get(EMPTY_LABEL) == EMPTY_ALLOWED)


def is_shared_storage(mount: Mount) -> bool:
    """What a driver's options lead to is the same on all nodes, as a rule."""
    driver = mount.volume_options.driver_config if mount.volume_options else None
    return driver is not None and (driver.name not in ("", "local") or bool(driver.options))


def has_volume_affinity(mode: ServiceMode, mount: Mount) -> bool:
    """Whether tasks can go where the volume is. Global services have data on each node."""
    return is_placeable(mount) and not (mode.global_ or mode.global_job)


def single_writer_mounts(mode: ServiceMode, mounts: Iterable[Mount]) -> Iterator[Mount]:
    """Those that a new task and the one before it would both write to: start-first cannot be where one of them has a home."""
    lasting = (
        mount for mount in mounts if "{{" not in SLOT_TEMPLATE.sub("", mount.source)
    )  # others are new for each task
    return (mount for mount in lasting if not mount.read_only and has_volume_affinity(mode, mount))
