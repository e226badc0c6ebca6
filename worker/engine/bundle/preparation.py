"""Prepares the root file system, sandbox, volumes and bundle for a start, and creates the container in the runtime."""

from __future__ import annotations

import platform
from functools import lru_cache
from pathlib import Path
from typing import Any

import msgspec

from common.fs.durable import write_file
from worker.engine.bundle import bundle_mounts, userns
from worker.engine.bundle.bundle import build_oci_config
from worker.engine.bundle.mount_plan import MountPlan
from worker.engine.container.container import Container
from worker.engine.container.deps import ContainerDeps
from worker.engine.spec import device_requests, links
from worker.engine.spec.log_config import log_limits
from worker.engine.spec.merge import merge_env
from worker.engine.spec.namespaces import check_userns_compatible, ipc_donor, oci_namespaces
from worker.engine.spec.networking import netns_path, open_sandbox, sandbox_file_mounts
from worker.engine.spec.security import parse_security
from worker.host.gather import gather_pair
from worker.host.userns import map_to_host_ids, user_namespace_path
from worker.network.base import Sandbox
from worker.runtime import apparmor, capabilities, seccomp
from worker.runtime.base import LaunchSpec
from worker.runtime.oci import has_runtime
from worker.runtime.process import chown_pipes


async def create_run(parts: ContainerDeps, container: Container) -> int:
    """Prepare a run and create it in the runtime. Return the pid of its process, which is not started yet.

    On failure, the caller cleans up whatever was prepared.
    """
    linked = links.link_environment(container, parts)
    users = parts.users if parts.users.is_remapped(container.host) else None
    hosts = links.link_hosts(container, parts)
    opening = open_sandbox(container, parts.index, parts.networks, hosts, user_namespace_path(users))
    rootfs, sandbox = await gather_pair(parts.images.mount(container.id), opening)
    container.bundle.mkdir(mode=0o710, exist_ok=True)
    root = users.ids if users and users.ids else (0, 0)
    with MountPlan(container, parts.volumes, parts.images, root) as plan:
        mounts = await plan.prepare_mounts(_prepare_shared_memory(parts, container), sandbox_file_mounts(sandbox))
        namespaces = oci_namespaces(container.host, parts.index, netns_path(sandbox))
        cgroup = f"{parts.settings.cgroup_root}/{container.id}"
        spec = build_oci_config(container, _hostname(parts, container, sandbox), rootfs, mounts, namespaces, cgroup)
        device_requests.inject_devices(spec, container.host.device_requests, parts.settings.cdi_spec_dirs)
        spec["process"]["env"] = merge_env(linked, spec["process"]["env"])
        if profile := spec["process"].get("apparmorProfile"):
            await apparmor.ensure_profile_loaded(profile)
        # Fall back to the default runtime if the requested one has been uninstalled.
        runtime = container.host.runtime if has_runtime(parts.settings, container.host.runtime) else ""
        await _add_seccomp(parts, container, spec, runtime)
        check_userns_compatible(container.host, parts.settings)  # the container may predate --userns-remap
        with userns.apply_user_namespace(spec, container.bundle, parts.settings, users, container.record.mounts):
            write_file(container.bundle / "config.json", msgspec.json.encode(spec), durable=False)
            pid = await parts.runtime.create(_build_launch_spec(container, runtime, spec))
        if users is not None:
            chown_pipes(pid, map_to_host_ids(pid, spec["process"]["user"]))
        return pid


def _hostname(parts: ContainerDeps, container: Container, sandbox: Sandbox) -> str:
    """Return the hostname of the container that owns the sandbox, or the host's if it has none."""
    owner = parts.index.find(sandbox.container_id) or container
    return owner.config.hostname or platform.node()


def _prepare_shared_memory(parts: ContainerDeps, container: Container) -> Path | None:
    """Return the host directory to mount as /dev/shm, or None if the container does not share it."""
    if donor := ipc_donor(parts.index, container.host):
        return bundle_mounts.shared_memory_path(donor.bundle)
    if container.host.ipc_mode == "shareable":
        return bundle_mounts.mount_shared_memory(
            container.bundle, container.host.shm_size, container.record.mount_label
        )
    return None


async def _add_seccomp(parts: ContainerDeps, container: Container, spec: dict[str, Any], runtime: str) -> None:
    host = container.host
    wanted = parse_security(host).seccomp
    granted = tuple(capabilities.resolve_capabilities(host.cap_add, host.cap_drop, host.privileged))
    profile = _default_seccomp_profile(granted) if wanted is None else seccomp.resolve_profile(granted, wanted)
    if profile is not None:
        resolved = await parts.runtime.seccomp.resolve(profile, runtime)
        spec["linux"]["seccomp"] = resolved.linux
        spec["annotations"] |= resolved.annotations


@lru_cache(maxsize=64)
def _default_seccomp_profile(granted: tuple[str, ...]) -> dict[str, Any] | None:
    return seccomp.resolve_profile(granted, None)


def _build_launch_spec(container: Container, runtime: str, spec: dict[str, Any]) -> LaunchSpec:
    config, log, user = container.config, container.host.log_config, spec["process"]["user"]
    root = not (user["uid"] or user["gid"])
    bound = {mount["destination"] for mount in spec["mounts"] if mount["type"] == "bind"}
    limits = log_limits(log)
    return LaunchSpec(
        id=container.id,
        runtime=runtime,
        bundle=container.bundle,
        tty=config.tty,
        stdin=config.open_stdin,
        stdin_once=config.stdin_once,
        machines_dev=not root and not bound.isdisjoint(("/dev", "/dev/null")),
        machines_root=root and all(namespace["type"] != "user" for namespace in spec["linux"]["namespaces"]),
        log=None if log.type == "none" else container.log_path,
        log_max_size=limits.size,
        log_max_files=limits.files,
        log_compress=limits.compress,
    )
