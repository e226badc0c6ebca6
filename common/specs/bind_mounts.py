"""Finds the host directories in which a service may keep data."""

from __future__ import annotations

from common.model import TaskSpec
from common.model.shared import Mount

# These paths give access to the host itself, and do not hold a service's data.
_SYSTEM_DIRECTORIES = ("/dev/", "/etc/", "/proc/", "/run/", "/sys/", "/var/run/")


def writable_host_paths(template: TaskSpec) -> dict[str, str]:
    """Map container paths to host paths for the writable bind mounts, including volumes that bind a host directory."""
    mounts = template.container_spec.mounts if template.container_spec else ()
    paths = {mount.target: _host_path(mount) for mount in mounts if not mount.read_only}
    return {target: path for target, path in paths.items() if _can_hold_data(path)}


def _host_path(mount: Mount) -> str:
    if mount.type == "bind":
        return mount.source
    driver = mount.volume_options.driver_config if mount.volume_options else None
    return driver.options.get("device", "") if driver and "bind" in driver.options.get("o", "").split(",") else ""


def _can_hold_data(path: str) -> bool:
    return path not in ("", "/") and not path.endswith(".sock") and not f"{path}/".startswith(_SYSTEM_DIRECTORIES)
