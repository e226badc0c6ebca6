"""Implements Docker's `--link` on the default bridge, which has no DNS, through /etc/hosts entries and environment variables.

Records store links as "ID:ALIAS", so that they survive a rename. On user-defined networks, a link is a DNS alias that only the
linking container sees, and the resolver handles it.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import pairwise

import msgspec

from common.errors import Conflict, InvalidArgument, NotFound
from common.model.container import EndpointSettings, HostConfig
from common.reasons import ErrorCode
from worker.engine.container.container import Container
from worker.engine.container.deps import ContainerDeps
from worker.engine.container.index import ContainerIndex
from worker.engine.spec.namespaces import joined_container_ref
from worker.engine.spec.ports import parse_port
from worker.network.base import ExtraHost
from worker.network.model.options import parse_container_link

_BRIDGE = "bridge"


def resolve_container_links(
    host: HostConfig, endpoints: dict[str, EndpointSettings], index: ContainerIndex
) -> tuple[HostConfig, dict[str, EndpointSettings]]:
    """Resolve links to container IDs on the default bridge, or move them to the endpoint settings on other networks.

    `host` must have its defaults applied. Raises InvalidArgument if the network namespace is shared or a linked container does
    not exist.
    """
    if not host.links:
        return host, endpoints
    for text in host.links:
        parse_container_link(text)
    mode = host.network_mode
    if mode == "host" or joined_container_ref(mode):
        kind = "host type networking" if mode == "host" else "container type network"
        raise InvalidArgument(f"conflicting options: {kind} can't be used with links")
    if mode == _BRIDGE:
        return msgspec.structs.replace(host, links=[_resolve_link_to_id(text, index) for text in host.links]), endpoints
    first = endpoints[mode]
    endpoints = endpoints | {mode: msgspec.structs.replace(first, links=first.links or host.links)}
    return msgspec.structs.replace(host, links=None), endpoints


def _resolve_link_to_id(text: str, index: ContainerIndex) -> str:
    name, alias = parse_container_link(text)
    try:
        return f"{index.get_referenced(name).id}:{alias}"
    except InvalidArgument as error:
        raise InvalidArgument(f"could not get container for {name}: {error.message}", ("container", name)) from None


def linked_containers(container: Container, index: ContainerIndex) -> Iterator[tuple[str, Container]]:
    """Yield (alias, container) for each link whose target still exists."""
    for text in container.host_config.links or ():
        id, _, alias = text.partition(":")
        if (other := index.find(id)) is not None:
            yield alias, other


def format_links(container: Container, index: ContainerIndex) -> list[str] | None:
    """Return the links as inspect shows them: "/db:/web/database"."""
    return [f"/{other.name}:/{container.name}/{alias}" for alias, other in linked_containers(container, index)] or None


def link_alias_names(container: Container, index: ContainerIndex) -> list[str]:
    """Return the container's link names, such as "/web/database" if container web links to it as "database"."""
    parents = index.containers_linking_to(container.id)
    return [
        f"/{parent.name}/{alias}"
        for parent in parents
        for alias, other in linked_containers(parent, index)
        if other is container
    ]


def link_hosts_entries(container: Container, deps: ContainerDeps) -> tuple[ExtraHost, ...]:
    """Return the /etc/hosts entries for the running linked containers."""
    hosts: list[ExtraHost] = []
    for alias, other in linked_containers(container, deps.index):
        endpoint = _bridge_endpoint(deps, other)
        names = tuple(dict.fromkeys((alias, other.config.hostname, other.name)))
        addresses = (endpoint.ip_address, endpoint.global_ipv6_address) if endpoint else ()
        hosts += [ExtraHost(address=address, names=names) for address in addresses if address]
    return tuple(hosts)


def _bridge_endpoint(deps: ContainerDeps, container: Container) -> EndpointSettings | None:
    sandbox = deps.networks.find_sandbox(container.id)
    return sandbox.endpoints.get(_BRIDGE) if sandbox else None


def link_environment(container: Container, deps: ContainerDeps) -> list[str]:
    """Return the NAME=VALUE variables of all links. Raises Conflict if a linked container is not running or not on the default bridge."""
    env: list[str] = []
    for alias, other in linked_containers(container, deps.index):
        if not other.running:
            raise Conflict(f"Cannot link to a non running container: /{other.name} AS /{container.name}/{alias}")
        endpoint = _bridge_endpoint(deps, other)
        if endpoint is None:
            raise Conflict(f"Cannot link to /{other.name}, as it does not belong to the default network")
        env += _link_variables(f"/{container.name}/{alias}", endpoint.ip_address, other)
    return env


def _link_variables(name: str, address: str, other: Container) -> Iterator[str]:
    prefix = name.rpartition("/")[2].upper().replace("-", "_")
    exposed = sorted(map(parse_port, other.config.exposed_ports), key=lambda port: (port[0], port[1] != "tcp"))
    if exposed:
        number, protocol = exposed[0]
        yield f"{prefix}_PORT={protocol}://{address}:{number}"
    for first, last in _port_ranges(exposed):
        range_prefix = f"{prefix}_PORT_{first[0]}_{first[1].upper()}"
        yield f"{range_prefix}_START={first[1]}://{address}:{first[0]}"
        yield f"{range_prefix}_PORT_START={first[0]}"
        yield f"{range_prefix}_END={last[1]}://{address}:{last[0]}"
        yield f"{range_prefix}_PORT_END={last[0]}"
    for number, protocol in exposed:
        port = f"{prefix}_PORT_{number}_{protocol.upper()}"
        yield f"{port}={protocol}://{address}:{number}"
        yield f"{port}_ADDR={address}"
        yield f"{port}_PORT={number}"
        yield f"{port}_PROTO={protocol}"
    yield f"{prefix}_NAME={name}"
    for text in other.config.env:
        variable, equals, value = text.partition("=")
        if equals and variable not in ("HOME", "PATH"):
            yield f"{prefix}_ENV_{variable}={value}"


def _port_ranges(ports: Sequence[tuple[int, str]]) -> Iterator[tuple[tuple[int, str], tuple[int, str]]]:
    """Yield the first and last port of each range of three or more consecutive ports."""
    breaks = [n + 1 for n, (port, following) in enumerate(pairwise(ports)) if following[0] != port[0] + 1]
    for start, end in pairwise([0, *breaks, len(ports)]):
        if end - start > 2:
            yield ports[start], ports[end - 1]


def refresh_linking_hosts_files(deps: ContainerDeps, changed: Container) -> None:
    """Update /etc/hosts in the running containers that link to `changed`."""
    for parent in deps.index.containers_linking_to(changed.id):
        if parent.active:
            deps.networks.set_links(parent.id, link_hosts_entries(parent, deps))


def find_link_target(index: ContainerIndex, ref: str) -> Container:
    """Return the target of a link name such as "web/database". Raises NotFound."""
    name, _, alias = ref.strip("/").partition("/")
    for link_alias, other in linked_containers(index.get(name), index):
        if link_alias == alias:
            return other
    raise NotFound(f"No such container: {ref}", ("container", ref), code=ErrorCode.NO_SUCH_CONTAINER)


def remove_link(deps: ContainerDeps, ref: str) -> None:
    """Remove a link, as in `docker rm --link web/database`. Raises InvalidArgument, NotFound."""
    name, slash, alias = ref.strip("/").partition("/")
    if not slash:
        raise InvalidArgument("Conflict, cannot remove the default link name of the container")
    parent = deps.index.get(name)
    remaining = [text for text in parent.host_config.links or () if text.partition(":")[2] != alias]
    if len(remaining) == len(parent.host_config.links or ()):
        raise NotFound(f"No such link: {ref}", ("container", parent.id))
    parent.set_record(host=msgspec.structs.replace(parent.host_config, links=remaining or None))
    if parent.active:
        deps.networks.set_links(parent.id, link_hosts_entries(parent, deps))
