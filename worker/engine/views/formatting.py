"""Formats the fields that container inspect and list responses share: mounts, networks, ports and status."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Any

import msgspec

from common.compose.names import SERVICE_ID_LABEL
from common.errors import NotFound
from common.model import PortConfig
from common.model.container import EndpointSettings, PortBinding
from worker.engine.container.container import Container
from worker.engine.container.deps import ContainerDeps
from worker.engine.container.record import MountPoint
from worker.engine.spec.namespaces import joined_container_ref
from worker.network.base import NetworkSandbox

ZERO_TIME = "0001-01-01T00:00:00Z"  # Go's zero time, meaning never


def format_mounts(container: Container, volume_root: str) -> list[dict[str, Any]]:
    """Return the mount points that Docker shows, which are all except those from --tmpfs."""
    points = (point for point in container.record.mounts if point.type != "tmpfs" or point.from_mounts)
    return [_format_mount(point, volume_root) for point in points]


def _format_mount(point: MountPoint, volume_root: str) -> dict[str, Any]:
    fields: dict[str, Any] = {"Type": point.type}
    source = point.source
    if point.type == "volume":
        fields |= {"Name": point.name, "Driver": point.driver}
        source = f"{volume_root}/{point.name}/_data"
    if point.type == "image":
        fields["Name"] = point.name
    return fields | {
        "Source": source,
        "Destination": point.destination,
        "Mode": point.mode,
        "RW": point.rw,
        "Propagation": point.propagation,
    }


def find_active_sandbox(deps: ContainerDeps, container: Container) -> NetworkSandbox | None:
    """Return the sandbox of a running container. Each call builds it, so pass the result on."""
    return deps.networks.find_sandbox(container.id) if container.active else None


def network_endpoints(
    deps: ContainerDeps, container: Container, sandbox: NetworkSandbox | None
) -> dict[str, EndpointSettings]:
    """Return the endpoints by network name: the actual ones if the container is running, otherwise the requested ones."""
    if sandbox is not None:
        return sandbox.endpoints
    if joined_container_ref(container.host_config.network_mode):
        return {}
    return {name: _with_network_id(deps, name, settings) for name, settings in container.record.endpoints.items()}


def port_bindings(
    deps: ContainerDeps, container: Container, sandbox: NetworkSandbox | None
) -> dict[str, list[PortBinding] | None]:
    """Map each port ("80/tcp") of a running container to its bindings, or to None if it is exposed but not published."""
    if sandbox is None:
        return {}
    reachable = sandbox.endpoints.keys() - {"host", "none"}
    bindings = {**dict.fromkeys(container.config.exposed_ports if reachable else ()), **sandbox.ports}
    for port in _list_service_ports(deps, container):
        name = f"{port.target_port}/{port.protocol}"
        binding = PortBinding(host_ip="0.0.0.0", host_port=str(port.published_port))
        bindings[name] = [*(bindings.get(name) or ()), binding]
    return bindings


def _list_service_ports(deps: ContainerDeps, container: Container) -> list[PortConfig]:
    """Return the ingress ports of a task's service on a development node, where tools look for them as they would with Compose.

    Elsewhere, as in Swarm, they belong to no container.
    """
    if not deps.settings.dev:
        return []
    return deps.networks.list_service_ports(container.labels.get(SERVICE_ID_LABEL, ""))


def _with_network_id(deps: ContainerDeps, network: str, settings: EndpointSettings) -> EndpointSettings:
    try:
        return msgspec.structs.replace(settings, network_id=deps.networks.lookup(network).id)
    except NotFound:
        return settings


def format_container_status(container: Container, now: datetime | None = None) -> str:
    """Return the status as `docker ps` shows it, such as "Up 5 minutes (healthy)" or "Exited (0) 2 hours ago"."""
    state, now = container.state, now or datetime.now(UTC)
    if state.status in ("running", "paused"):
        up = f"Up {_format_elapsed(state.started_at, now)}"
        if container.suspended:  # before Docker's suffixes, which clients match at the end
            up += " (paused by fencing)"
        if state.status == "paused":
            return f"{up} (Paused)"
        if state.health is not None:
            return f"{up} ({'health: starting' if state.health.status == 'starting' else state.health.status})"
        return up
    if state.status == "restarting":
        return f"Restarting ({state.exit_code}) {_format_elapsed(state.finished_at, now)} ago"
    if state.status == "removing":
        return "Removal In Progress"
    if state.finished_at is None:
        return "Created"
    return f"Exited ({state.exit_code}) {_format_elapsed(state.finished_at, now)} ago"


def _format_elapsed(moment: datetime | None, now: datetime) -> str:
    return human_duration((now - (moment or now)).total_seconds())


def rfc3339(moment: datetime | None) -> str:
    return ZERO_TIME if moment is None else moment.isoformat().replace("+00:00", "Z")


def human_duration(seconds: float) -> str:
    """Format a duration like go-units' HumanDuration: "Less than a second", "47 seconds", "About an hour", "3 weeks"."""
    whole = int(seconds)
    minutes, hours = int(seconds / 60), int(seconds / 3600 + 0.5)
    if whole < 1:
        return "Less than a second"
    if whole == 1:
        return "1 second"
    if whole < 60:
        return f"{whole} seconds"
    if minutes == 1:
        return "About a minute"
    if minutes < 60:
        return f"{minutes} minutes"
    if hours == 1:
        return "About an hour"
    return _long_duration(hours)


def _long_duration(hours: int) -> str:
    for limit, unit, divisor in ((48, "hours", 1), (336, "days", 24), (1440, "weeks", 168), (17_520, "months", 720)):
        if hours < limit:
            return f"{hours // divisor} {unit}"
    return f"{hours // 8760} years"
