"""Determines from a service's spec which mounts are eligible for a volume placement, that is, a primary node.

Managers decide whether they actually get one (manager/state/volumes/volumes.py). Services deployed by `shoal up` always do.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from common.model.service import ServiceMode
from common.model.shared import EMPTY_ALLOWED, EMPTY_LABEL, Mount
from common.specs.bind_mounts import mount_host_path
from common.specs.project_mounts import is_unpinned_project_file
from common.specs.volume_names import SLOT_TEMPLATE


def is_placeable_volume(mount: Mount) -> bool:
    if mount.type != "volume" or mount.anonymous or mount.external or is_shared_storage(mount):
        return False
    return not (mount.volume_options and mount.volume_options.labels.get(EMPTY_LABEL) == EMPTY_ALLOWED)


def is_shared_storage(mount: Mount) -> bool:
    """Return whether the volume uses a driver or driver options, which usually means storage that all nodes share."""
    driver = mount.volume_options.driver_config if mount.volume_options else None
    return driver is not None and (driver.name not in ("", "local") or bool(driver.options))


def find_network_storage(mount: Mount) -> str:
    """Return the device or name of a volume that every node mounts from the same server, or ""."""
    driver = mount.volume_options.driver_config if mount.volume_options else None
    if driver is None or not is_shared_storage(mount) or mount_host_path(mount):
        return ""
    if driver.name not in ("", "local"):
        return mount.source
    device = driver.options.get("device", "")
    is_node_local = driver.options.get("type") in ("tmpfs", "ramfs", "overlay") or device.startswith("/dev/")
    return "" if is_node_local else device


def has_volume_affinity(mode: ServiceMode, mount: Mount) -> bool:
    """Return whether tasks can be scheduled to the volume's node. Global services have separate data on every node.

    A project's config file gains affinity only when the application changes it, which the spec does not show.
    """
    return is_placeable_volume(mount) and not is_global(mode) and not is_unpinned_project_file(mount)


def is_global(mode: ServiceMode) -> bool:
    return mode.global_ is not None or mode.global_job is not None


def single_writer_mounts(mode: ServiceMode, mounts: Iterable[Mount]) -> Iterator[Mount]:
    """Yield the mounts that a task and its replacement would both write to. A placement on any of them rules out start-first."""
    # A name with any template other than the slot differs for each task.
    stable = (mount for mount in mounts if "{{" not in SLOT_TEMPLATE.sub("", mount.source))
    return (mount for mount in stable if not mount.read_only and has_volume_affinity(mode, mount))
