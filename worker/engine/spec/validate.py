"""Validates a create request and applies defaults before anything is created. Resources, mounts and ports have their own modules."""

from __future__ import annotations

import re
import signal
from pathlib import Path
from posixpath import normpath

import msgspec

from common.errors import InvalidArgument, Unsupported
from common.model.container import ContainerConfig, EndpointSettings, HostConfig, NetworkingConfig, RestartPolicy
from common.settings import DaemonSettings
from common.specs.container_checks import check_isolation
from common.specs.devices import NVIDIA_RUNTIME
from worker.engine.spec import ports
from worker.engine.spec.devices import check_devices, missing_device_warnings
from worker.engine.spec.health_config import health_warnings, validate_healthcheck
from worker.engine.spec.log_config import complete_log_config
from worker.engine.spec.namespaces import (
    check_namespace_modes,
    check_sysctls,
    check_userns_compatible,
    has_private_cgroupns,
    joined_container_ref,
)
from worker.engine.spec.resources import validate_resource_limits
from worker.engine.spec.security import parse_security
from worker.network.model.options import check_endpoint_settings
from worker.network.names import files
from worker.runtime import capabilities
from worker.runtime.init import find_init_binary
from worker.runtime.oci import available_runtimes, has_runtime

DEFAULT_SHM_SIZE = 64 << 20
_HOSTNAME_PATTERN = re.compile(r"[a-zA-Z0-9._:-]{1,63}")  # Docker accepts HOST:PORT, and compose files use it
_RESTART_POLICIES = ("", "no", "always", "unless-stopped", "on-failure")


def complete_container_config(config: ContainerConfig, host: HostConfig, id: str) -> ContainerConfig:
    """Validate a merged config and fill in its hostname and exposed ports. Raises InvalidArgument, Unsupported."""
    _check_config(config)
    if b"\\u0000" in msgspec.json.encode((config, host)):  # much cheaper than walking all fields
        _reject_nul((config, host))
    validate_healthcheck(config.healthcheck)
    own_name = host.network_mode != "host" and host.uts_mode != "host" and not joined_container_ref(host.network_mode)
    hostname = config.hostname or (id[:12] if own_name else "")
    return msgspec.structs.replace(
        config,
        hostname=hostname,
        exposed_ports=ports.normalize_exposed_ports(config, host),
        working_dir=config.working_dir and "/" + normpath(config.working_dir).lstrip("/"),
    )


def _check_config(config: ContainerConfig) -> None:
    if not config.entrypoint and not config.cmd:
        raise InvalidArgument("no command specified")
    if config.on_build:
        raise Unsupported("OnBuild is only supported for images: remove it from the container config")
    if config.hostname and not _HOSTNAME_PATTERN.fullmatch(config.hostname):
        raise InvalidArgument(
            f"invalid hostname: {config.hostname!r}: must be at most 63 letters, digits, '-', '_', '.' or ':'"
        )
    if config.working_dir and not config.working_dir.startswith("/"):
        raise InvalidArgument(
            f"the working directory '{config.working_dir}' is invalid, it needs to be an absolute path"
        )
    for text in config.env:
        if not text or text.startswith("="):
            raise InvalidArgument(f"invalid environment variable: {text}")
    if config.stop_signal:
        parse_signal(config.stop_signal)


def _reject_nul(value: object) -> None:
    """Reject NUL characters anywhere in `value`, because the kernel would silently truncate the string there."""
    if isinstance(value, str):
        if "\0" in value:
            raise InvalidArgument(f"invalid value {value!r}: must not contain a NUL character")
    elif isinstance(value, dict):
        _reject_nul((*value, *value.values()))
    elif isinstance(value, list | tuple):
        for part in value:
            _reject_nul(part)
    elif isinstance(value, msgspec.Struct):
        _reject_nul([getattr(value, name) for name in value.__struct_fields__])


def complete_host_config(
    config: ContainerConfig, host: HostConfig, settings: DaemonSettings
) -> tuple[HostConfig, list[str]]:
    """Return the host config with defaults applied, and warnings. `config` must be merged. Raises InvalidArgument, Unsupported."""
    _check_supported(host, settings)
    check_namespace_modes(config, host)
    check_userns_compatible(host, settings)
    check_restart_policy(host.restart_policy, auto_remove=host.auto_remove)
    capabilities.resolve_capabilities(host.cap_add, host.cap_drop, host.privileged)
    parse_security(host)
    check_devices(host)
    files.check_dns_options(config, host)
    ports.port_mappings(config, host)
    check_sysctls(host)
    if host.init:
        find_init_binary()
    if host.shm_size < 0:
        raise InvalidArgument("SHM size can not be less than 0")
    if not -1000 <= host.oom_score_adj <= 1000:
        raise InvalidArgument(f"Invalid value {host.oom_score_adj}, range for oom score adj is [-1000, 1000]")
    limited, warnings = validate_resource_limits(host)
    warnings += health_warnings(config.healthcheck)
    warnings += missing_device_warnings(host)
    assert isinstance(limited, HostConfig)
    if host.network_mode == "host" and (host.port_bindings or host.publish_all_ports):
        warnings.append("Published ports are discarded when using host network mode")
    if config.network_disabled:
        limited = msgspec.structs.replace(limited, network_mode="none")
    return _with_defaults(limited, settings), warnings


def _with_defaults(host: HostConfig, settings: DaemonSettings) -> HostConfig:
    mode = host.network_mode
    return msgspec.structs.replace(
        host,
        network_mode="bridge" if mode in ("", "default") else mode,
        ipc_mode=host.ipc_mode or settings.default_ipc_mode,
        cgroupns_mode="private" if has_private_cgroupns(host, settings.default_cgroupns_mode) else "host",
        shm_size=host.shm_size or DEFAULT_SHM_SIZE,
        log_config=complete_log_config(host.log_config, settings),
        runtime=host.runtime or Path(settings.runtime).name,
        restart_policy=msgspec.structs.replace(host.restart_policy, name=host.restart_policy.name or "no"),
    )


def _check_supported(host: HostConfig, settings: DaemonSettings) -> None:
    if "" in host.annotations:
        raise InvalidArgument("invalid Annotations: the empty string is not permitted as an annotation key")
    check_isolation(host.isolation)
    if host.storage_opt:
        raise Unsupported("--storage-opt is not supported: the overlay storage driver has no per-container size limit")
    if host.runtime not in ("", NVIDIA_RUNTIME) and not has_runtime(settings, host.runtime):
        runtimes = ", ".join(available_runtimes(settings))
        raise InvalidArgument(f"unknown or invalid runtime name: {host.runtime}: available runtimes are {runtimes}")
    if host.cgroup:
        raise Unsupported("HostConfig.Cgroup is not supported")


def check_restart_policy(policy: RestartPolicy, *, auto_remove: bool) -> None:
    if policy.name not in _RESTART_POLICIES:
        raise InvalidArgument(
            f"invalid restart policy: unknown policy '{policy.name}'; use one of {', '.join(_RESTART_POLICIES[1:])}"
        )
    if policy.maximum_retry_count < 0:
        raise InvalidArgument("invalid restart policy: maximum retry count cannot be negative")
    if policy.maximum_retry_count and policy.name != "on-failure":
        raise InvalidArgument("invalid restart policy: maximum retry count can only be used with 'on-failure'")
    if auto_remove and policy.name not in ("", "no"):
        raise InvalidArgument("can't create 'AutoRemove' container with restart policy")


def parse_signal(text: str) -> int:
    """Parse a signal such as "SIGTERM", "term", "15" or "RTMIN+3" into its number. Raises InvalidArgument."""
    if text.isascii() and text.isdecimal() and 0 < int(text) < signal.NSIG:
        return int(text)
    name = text.upper().removeprefix("SIG")
    base, plus, offset = name.partition("+")
    if plus and offset.isdecimal() and base == "RTMIN" and int(offset) <= 30:
        return int(signal.SIGRTMIN) + int(offset)
    try:
        return int(signal.Signals[f"SIG{name}"])
    except KeyError:
        raise InvalidArgument(f"invalid signal: {text}") from None


def requested_endpoints(
    networking: NetworkingConfig, config: ContainerConfig, host: HostConfig
) -> dict[str, EndpointSettings]:
    """Return the endpoint settings, keyed by network as the user named it. The network in `network_mode` comes first."""
    endpoints = {name: settings or EndpointSettings() for name, settings in networking.endpoints_config.items()}
    if host.network_mode == "host" or joined_container_ref(host.network_mode):
        if any(name not in ("host", host.network_mode) for name in endpoints):
            raise InvalidArgument(
                "conflicting options: a container that shares the network of the host or another container cannot join other networks"
            )
        return {"host": endpoints.get("host", EndpointSettings())} if host.network_mode == "host" else {}
    for settings in endpoints.values():
        check_endpoint_settings(settings)
    if "default" in endpoints:
        endpoints["bridge"] = endpoints.pop("default")
    if (
        (bridge := endpoints.get("bridge"))
        and (ipam := bridge.ipam_config)
        and (ipam.ipv4_address or ipam.ipv6_address)
    ):
        raise InvalidArgument(
            "invalid config for network bridge: user specified IP address is supported on user defined networks only"
        )
    primary = endpoints.pop(host.network_mode, None) or EndpointSettings()
    if config.mac_address and not primary.mac_address:
        primary = msgspec.structs.replace(primary, mac_address=config.mac_address)
    return {host.network_mode: primary, **endpoints}
