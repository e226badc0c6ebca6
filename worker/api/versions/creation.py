"""Translates container options from older Engine API versions to their meaning in the newest."""

from __future__ import annotations

from collections.abc import Collection, Iterator

from aiohttp import web
from msgspec.structs import replace

from common.errors import InvalidArgument
from common.model.container import HostConfig, NetworkingConfig, PortBinding
from common.model.shared import Mount
from worker.api.versions.negotiation import api_version_of_request
from worker.engine.lifecycle.update import PER_DEVICE_FIELDS, ContainerUpdateRequest
from worker.runtime.cgroups import cgroup_hierarchies


def upgrade_host_config(request: web.Request, host: HostConfig) -> HostConfig:
    """Apply the defaults and semantics of the client's API version to a host config."""
    version = api_version_of_request(request)
    if version < (1, 25):  # these clients remove the container themselves
        host = replace(host, auto_remove=False)
    if version < (1, 40):
        host = replace(host, ipc_mode=host.ipc_mode or "shareable")
    if version < (1, 41) and cgroup_hierarchies().version == 1:
        host = replace(host, cgroupns_mode=host.cgroupns_mode or "host")
    if version < (1, 42):
        host = replace(host, console_size=[0, 0], mounts=[_drop_unrelated_options(mount) for mount in host.mounts])
    if version < (1, 53):  # a port without bindings was published on a random port
        host = replace(
            host, port_bindings={port: bindings or [PortBinding()] for port, bindings in host.port_bindings.items()}
        )
    if version < (1, 56):
        host = replace(host, umask=None)
    return host


def check_api_version_support(request: web.Request, host: HostConfig, networking: NetworkingConfig) -> None:
    """Raise InvalidArgument, as Docker does, if an option is too new for the client's API version and unsafe to ignore."""
    if len(networking.endpoints_config) > 1 and api_version_of_request(request) < (1, 44):
        names = ", ".join(networking.endpoints_config)
        raise InvalidArgument(
            f"Container cannot be created with multiple network endpoints: {names}: this requires API v1.44 or newer"
        )
    for minor, feature in (option for mount in host.mounts for option in _versioned_mount_options(mount)):
        if api_version_of_request(request) < (1, minor):
            raise InvalidArgument(f"{feature} requires API v1.{minor} or newer")


def _versioned_mount_options(mount: Mount) -> Iterator[tuple[int, str]]:
    """Yield (required minor version, description) for each version-dependent option that a mount uses."""
    if mount.bind_options and mount.bind_options.read_only_force_recursive:
        yield 44, "BindOptions.ReadOnlyForceRecursive"
    if mount.volume_options and mount.volume_options.subpath:
        yield 45, "VolumeOptions.Subpath"
    if mount.type == "image":
        yield 48, 'Mount type "Image"'


def apply_top_level_runtime(
    host: HostConfig, runtime: str | None, available: Collection[str]
) -> tuple[HostConfig, list[str]]:
    """Apply a runtime given at the top level of the request, and return the host config and warnings.

    Docker ignores that field, so a runtime that is not in `available` only causes a warning.
    """
    if not runtime or host.runtime:
        return host, []
    if runtime not in available:
        return host, [f"ignoring unknown runtime {runtime!r}: available runtimes are {', '.join(available)}"]
    return replace(host, runtime=runtime), []


def uses_non_recursive_ro_binds(request: web.Request) -> bool:
    """Return whether submounts of a read-only bind mount stay writable."""
    return api_version_of_request(request) < (1, 44)


def upgrade_update_request(request: web.Request, update: ContainerUpdateRequest) -> ContainerUpdateRequest:
    """Drop the limits that the client's API version did not support."""
    version = api_version_of_request(request)
    if version < (1, 40):
        update = replace(update, pids_limit=None)
    return replace(update, **dict.fromkeys(PER_DEVICE_FIELDS)) if version < (1, 55) else update


def _drop_unrelated_options(mount: Mount) -> Mount:
    """Drop options for other mount types, which older versions ignored."""
    return replace(
        mount,
        bind_options=mount.bind_options if mount.type == "bind" else None,
        volume_options=mount.volume_options if mount.type == "volume" else None,
        tmpfs_options=mount.tmpfs_options if mount.type == "tmpfs" else None,
    )
