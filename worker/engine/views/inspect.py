"""Builds the response to GET /containers/{id}/json in Docker's format."""

from __future__ import annotations

from typing import Any

import msgspec

from common.model.container import EndpointSettings, HostConfig
from worker.engine.container.container import Container
from worker.engine.container.deps import ContainerDeps
from worker.engine.container.record import ContainerHealth, ContainerState
from worker.engine.spec import links
from worker.engine.spec.security import masked_paths, parse_security, read_only_paths
from worker.engine.views import formatting
from worker.engine.views.formatting import rfc3339
from worker.network.base import NetworkSandbox


async def inspect_container(deps: ContainerDeps, container: Container, *, size: bool) -> dict[str, Any]:
    """Return the inspect document. `size` adds SizeRw and SizeRootFs in bytes, which requires walking the container's files."""
    record, host = container.record, container.host_config
    command = record.command
    sandbox = deps.networks.find_sandbox(container.id)
    document: dict[str, Any] = {
        "Id": record.id,
        "Created": rfc3339(record.created),
        "Path": command[0] if command else "",
        "Args": command[1:],
        "State": _state_json(container.state),
        "Image": record.image_id,
        **_file_paths(container, sandbox),
        "Name": f"/{record.name}",
        "RestartCount": container.state.restart_count,
        "Driver": "overlay2",
        "Platform": "linux",
        "MountLabel": record.mount_label,
        "ProcessLabel": record.process_label,
        "AppArmorProfile": parse_security(host).apparmor,
        "ExecIDs": None,
        "HostConfig": msgspec.to_builtins(host)
        | _restricted_paths(host)
        | {"Links": links.format_links(container, deps.index)},
        "GraphDriver": {"Name": "overlay2", "Data": deps.images.overlay_dirs(record.id)},
        "Storage": {"RootFS": {"Snapshot": {"Name": "overlay2"}}},
        "Mounts": formatting.format_mounts(container, _volume_root(deps)),
        "Config": _config_json(container),
        "NetworkSettings": _network_settings(deps, container, sandbox if container.active else None),
    }
    if size:
        rw_size, total_size = await deps.images.container_sizes(record.id)
        document |= {"SizeRw": rw_size, "SizeRootFs": total_size}
    return document


def _restricted_paths(host: HostConfig) -> dict[str, list[str] | None]:
    """Return MaskedPaths and ReadonlyPaths. They are null for a privileged container that requested none."""
    security = parse_security(host)
    masked, read_only = masked_paths(host, security), read_only_paths(host, security)
    return {
        "MaskedPaths": masked if masked or not host.privileged else host.masked_paths,
        "ReadonlyPaths": read_only if read_only or not host.privileged else host.readonly_paths,
    }


def _volume_root(deps: ContainerDeps) -> str:
    return str(deps.settings.root / "volumes")


def _file_paths(container: Container, sandbox: NetworkSandbox | None) -> dict[str, str]:
    return {
        "ResolvConfPath": str(sandbox.resolv_conf) if sandbox else "",
        "HostnamePath": str(sandbox.hostname) if sandbox else "",
        "HostsPath": str(sandbox.hosts) if sandbox else "",
        "LogPath": str(container.log_path) if container.host_config.log_config.type in ("json-file", "local") else "",
    }


def _config_json(container: Container) -> dict[str, Any]:
    config: dict[str, Any] = msgspec.to_builtins(container.config)
    for name in ("Healthcheck", "StopTimeout", "Shell", "StopSignal", "ArgsEscaped", "NetworkDisabled", "MacAddress"):
        if not config[name] and config[name] != 0:
            del config[name]
    return config


def _state_json(state: ContainerState) -> dict[str, Any]:
    fields: dict[str, Any] = {
        "Status": state.status,
        "Running": state.status in ("running", "paused", "restarting"),
        "Paused": state.status == "paused",
        "Restarting": state.status == "restarting",
        "OOMKilled": state.oom_killed,
        "Dead": state.status == "dead",
        "Pid": state.pid,
        "ExitCode": state.exit_code,
        "Error": state.error,
        "StartedAt": rfc3339(state.started_at),
        "FinishedAt": rfc3339(state.finished_at),
    }
    return fields | ({"Health": _health_json(health)} if (health := state.reported_health) is not None else {})


def _health_json(health: ContainerHealth) -> dict[str, Any]:
    results = [
        {"Start": rfc3339(r.start), "End": rfc3339(r.end), "ExitCode": r.exit_code, "Output": r.output}
        for r in health.log
    ]
    return {"Status": health.status, "FailingStreak": health.failing_streak, "Log": results}


def _network_settings(deps: ContainerDeps, container: Container, sandbox: NetworkSandbox | None) -> dict[str, Any]:
    endpoints = formatting.network_endpoints(deps, container, sandbox)
    default = endpoints.get("bridge", EndpointSettings())
    return {
        "Bridge": "",
        "SandboxID": container.id if sandbox else "",
        "SandboxKey": str(sandbox.path) if sandbox else "",
        "Ports": formatting.port_bindings(deps, container, sandbox),
        "HairpinMode": False,
        "LinkLocalIPv6Address": "",
        "LinkLocalIPv6PrefixLen": 0,
        "SecondaryIPAddresses": None,
        "SecondaryIPv6Addresses": None,
        "EndpointID": default.endpoint_id,
        "Gateway": default.gateway,
        "GlobalIPv6Address": default.global_ipv6_address,
        "GlobalIPv6PrefixLen": default.global_ipv6_prefix_len,
        "IPAddress": default.ip_address,
        "IPPrefixLen": default.ip_prefix_len,
        "IPv6Gateway": default.ipv6_gateway,
        "MacAddress": default.mac_address,
        "Networks": endpoints,
    }
