"""Determines which namespaces a container creates, shares with the host or joins from another container."""

from __future__ import annotations

from typing import Any

from common.errors import Conflict, InvalidArgument, ShoalError
from common.model.container import ContainerConfig, HostConfig
from common.settings import DaemonSettings
from worker.engine.container.container import Container
from worker.engine.container.index import ContainerIndex
from worker.runtime.cgroups import cgroup_hierarchies

_CONTAINER_MODE_PREFIX = "container:"
_PORT_CONFLICT = "conflicting options: port publishing and the container type network mode"
_USERNS_HINT = "pass --userns host to run the container in the host user namespace"
_IPC_SYSCTLS = (
    "kernel.msgmax", "kernel.msgmnb", "kernel.msgmni", "kernel.sem", "kernel.shmall", "kernel.shmmax", "kernel.shmmni",
    "kernel.shm_rmid_forced",
)  # fmt: skip
_UTS_SYSCTLS = ("kernel.domainname",)


def joined_container_ref(mode: str) -> str:
    """Return the container named by a mode such as "container:web", or "" for other modes."""
    return mode.removeprefix(_CONTAINER_MODE_PREFIX) if mode.startswith(_CONTAINER_MODE_PREFIX) else ""


def pin_namespace_owner(index: ContainerIndex, mode: str) -> str:
    """Return the mode with its container's ID in place of a name, as Docker stores it. Raises if that container is missing."""
    ref = joined_container_ref(mode)
    return _CONTAINER_MODE_PREFIX + index.get_referenced(ref).id if ref else mode


def has_private_cgroupns(host: HostConfig, default: str = "") -> bool:
    """Return whether the container gets its own cgroup namespace. `default` is the daemon's setting.

    If neither sets a mode, Docker's default applies: private on cgroup v2 and host on v1. On v1, privileged containers ignore
    `default`.
    """
    is_v2 = cgroup_hierarchies().version == 2
    mode = host.cgroupns_mode or (default if is_v2 or not host.privileged else "")
    return mode == "private" or (not mode and is_v2)


def check_namespace_modes(config: ContainerConfig, host: HostConfig) -> None:
    """Raise InvalidArgument for unknown or conflicting namespace modes."""
    _check_mode("PID", host.pid_mode, ("", "private", "host"))
    _check_mode("IPC", host.ipc_mode, ("", "private", "shareable", "host", "none"))
    _check_mode("UTS", host.uts_mode, ("", "private", "host"), join=False)
    _check_mode("cgroup namespace", host.cgroupns_mode, ("", "private", "host"), join=False)
    _check_mode("USER", host.userns_mode, ("", "host"), join=False)
    if host.uts_mode == "host" and (config.hostname or config.domainname):
        raise InvalidArgument("conflicting options: hostname and the UTS mode")
    network = host.network_mode
    if joined_container_ref(network) == "" and network.startswith(_CONTAINER_MODE_PREFIX):
        raise InvalidArgument("invalid container network mode: missing container name or ID")
    if network == "host" or joined_container_ref(network):
        _check_shared_network(config, host)


def check_userns_compatible(host: HostConfig, settings: DaemonSettings) -> None:
    """Raise InvalidArgument, with Docker's message, for options that need the host's root while user namespaces are enabled."""
    if not settings.userns_remap or host.userns_mode == "host":
        return
    if host.privileged:
        raise InvalidArgument(f"privileged mode is incompatible with user namespaces: {_USERNS_HINT}")
    for kind, mode in (("network", host.network_mode), ("PID", host.pid_mode)):
        if mode == "host":
            raise InvalidArgument(
                f"cannot share the host's {kind} namespace when user namespaces are enabled: {_USERNS_HINT}"
            )


def _check_mode(kind: str, mode: str, allowed: tuple[str, ...], *, join: bool = True) -> None:
    if mode not in allowed and not (join and joined_container_ref(mode)):
        raise InvalidArgument(f"invalid {kind} mode: {mode}")


def _check_shared_network(config: ContainerConfig, host: HostConfig) -> None:
    if config.mac_address:
        raise InvalidArgument("conflicting options: mac-address and the network mode")
    if not joined_container_ref(host.network_mode):
        return
    if config.hostname:
        raise InvalidArgument("conflicting options: hostname and the network mode")
    if host.dns or host.extra_hosts:
        raise InvalidArgument(
            "conflicting options: dns or add-host and the network mode: set them on the container whose network is shared"
        )
    if host.port_bindings or host.publish_all_ports:
        raise InvalidArgument(_PORT_CONFLICT)


def check_exposed_ports(requested: ContainerConfig, host: HostConfig) -> None:
    """Raise InvalidArgument if the request exposes ports on another container's network. Those of the image do not count."""
    if requested.exposed_ports and joined_container_ref(host.network_mode):
        raise InvalidArgument(_PORT_CONFLICT)


def oci_namespaces(host: HostConfig, index: ContainerIndex, network: str | None) -> list[dict[str, Any]]:
    """Return linux.namespaces. `network` is the path of the network namespace to join, or None for the daemon's own.

    Raises as `get_namespace_owner` does if a container to join is missing or not running.
    """
    namespaces: list[dict[str, Any]] = [{"type": "mount"}]
    for kind, mode in (("pid", host.pid_mode), ("ipc", host.ipc_mode), ("uts", host.uts_mode)):
        if mode != "host":
            namespaces.append({"type": kind} | _join_path(index, kind, joined_container_ref(mode)))
    if network is not None:
        namespaces.append({"type": "network", "path": network})
    if has_private_cgroupns(host):
        namespaces.append({"type": "cgroup"})
    return namespaces


def _join_path(index: ContainerIndex, kind: str, ref: str) -> dict[str, str]:
    return {"path": f"/proc/{get_namespace_owner(index, ref, kind).pid}/ns/{kind}"} if ref else {}


def get_namespace_owner(index: ContainerIndex, ref: str, kind: str) -> Container:
    """Return the running container whose `kind` namespace is to be joined. Raises NotFound.

    As in Docker, a stopped container raises Conflict for the network namespace and ShoalError for the others.
    """
    donor = index.get(ref)
    if not donor.running:
        name, error = ("network", Conflict) if kind == "network" else (kind.upper(), ShoalError)
        raise error(f"failed to join {name} namespace: container {donor.id} is not running", ("container", donor.id))
    return donor


def ipc_namespace_owner(index: ContainerIndex, host: HostConfig) -> Container | None:
    """Return the container whose IPC namespace and /dev/shm are joined, if any. Raises Conflict if they are not shareable."""
    ref = joined_container_ref(host.ipc_mode)
    if not ref:
        return None
    donor = get_namespace_owner(index, ref, "ipc")
    if donor.host_config.ipc_mode != "shareable":
        raise Conflict(
            f"cannot join IPC namespace of container {ref}: non-shareable IPC (hint: use IpcMode:shareable for the donor container)"
        )
    return donor


def check_sysctls(host: HostConfig) -> None:
    """Raise InvalidArgument for a sysctl that is not namespaced or whose namespace is shared."""
    for name in host.sysctls:
        dotted = name.replace("/", ".")
        if dotted.startswith("net."):
            _check_not_shared(name, "network", host.network_mode)
        elif dotted in _IPC_SYSCTLS or dotted.startswith("fs.mqueue."):
            _check_not_shared(name, "IPC", host.ipc_mode)
        elif dotted in _UTS_SYSCTLS:
            _check_not_shared(name, "UTS", host.uts_mode)
        else:
            raise InvalidArgument(
                f"sysctl '{name}' is not allowed: it is not namespaced and would affect the whole host"
            )


def _check_not_shared(name: str, kind: str, mode: str) -> None:
    if mode == "host" or joined_container_ref(mode):
        raise InvalidArgument(f"sysctl '{name}' is not allowed: the {kind} namespace is shared with {mode}")
