"""Recognizes the ports that the administrator allows only for some addresses or interfaces, and that Shoal must not open for all."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import NamedTuple

_MAX_SERVICE_PORTS = 1000


class PortRange(NamedTuple):
    protocol: str
    first: int
    last: int

    @property
    def is_specific(self) -> bool:
        """Whether the range stands for a service. A rule for 1024:65535 trusts its source, and does not restrict all those ports."""
        return self.last - self.first <= _MAX_SERVICE_PORTS

    def overlaps(self, other: PortRange) -> bool:
        return self.protocol == other.protocol and self.first <= other.last and other.first <= self.last


class AllowRule(NamedTuple):
    ports: PortRange
    is_limited: bool  # to some addresses or interfaces


def parse_port_ranges(protocol: str, text: str) -> list[PortRange]:
    """Parse a list such as `80,8000:8100` or `{ 80, 8000-8100 }`."""
    bounds = re.findall(r"(\d+)(?:[:-](\d+))?", text)
    return [PortRange(protocol, int(first), int(last or first)) for first, last in bounds]


def parse_port(port: str) -> PortRange:
    """Parse `80/tcp` or `8000-8100/tcp`."""
    numbers, protocol = port.split("/")
    return parse_port_ranges(protocol, numbers)[0]


def is_restricted(port: str, rules: Iterable[AllowRule]) -> bool:
    """Return whether the rules of one firewall allow the port, but not for everyone."""
    target = parse_port(port)
    matching = [rule for rule in rules if rule.ports.overlaps(target)]
    return all(rule.is_limited for rule in matching) and any(rule.ports.is_specific for rule in matching)


def has_allow_list(port: str, rules: Iterable[AllowRule]) -> bool:
    """Return whether a rule allows the port for some sources, even if another one allows it for everyone."""
    target = parse_port(port)
    return any(rule.is_limited and rule.ports.is_specific and rule.ports.overlaps(target) for rule in rules)


def describe_restricted_ports(ports: Iterable[str]) -> str:
    return (
        f"Your own rules restrict {', '.join(ports)} to some addresses, and Shoal does not widen them. "
        "Check that they admit your users and nodes."
    )
