"""A container's wishes in the network's words, and what it got back: SandboxSpec, and the files to mount from a sandbox."""

from __future__ import annotations

from typing import Any

from common.errors import Conflict, NotFound
from worker.engine.container.container import TASK_LABEL, Container
from worker.engine.container.index import ContainerIndex
from worker.engine.spec import ports
from worker.engine.spec.namespaces import get_namespace_donor, joined_container_ref
from worker.network.base import Attachment, ExtraHost, Networks, Sandbox, SandboxSpec


def sandbox_spec(container: Container, links: tuple[ExtraHost, ...], users: str = "") -> SandboxSpec:
    """What networks.open() takes."""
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
        users=users,
    )


async def open_sandbox(
    container: Container, index: ContainerIndex, networks: Networks, links: tuple[ExtraHost, ...], users: str = ""
) -> Sandbox:
    """The container's own sandbox, or that of the container whose network it shares. Raises NotFound, Conflict."""
    if not (ref := joined_container_ref(container.host.network_mode)):
        return await networks.open(sandbox_spec(container, links, users))
    other = get_namespace_donor(index, ref, "network")
    while further := joined_container_ref(other.host.network_mode):
        other = get_namespace_donor(index, further, "network")
    sandbox = networks.sandbox(other.id)
    if sandbox is None:
        raise Conflict(f"container {ref} has no network to be shared", ("container", other.id))
    return sandbox


def netns_path(sandbox: Sandbox) -> str | None:
    """The network namespace to join; None for the host's."""
    return None if "host" in sandbox.endpoints else str(sandbox.path)


def canonical_network_name(name: str, networks: Networks) -> str:
    """A network's name for its name or id; a network that is not there yet keeps the word it was called by."""
    try:
        return networks.lookup(name).name
    except NotFound:
        return name


def sandbox_file_mounts(sandbox: Sandbox) -> list[dict[str, Any]]:
    """resolv.conf, hostname and hosts."""
    files = (
        ("/etc/resolv.conf", sandbox.resolv_conf),
        ("/etc/hostname", sandbox.hostname),
        ("/etc/hosts", sandbox.hosts),
    )
    return [
        {"destination": target, "type": "bind", "source": str(source), "options": ["rbind", "rprivate"]}
        for target, source in files
    ]
