"""Finds the host directories in which a service may keep data."""

from __future__ import annotations

import posixpath
from collections.abc import Collection, Iterable
from typing import TYPE_CHECKING

if TYPE_CHECKING:  # `up` uses this module, and must not load the model
    from common.model import TaskSpec
    from common.model.shared import Mount

# These paths, and everything below them, give access to the host itself and do not hold a service's data. Many files mount them
# without `:ro`.
_SYSTEM_PATHS = (
    "/dev", "/proc", "/run", "/sys", "/var/run", "/lib/modules", "/usr/lib/modules", "/usr/share/zoneinfo", "/tmp/.X11-unix",
    "/etc/localtime", "/etc/timezone", "/etc/hosts", "/etc/hostname", "/etc/resolv.conf", "/etc/passwd", "/etc/group",
    "/etc/machine-id", "/etc/os-release", "/etc/ssl/certs",
)  # fmt: skip
_PROGRAM_DIRECTORIES = ("/bin", "/lib", "/lib64", "/sbin", "/usr", "/usr/bin", "/usr/lib")  # every node has its own
_DATA_IN_SYSTEM_PATHS = ("/dev/shm/", "/run/media/")
_MONITORED_PATHS = ("/", "/proc", "/run", "/var/run")


def writable_host_paths(template: TaskSpec) -> dict[str, str]:
    """Map container paths to host paths for the writable bind mounts, including volumes that bind a host directory."""
    mounts = template.container_spec.mounts if template.container_spec else ()
    paths = {mount.target: mount_host_path(mount) for mount in mounts if not mount.read_only}
    return {target: path for target, path in paths.items() if can_hold_data(path)}


def mounted_host_paths(template: TaskSpec) -> list[str]:
    """Return the host paths that can hold data, including those that are mounted read-only."""
    mounts = template.container_spec.mounts if template.container_spec else ()
    return [*dict.fromkeys(filter(can_hold_data, map(mount_host_path, mounts)))]


def read_only_host_paths(template: TaskSpec) -> list[str]:
    """Return the host paths that the task only reads, and that other nodes may lack."""
    excluded = {*writable_host_paths(template).values(), *_PROGRAM_DIRECTORIES}
    return [path for path in mounted_host_paths(template) if path not in excluded]


def reported_host_paths(template: TaskSpec) -> list[str]:
    """Return the read-only host paths whose state the nodes report. A templated path differs for each task."""
    return [path for path in read_only_host_paths(template) if "{{" not in path]


def monitors_host(template: TaskSpec) -> bool:
    """Return whether the task mounts a whole directory that shows its node's disks, processes or containers."""
    mounts = template.container_spec.mounts if template.container_spec else ()
    return any(mount_host_path(mount) in _MONITORED_PATHS for mount in mounts)


def is_within(path: str, directories: Iterable[str]) -> bool:
    """Return whether `path` is one of the directories or lies below one."""
    return any(f"{path}/".startswith(f"{directory.rstrip('/')}/") for directory in directories)


def paths_overlap(path: str, others: Collection[str]) -> bool:
    return path in others or any(is_within(path, (other,)) or is_within(other, (path,)) for other in others)


def parent_directories(path: str) -> list[str]:
    """Return the directories above an absolute path, except for the root."""
    parts = path.split("/")
    return ["/".join(parts[:count]) for count in range(2, len(parts))]


def normalize_host_path(path: str) -> str:
    return "/" + posixpath.normpath(path).lstrip("/") if path.startswith("/") else path


def mount_host_path(mount: Mount) -> str:
    if mount.type == "bind":
        return normalize_host_path(mount.source)
    driver = mount.volume_options.driver_config if mount.volume_options else None
    if driver is None or {"bind", "rbind"}.isdisjoint(driver.options.get("o", "").split(",")):
        return ""
    return normalize_host_path(driver.options.get("device", ""))


def can_hold_data(path: str) -> bool:
    if path in ("", "/", "/etc") or path.endswith(".sock"):
        return False
    return path.startswith(_DATA_IN_SYSTEM_PATHS) or not is_within(path, _SYSTEM_PATHS)
