"""Connects and disconnects a container's networks, immediately if it is running and otherwise at its next start."""

from __future__ import annotations

from common.errors import Forbidden, InvalidArgument
from common.model.container import EndpointSettings
from worker.engine.container.container import Container
from worker.engine.container.deps import ContainerDeps
from worker.engine.spec.namespaces import joined_container_ref
from worker.engine.spec.networking import canonical_network_name
from worker.network.base import NetworkAttachmentRequest
from worker.network.model.options import check_endpoint_settings

_SHARED_NETWORK_ERROR = (
    "container sharing network namespace with another container or host cannot be connected to any other network"
)


async def connect_to_network(
    deps: ContainerDeps, container: Container, network: str, settings: EndpointSettings
) -> None:
    """Connect a container to a network. For a stopped container, this replaces any existing endpoint settings.

    Raises NotFound for an unknown network. Raises Forbidden if the container's network mode allows no other network, or if the
    container is running and already connected.
    """
    name = canonical_network_name(network, deps.networks)
    async with container.lock:
        _check_can_connect(container, name, settings)
        if container.active:
            if name in container.record.endpoints:
                raise Forbidden(f"endpoint with name {container.name} already exists in network {name}")
            await deps.networks.connect(container.id, NetworkAttachmentRequest(network=name, settings=settings))
        container.set_record(endpoints={**container.record.endpoints, name: settings})


def _check_can_connect(container: Container, network: str, settings: EndpointSettings) -> None:
    endpoints = container.record.endpoints
    if joined_container_ref(container.host_config.network_mode) or "host" in endpoints:
        raise InvalidArgument(_SHARED_NETWORK_ERROR, ("container", container.id))
    if network in ("host", "none") or "none" in endpoints:
        raise Forbidden(
            "container cannot be connected to multiple networks with one of the networks in private (none) mode or host mode"
        )
    check_endpoint_settings(settings)


async def disconnect_from_network(
    deps: ContainerDeps, container: Container, network: str, *, force: bool = False
) -> None:
    """Disconnect a container from a network. Raises Forbidden if it is not connected."""
    name = canonical_network_name(network, deps.networks)
    async with container.lock:
        if name not in container.record.endpoints:
            raise Forbidden(f"container {container.id} is not connected to network {name}", ("container", container.id))
        if name == "host":
            raise Forbidden("container cannot be disconnected from host network or connected to host network")
        if container.active:
            await deps.networks.disconnect(container.id, name, force=force)
        remaining = {other: settings for other, settings in container.record.endpoints.items() if other != name}
        container.set_record(endpoints=remaining)
