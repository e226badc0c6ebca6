"""Parses and validates exposed and published ports, including ranges. worker/network binds them."""

from __future__ import annotations

import ipaddress
from collections.abc import Iterator

from common.errors import InvalidArgument
from common.model.container import ContainerConfig, HostConfig, PortBinding
from worker.network.base import PortMapping

_PROTOCOLS = ("tcp", "udp", "sctp")


def parse_port(text: str) -> tuple[int, str]:
    """Parse "80" or "80/tcp" into (80, "tcp"). Raises InvalidArgument."""
    number, _, protocol = text.partition("/")
    protocol = protocol.lower() or "tcp"
    if protocol not in _PROTOCOLS:
        raise InvalidArgument(f"invalid port specification: {text!r}: protocol must be one of {', '.join(_PROTOCOLS)}")
    return _parse_port_number(number, text, minimum=1), protocol


def _parse_port_number(number: str, text: str, *, minimum: int) -> int:
    if not (number.isascii() and number.isdecimal()) or not minimum <= int(number) <= 65_535:
        raise InvalidArgument(
            f"invalid port specification: {text!r}: port must be a number between {minimum} and 65535"
        )
    return int(number)


def exposed_ports(config: ContainerConfig) -> list[tuple[int, str]]:
    """Return all exposed ports, expanding ranges such as "8000-8010/tcp". Raises InvalidArgument."""
    ports = []
    for text in config.exposed_ports:
        numbers, _, protocol = text.partition("/")
        first, _, last = numbers.partition("-")
        low, kind = parse_port(f"{first}/{protocol}" if protocol else first)
        high = parse_port(last)[0] if last else low
        if high < low:
            raise InvalidArgument(f"invalid port specification: {text!r}: the end of the range is lower than the start")
        ports += [(number, kind) for number in range(low, high + 1)]
    return ports


def port_mappings(config: ContainerConfig, host: HostConfig) -> tuple[PortMapping, ...]:
    """Return the ports to publish. Raises InvalidArgument."""
    mappings = [
        mapping
        for text, bindings in host.port_bindings.items()
        for binding in bindings or ()
        for mapping in _parse_binding(*parse_port(text), binding)
    ]
    if host.publish_all_ports:
        bound = {(mapping.container_port, mapping.protocol) for mapping in mappings}
        mappings += [
            PortMapping(protocol=protocol, container_port=number)
            for number, protocol in exposed_ports(config)
            if (number, protocol) not in bound
        ]
    return tuple(mappings)


def _parse_binding(number: int, protocol: str, binding: PortBinding) -> Iterator[PortMapping]:
    if binding.host_ip:
        try:
            ipaddress.ip_address(binding.host_ip)
        except ValueError:
            raise InvalidArgument(f"invalid host address {binding.host_ip!r} for published port {number}") from None
    first, dash, last = binding.host_port.partition("-")
    low = _parse_port_number(first, binding.host_port, minimum=1 if dash else 0) if binding.host_port else 0
    high = _parse_port_number(last, binding.host_port, minimum=low) if dash else 0
    yield PortMapping(
        protocol=protocol, container_port=number, host_ip=binding.host_ip, host_port=low, last_host_port=high
    )


def normalize_exposed_ports(config: ContainerConfig, host: HostConfig) -> dict[str, dict[str, object]]:
    """Return ExposedPorts in canonical form, with every published port added."""
    texts = [f"{number}/{protocol}" for number, protocol in exposed_ports(config)]
    texts += ["{}/{}".format(*parse_port(text)) for text in host.port_bindings]
    return {text: {} for text in dict.fromkeys(texts)}
