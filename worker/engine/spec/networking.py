"""Translates a container's network settings into a SandboxSpec, and a sandbox into the files to mount."""

from __future__ import annotations

from typing import Any

from common.errors import Conflict, NotFound
from worker.engine.container.container import TASK_LABEL, Container
from worker.engine.container.index import ContainerIndex
from worker.engine.spec import ports
from worker.engine.spec.namespaces import get_namespace_donor, joined_container_ref
from worker.network.base import Attachment, ExtraHost, Networks, Sandbox, SandboxSpec


def sandbox_spec(container: Container, links: tuple[ExtraHost, ...], user_namespace: str = "") -> SandboxSpec:
    config, host = container.config, container.host
    return SandboxSpec(
        container_id=container.id,
        name=container.name,
        hostname=config.hostname,
        domainname=config.domainname,
        attachments=tuple(
            Attachment(network=name, settings=settings) for name, settings in container.record.endpoints.items()
        ),
        ports=ports.port_mappings(config, host) if host.network_mode not in ("host", "none") else (),
        dns=tuple(host.dns),
        dns_search=tuple(host.dns_search),
        dns_options=tuple(host.dns_options),
        extra_hosts=tuple(host.extra_hosts or ()),
        links=links,
        assigned=TASK_LABEL in config.labels,
        privileged=host.privileged,
        user_namespace=user_namespace,
    )


async def open_sandbox(
    container: Container,
    index: ContainerIndex,
    networks: Networks,
    links: tuple[ExtraHost, ...],
    user_namespace: str = "",
) -> Sandbox:
    """Open the container's sandbox, or return that of the container whose network it shares. Raises NotFound, Conflict."""
    if not (ref := joined_container_ref(container.host.network_mode)):
        return await networks.open(sandbox_spec(container, links, user_namespace))
    donor = get_namespace_donor(index, ref, "network")
    while next_ref := joined_container_ref(donor.host.network_mode):
        donor = get_namespace_donor(index, next_ref, "network")
    sandbox = networks.sandbox(donor.id)
    if sandbox is None:
        raise Conflict(
            f"cannot join the network of container {ref}: it has no network sandbox", ("container", donor.id)
        )
    return sandbox


def netns_path(sandbox: Sandbox) -> str | None:
    """Return the path of the network namespace to join, or None for the host's."""
    return None if "host" in sandbox.endpoints else str(sandbox.path)


def canonical_network_name(name: str, networks: Networks) -> str:
    """Resolve a network name or ID to its name. A network that does not exist yet keeps the given reference."""
    try:
        return networks.lookup(name).name
    except NotFound:
        return name


def sandbox_file_mounts(sandbox: Sandbox) -> list[dict[str, Any]]:
    files = (
        ("/etc/resolv.conf", sandbox.resolv_conf),
        ("/etc/hostname", sandbox.hostname),
        ("/etc/hosts", sandbox.hosts),
    )
    return [
        {"destination": target, "type": "bind", "source": str(source), "options": ["rbind", "rprivate"]}
        for target, source in files
    ]
