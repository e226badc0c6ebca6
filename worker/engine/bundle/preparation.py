"""Prepares the root file system, sandbox, volumes and bundle for a start, and creates the container in the runtime."""

from __future__ import annotations

import os
import platform
from contextlib import suppress
from functools import lru_cache
from pathlib import Path
from typing import Any

import msgspec

from common.errors import NoSpace
from common.fs.durable import write_file_atomically
from common.specs.devices import NVIDIA_RUNTIME
from worker.engine.bundle import bundle_mounts, userns
from worker.engine.bundle.bundle import build_oci_config
from worker.engine.bundle.docker_socket_mounts import remove_directory_mount_points
from worker.engine.bundle.mount_plan import ContainerMountPlan
from worker.engine.container.container import TASK_LABEL, Container
from worker.engine.container.deps import ContainerDeps
from worker.engine.spec import device_requests, links
from worker.engine.spec.log_config import log_rotation_limits
from worker.engine.spec.merge import merge_env
from worker.engine.spec.namespaces import check_userns_compatible, ipc_namespace_owner, oci_namespaces
from worker.engine.spec.networking import netns_path, open_or_join_network_sandbox, sandbox_etc_mounts
from worker.engine.spec.security import parse_security
from worker.host.capacity import read_process_capacity
from worker.host.gather import gather_pair
from worker.host.userns import map_to_host_ids, user_namespace_path
from worker.network.base import NetworkSandbox
from worker.runtime import apparmor, capabilities, seccomp
from worker.runtime.base import ContainerLaunchSpec
from worker.runtime.oci import has_runtime
from worker.runtime.process import chown_pipes

_DEFAULT_PROCESS_PERCENTAGE = 20  # of the node's capacity


async def create_runtime_container(deps: ContainerDeps, container: Container) -> int:
    """Prepare the bundle and create the OCI container. Return the pid of its process, which is not started yet.

    On failure, the caller cleans up whatever was prepared.
    """
    link_env = links.link_environment(container, deps)
    users = deps.user_namespace if deps.user_namespace.is_remapped(container.host_config) else None
    hosts = links.link_hosts_entries(container, deps)
    opening = open_or_join_network_sandbox(container, deps.index, deps.networks, hosts, user_namespace_path(users))
    rootfs, sandbox = await gather_pair(deps.images.mount_rootfs(container.id), opening)
    if not container.host_config.readonly_rootfs:
        _require_writable_root(rootfs)
    remove_directory_mount_points(rootfs, container.record.mounts)
    container.bundle.mkdir(mode=0o710, exist_ok=True)
    root = users.ids if users and users.ids else (0, 0)
    with ContainerMountPlan(container, deps.volumes, deps.images, root) as plan:
        mounts = await plan.prepare_mounts(_prepare_shared_memory(deps, container), sandbox_etc_mounts(sandbox))
        namespaces = oci_namespaces(container.host_config, deps.index, netns_path(sandbox))
        hostname = _hostname(deps, container, sandbox)
        spec = build_oci_config(container, hostname, rootfs, mounts, namespaces, deps.settings.cgroup_root)
        _add_requested_devices(deps, container, spec)
        spec["process"]["env"] = merge_env(link_env, spec["process"]["env"])
        if profile := spec["process"].get("apparmorProfile"):
            await apparmor.ensure_apparmor_profile(profile)
        # Fall back to the default runtime if the requested one has been uninstalled, or is NVIDIA's.
        runtime = container.host_config.runtime if has_runtime(deps.settings, container.host_config.runtime) else ""
        await _add_seccomp(deps, container, spec, runtime)
        check_userns_compatible(container.host_config, deps.settings)  # the container may predate --userns-remap
        with userns.apply_user_namespace(spec, container.bundle, deps.settings, users, container.record.mounts):
            write_file_atomically(container.bundle / "config.json", msgspec.json.encode(spec), durable=False)
            pid = await deps.runtime.create(_build_launch_spec(container, runtime, spec))
        _apply_default_process_limit(deps, container)
        if users is not None:
            chown_pipes(pid, map_to_host_ids(pid, spec["process"]["user"]))
        return pid


def _apply_default_process_limit(deps: ContainerDeps, container: Container) -> None:
    """Limit a task that sets no limit. In the bundle, it would fail every start on a node that cannot enforce it."""
    if TASK_LABEL not in container.labels or container.host_config.pids_limit is not None:
        return
    if capacity := read_process_capacity(deps.settings.cgroup_root):
        with suppress(OSError):  # `doctor` reports a missing controller
            deps.runtime.cgroup(container.id).set_process_limit(capacity * _DEFAULT_PROCESS_PERCENTAGE // 100)


def _add_requested_devices(deps: ContainerDeps, container: Container, spec: dict[str, Any]) -> None:
    host = container.host_config
    if host.runtime == NVIDIA_RUNTIME and not has_runtime(deps.settings, NVIDIA_RUNTIME):
        device_requests.inject_visible_gpus(spec, host.device_requests, deps.settings.cdi_spec_dirs)
    device_requests.inject_cdi_devices(spec, host.device_requests, deps.settings.cdi_spec_dirs)


def _hostname(deps: ContainerDeps, container: Container, sandbox: NetworkSandbox) -> str:
    """Return the hostname of the container that owns the sandbox, or the host's if that container sets none."""
    owner = deps.index.find(sandbox.container_id) or container
    return owner.config.hostname or platform.node()


def _prepare_shared_memory(deps: ContainerDeps, container: Container) -> Path | None:
    """Return the host directory to mount as /dev/shm, or None if the container does not share it."""
    if donor := ipc_namespace_owner(deps.index, container.host_config):
        return bundle_mounts.shared_memory_path(donor.bundle)
    if container.host_config.ipc_mode == "shareable":
        return bundle_mounts.mount_shared_memory(
            container.bundle, container.host_config.shm_size, container.record.mount_label
        )
    return None


async def _add_seccomp(deps: ContainerDeps, container: Container, spec: dict[str, Any], runtime: str) -> None:
    host = container.host_config
    requested = parse_security(host).seccomp
    granted = tuple(capabilities.resolve_capabilities(host.cap_add, host.cap_drop, host.privileged))
    profile = (
        _default_seccomp_profile(granted) if requested is None else seccomp.resolve_seccomp_profile(granted, requested)
    )
    if profile is not None:
        resolved = await deps.runtime.seccomp.resolve(profile, runtime)
        spec["linux"]["seccomp"] = resolved.linux
        spec["annotations"] |= resolved.annotations


@lru_cache(maxsize=64)
def _default_seccomp_profile(granted: tuple[str, ...]) -> dict[str, Any] | None:
    return seccomp.resolve_seccomp_profile(granted, None)


def _build_launch_spec(container: Container, runtime: str, spec: dict[str, Any]) -> ContainerLaunchSpec:
    config, log, user = container.config, container.host_config.log_config, spec["process"]["user"]
    is_root = not (user["uid"] or user["gid"])
    bound = {mount["destination"] for mount in spec["mounts"] if mount["type"] == "bind"}
    limits = log_rotation_limits(log, has_default_limits=container.record.has_default_log_limits)
    return ContainerLaunchSpec(
        id=container.id,
        runtime=runtime,
        bundle=container.bundle,
        tty=config.tty,
        stdin=config.open_stdin,
        stdin_once=config.stdin_once,
        mounts_host_dev=not is_root and not bound.isdisjoint(("/dev", "/dev/null")),
        is_host_root=is_root and all(namespace["type"] != "user" for namespace in spec["linux"]["namespaces"]),
        log=None if log.type == "none" else container.log_path,
        log_max_size=limits.size,
        log_max_files=limits.files,
        log_compress=limits.compress,
    )


def _require_writable_root(rootfs: Path) -> None:
    """Raise NoSpace if overlayfs could not create its work directory. It then mounts read-only, and only logs that."""
    if os.statvfs(rootfs).f_flag & os.ST_RDONLY:
        raise NoSpace(
            "cannot mount the container's root file system as writable: no space left on device, or the disk has failed "
            "(see `dmesg`). Free up space, for example with `shoal system prune`, and start the container again"
        )
