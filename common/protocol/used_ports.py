"""Reports the host ports that a node's containers and registry use, in a header on requests that may publish ports."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

USED_PORTS_HEADER = "X-Shoal-Held-Ports"
YIELDING_PORTS_HEADER = "X-Shoal-Yielding-Ports"
PROXY_PORTS_HEADER = "X-Shoal-Proxy-Ports"
REGISTRY_OWNER = "Shoal's own registry"
_MAX_HEADER_LENGTH = 6000  # characters; conflicts with ports beyond the cutoff are detected when the service runs
_CONTAINER_PREFIX = "container "


def used_ports_header(containers: Mapping[str, str], registry: list[int]) -> dict[str, str]:
    """Build the header. `containers` maps ports such as `8080/tcp` to container names."""
    entries = [f"{port}/tcp=" for port in registry] + [f"{port}={name}" for port, name in containers.items()]
    text = ",".join(entries)
    return (
        {USED_PORTS_HEADER: text if len(text) <= _MAX_HEADER_LENGTH else text[:_MAX_HEADER_LENGTH].rpartition(",")[0]}
        if entries
        else {}
    )


def parse_used_ports(headers: Mapping[str, str]) -> dict[str, str]:
    """Return a description of each port's owner, by port."""
    pairs = (entry.partition("=") for entry in headers.get(USED_PORTS_HEADER, "").split(",") if entry)
    return {port: f"{_CONTAINER_PREFIX}{name}" if name else REGISTRY_OWNER for port, _, name in pairs}


def yielding_ports_header(ports: Iterable[int]) -> dict[str, str]:
    """Build the header for the TCP ports that the proxy or the registry holds on loopback, and releases to whoever publishes them."""
    return {YIELDING_PORTS_HEADER: ",".join(map(str, sorted(ports)))}


def parse_yielding_ports(headers: Mapping[str, str]) -> set[int]:
    return _parse_port_list(headers.get(YIELDING_PORTS_HEADER, ""))


def proxy_ports_header(ports: Iterable[int]) -> dict[str, str]:
    """Build the header for the TCP ports that the proxy holds for routes outside `localhost`."""
    return {PROXY_PORTS_HEADER: ",".join(map(str, sorted(ports)))}


def parse_proxy_ports(headers: Mapping[str, str]) -> set[int]:
    return _parse_port_list(headers.get(PROXY_PORTS_HEADER, ""))


def _parse_port_list(text: str) -> set[int]:
    return {int(entry) for entry in text.split(",") if entry.isdecimal()}


def is_port_owner_a_container(owner: str) -> bool:
    return owner.startswith(_CONTAINER_PREFIX)
