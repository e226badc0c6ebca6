"""Evaluates Swarm placement constraints such as `node.labels.zone == eu`.

The keys are node.id, node.hostname, node.ip, node.role, node.platform.os, node.platform.arch, node.labels.<key> and
engine.labels.<key>. As in SwarmKit, values are compared case-insensitively.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Callable
from functools import lru_cache

from common.model import Node
from common.model.shared import Platform
from common.notation.constraints import split_constraint
from common.text.platforms import normalize_architecture

AttributeGetter = Callable[[Node], str | None]


class PlacementConstraint:
    """A parsed constraint. `equal` is False for the != operator."""

    def __init__(self, key: str, equal: bool, value: str) -> None:
        self._equal = equal
        self._expected = normalize_architecture(value) if key == "node.platform.arch" else value.lower()
        self._get_value = (
            _ip_getter(value.lower()) if key == "node.ip" else _ATTRIBUTE_GETTERS.get(key) or _label_getter(key)
        )

    def allows(self, node: Node) -> bool:
        value = self._get_value(node)
        return (value is not None and value.lower() == self._expected) is self._equal


@lru_cache(maxsize=4096)
def parse_constraint(text: str) -> PlacementConstraint:
    """Parse a constraint expression. Raises InvalidArgument if it is malformed."""
    return PlacementConstraint(*split_constraint(text))


def fits_platform(node: Node, platforms: list[Platform]) -> bool:
    """Return whether the node matches one of the platforms. An empty list, OS or architecture matches anything."""
    if not platforms:
        return True
    actual = node.description.platform
    return any(
        (not p.os or p.os.lower() == actual.os.lower())
        and (
            not p.architecture or normalize_architecture(p.architecture) == normalize_architecture(actual.architecture)
        )
        for p in platforms
    )


def format_platform(platform: Platform) -> str:
    return f"{platform.os or 'linux'}/{normalize_architecture(platform.architecture)}"


_ATTRIBUTE_GETTERS: dict[str, AttributeGetter] = {
    "node.id": lambda node: node.id,
    "node.hostname": lambda node: node.description.hostname,
    "node.role": lambda node: node.spec.role,
    "node.platform.os": lambda node: node.description.platform.os,
    "node.platform.arch": lambda node: normalize_architecture(node.description.platform.architecture),
}


def _label_getter(key: str) -> AttributeGetter:
    group, _, label = key.split(".", 2)
    if group.lower() == "node":
        return lambda node: node.spec.labels.get(label)
    return lambda node: node.description.engine.labels.get(label)


def _ip_getter(network: str) -> AttributeGetter:
    return lambda node: network if _in_network(node.status.addr, network) else None


def _in_network(address: str, network: str) -> bool:
    try:
        return ipaddress.ip_address(address) in ipaddress.ip_network(network, strict=False)
    except ValueError:
        return False
