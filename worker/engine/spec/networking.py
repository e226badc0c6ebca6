"""Translates a container's network settings into a NetworkSandboxSpec, and a sandbox into the files to mount."""

from __future__ import annotations

from typing import Any

from common.compose.names import CONFINED_LABEL, STACK_LABEL
from common.compose.service_names import CONTAINER_NUMBER_LABEL
from common.errors import Conflict, NotFound
from common.model.container import ContainerConfig, EndpointSettings
from worker.engine.container.container import SERVICE_NAME_LABEL, TASK_LABEL, Container
from worker.engine.container.index import ContainerIndex
from worker.engine.spec import ports
from worker.engine.spec.namespaces import get_namespace_owner, joined_container_ref
from worker.network.assembly.networks import LocalNetworkManager
from worker.network.base import ExtraHost, NetworkAttachmentRequest, NetworkSandbox, NetworkSandboxSpec


def sandbox_spec(container: Container, links: tuple[ExtraHost, ...], user_namespace: str = "") -> NetworkSandboxSpec:
    config, host = container.config, container.host_config
    return NetworkSandboxSpec(
        container_id=container.id,
        name=container.name,
        hostname=config.hostname,
        domainname=config.domainname,
        attachments=tuple(
            NetworkAttachmentRequest(network=_network_reference(container, name, settings), settings=settings)
            for name, settings in container.record.endpoints.items()
        ),
        ports=ports.port_mappings(config, host) if host.network_mode not in ("host", "none") else (),
        dns=tuple(host.dns),
        dns_search=tuple(host.dns_search),
        dns_options=tuple(host.dns_options),
        extra_hosts=tuple(host.extra_hosts or ()),
        links=links,
        assigned=TASK_LABEL in config.labels,
        confined=CONFINED_LABEL in config.labels,
        privileged=host.privileged,
        user_namespace=user_namespace,
        stack=config.labels.get(STACK_LABEL, ""),
        compose_service=config.labels.get(SERVICE_NAME_LABEL, "") if CONTAINER_NUMBER_LABEL in config.labels else "",
        host_listeners=_exposed_tcp_ports(config) if host.network_mode == "host" else (),
    )


def _network_reference(container: Container, name: str, settings: EndpointSettings) -> str:
    """Return a task's network by ID, because a local network with the same name would take precedence."""
    return settings.network_id if TASK_LABEL in container.labels and settings.network_id else name


def _exposed_tcp_ports(config: ContainerConfig) -> tuple[int, ...]:
    return tuple(number for number, protocol in ports.exposed_ports(config) if protocol == "tcp")


async def open_or_join_network_sandbox(
    container: Container,
    index: ContainerIndex,
    networks: LocalNetworkManager,
    links: tuple[ExtraHost, ...],
    user_namespace: str = "",
) -> NetworkSandbox:
    """Open the container's sandbox, or return that of the container whose network it shares. Raises NotFound, Conflict."""
    if not (ref := joined_container_ref(container.host_config.network_mode)):
        return await networks.open_sandbox(sandbox_spec(container, links, user_namespace))
    donor = get_namespace_owner(index, ref, "network")
    while next_ref := joined_container_ref(donor.host_config.network_mode):
        donor = get_namespace_owner(index, next_ref, "network")
    sandbox = networks.find_sandbox(donor.id)
    if sandbox is None:
        raise Conflict(
            f"cannot join the network of container {ref}: it has no network sandbox", ("container", donor.id)
        )
    return sandbox


def netns_path(sandbox: NetworkSandbox) -> str | None:
    """Return the path of the network namespace to join, or None for the host's."""
    return None if "host" in sandbox.endpoints else str(sandbox.path)


def canonical_network_name(name: str, networks: LocalNetworkManager) -> str:
    """Resolve a network name or ID to its name. A network that does not exist yet keeps the given reference."""
    try:
        return networks.lookup(name).name
    except NotFound:
        return name


def sandbox_etc_mounts(sandbox: NetworkSandbox) -> list[dict[str, Any]]:
    files = (
        ("/etc/resolv.conf", sandbox.resolv_conf),
        ("/etc/hostname", sandbox.hostname),
        ("/etc/hosts", sandbox.hosts),
    )
    return [
        {"destination": target, "type": "bind", "source": str(source), "options": ["rbind", "rprivate"]}
        for target, source in files
    ]
