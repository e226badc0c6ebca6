"""What older versions of the Engine API mean by a container's options, in the words of the newest."""

from __future__ import annotations

from collections.abc import Collection, Iterator

from aiohttp import web
from msgspec.structs import replace

from common.errors import InvalidArgument
from common.model.container import HostConfig, NetworkingConfig, PortBinding
from common.model.shared import Mount
from worker.api.versions.asked import request_version
from worker.engine.lifecycle.update import PER_DEVICE_FIELDS, UpdateRequest
from worker.runtime.cgroups import cgroup_hierarchies


def upgrade_host_config(request: web.Request, host: HostConfig) -> HostConfig:
    """The options as the client's version means them."""
    asked = request_version(request)
    if asked < (1, 25):  # the client removes the container itself, and misses it where it is gone
        host = replace(host, auto_remove=False)
    if asked < (1, 40):
        host = replace(host, ipc_mode=host.ipc_mode or "shareable")
    if asked < (1, 41) and cgroup_hierarchies().version == 1:
        host = replace(host, cgroupns_mode=host.cgroupns_mode or "host")
    if asked < (1, 42):
        host = replace(host, console_size=[0, 0], mounts=[_drop_unrelated_options(mount) for mount in host.mounts])
    if asked < (1, 53):  # a port without bindings was published on a free one
        host = replace(
            host, port_bindings={port: found or [PortBinding()] for port, found in host.port_bindings.items()}
        )
    return host


def check_version_support(request: web.Request, host: HostConfig, networking: NetworkingConfig) -> None:
    """Refuse what newer versions brought and must not be passed over in silence, as Docker does. Raises InvalidArgument."""
    if len(networking.endpoints_config) > 1 and request_version(request) < (1, 44):
        names = ", ".join(networking.endpoints_config)
        raise InvalidArgument(
            f"Container cannot be created with multiple network endpoints: {names}: that needs API v1.44 or newer"
        )
    for minor, what in (found for mount in host.mounts for found in _versioned_mount_options(mount)):
        if request_version(request) < (1, minor):
            raise InvalidArgument(f"{what} needs API v1.{minor} or newer")


def _versioned_mount_options(mount: Mount) -> Iterator[tuple[int, str]]:
    """What came with a later version, the minor number of which is given."""
    if mount.bind_options and mount.bind_options.read_only_force_recursive:
        yield 44, "BindOptions.ReadOnlyForceRecursive"
    if mount.volume_options and mount.volume_options.subpath:
        yield 45, "VolumeOptions.Subpath"
    if mount.type == "image":
        yield 48, 'Mount type "Image"'


def apply_top_level_runtime(
    host: HostConfig, beside: str | None, known: Collection[str]
) -> tuple[HostConfig, list[str]]:
    """The options with the runtime that the client named beside them, and warnings. Docker does not see it there, so one that is not
    `known` must not fail."""
    if not beside or host.runtime:
        return host, []
    if beside not in known:
        return host, [f"runtime {beside!r} is ignored: this node has {', '.join(known)}"]
    return replace(host, runtime=beside), []


def is_read_only_non_recursive(request: web.Request) -> bool:
    """Whether what is mounted below a read-only bind stays writable."""
    return request_version(request) < (1, 44)


def upgrade_update_request(request: web.Request, wanted: UpdateRequest) -> UpdateRequest:
    """Limits that did not count yet are left out."""
    asked = request_version(request)
    if asked < (1, 40):
        wanted = replace(wanted, pids_limit=None)
    return replace(wanted, **dict.fromkeys(PER_DEVICE_FIELDS)) if asked < (1, 55) else wanted


def _drop_unrelated_options(mount: Mount) -> Mount:
    """Options for another type of mount said nothing."""
    return replace(
        mount,
        bind_options=mount.bind_options if mount.type == "bind" else None,
        volume_options=mount.volume_options if mount.type == "volume" else None,
        tmpfs_options=mount.tmpfs_options if mount.type == "tmpfs" else None,
    )
