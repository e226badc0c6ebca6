"""Builds the config.json of one start from the container's record and the resources prepared for it."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import structlog

from common.host.oom import read_oom_score
from common.model.container import HostConfig
from worker.engine.bundle.limits import oci_resources
from worker.engine.bundle.oom_score import choose_oom_score
from worker.engine.container.container import Container
from worker.engine.spec.devices import missing_device_warnings, oci_devices
from worker.engine.spec.merge import build_environment
from worker.engine.spec.security import SecurityOptions, masked_paths, parse_security, read_only_paths
from worker.engine.spec.ulimits import oci_rlimits
from worker.host.capacity import read_memory_capacity
from worker.runtime import capabilities
from worker.runtime.init import INIT_MOUNT_PATH
from worker.runtime.users import resolve_user

log = structlog.get_logger()


def build_oci_config(
    container: Container,
    hostname: str,
    rootfs: Path,
    mounts: list[dict[str, Any]],
    namespaces: list[dict[str, Any]],
    cgroup_root: str,
) -> dict[str, Any]:
    """Return config.json without the seccomp section. Raises InvalidArgument if a user, group or device does not exist."""
    config, host = container.config, container.host_config
    security = parse_security(host)
    nodes, rules = oci_devices(host)
    for warning in missing_device_warnings(host):
        log.warning("mapped device is missing", container=container.id, reason=warning)

    oom_score = choose_oom_score(host, read_memory_capacity(cgroup_root), read_oom_score())
    spec: dict[str, Any] = {
        "ociVersion": "1.0.2",
        "process": _build_process(container, hostname, rootfs, security, oom_score),
        "root": {"path": str(rootfs), "readonly": host.readonly_rootfs},
        "mounts": mounts,
        "annotations": dict(host.annotations),
        "linux": {
            "namespaces": namespaces,
            "cgroupsPath": f"{cgroup_root}/{container.id}",
            "resources": {**oci_resources(host), "devices": rules},
            "devices": nodes,
            "maskedPaths": masked_paths(host, security),
            "readonlyPaths": read_only_paths(host, security),
            "sysctl": _build_sysctls(host, namespaces, config.domainname),
            "rootfsPropagation": _root_propagation(container),
        },
    }
    if container.record.mount_label:
        spec["linux"]["mountLabel"] = container.record.mount_label
    if any(namespace["type"] == "uts" for namespace in namespaces):
        spec["hostname"] = hostname
    return spec


def _build_process(
    container: Container, hostname: str, rootfs: Path, security: SecurityOptions, oom_score: int
) -> dict[str, Any]:
    config, host = container.config, container.host_config
    identity = resolve_user(rootfs, config.user, host.group_add or ())
    granted = capabilities.resolve_capabilities(host.cap_add, host.cap_drop, host.privileged)
    # A non-root user keeps only file capabilities. With no-new-privileges, those must already be in these sets.
    sets = dict.fromkeys(("bounding", "permitted", "effective"), granted)
    arguments = [INIT_MOUNT_PATH, "--", *container.record.command] if host.init else container.record.command
    process: dict[str, Any] = {
        "terminal": config.tty,
        "user": {"uid": identity.uid, "gid": identity.gid, "additionalGids": identity.additional_gids},
        "args": arguments,
        "env": build_environment(config, hostname, identity.home),
        "cwd": config.working_dir or "/",
        "capabilities": sets,
        "rlimits": oci_rlimits(host.ulimits),
        "noNewPrivileges": security.no_new_privileges,
        "oomScoreAdj": oom_score,
    }
    if host.umask is not None:
        process["user"]["umask"] = host.umask
    if config.tty and any(host.console_size):
        process["consoleSize"] = {"height": host.console_size[0], "width": host.console_size[1]}
    if container.record.process_label:
        process["selinuxLabel"] = container.record.process_label
    if security.apparmor:
        process["apparmorProfile"] = security.apparmor
    return process


def _build_sysctls(host: HostConfig, namespaces: list[dict[str, Any]], domainname: str) -> dict[str, str]:
    """Return the user's sysctls and the NIS domain. A private network namespace also gets Docker's low-port and ping defaults."""
    defaults: dict[str, str] = {}
    if host.network_mode != "host" and not host.network_mode.startswith("container:"):
        defaults = {"net.ipv4.ip_unprivileged_port_start": "0", "net.ipv4.ping_group_range": "0 2147483647"}
    if domainname and any(n["type"] == "uts" and "path" not in n for n in namespaces):
        defaults["kernel.domainname"] = domainname
    return defaults | {name.replace("/", "."): value for name, value in host.sysctls.items()}


def _root_propagation(container: Container) -> str:
    """Return the propagation mode of the root mount, which must allow any shared or slave mounts under it."""
    modes = {mount.propagation.removeprefix("r") for mount in container.record.mounts}
    return "rshared" if "shared" in modes else "rslave" if "slave" in modes else "rprivate"
