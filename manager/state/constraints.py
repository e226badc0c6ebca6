"""Parses and evaluates Swarm placement constraints such as `node.labels.zone == eu`.

The keys are node.id, node.hostname, node.ip, node.role, node.platform.os, node.platform.arch, node.labels.<key> and
engine.labels.<key>. As in SwarmKit, values are compared case-insensitively.
"""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Callable
from functools import lru_cache

from common.errors import InvalidArgument
from common.model import Node
from common.model.shared import Platform
from common.text.platforms import normalize_architecture

_KEY_PATTERN = re.compile(r"[a-z_][a-z0-9\-_.]+", re.IGNORECASE)
_VALUE_PATTERN = re.compile(r"[a-z0-9:\-_\s.*()?+\[\]\\^$|/]+", re.IGNORECASE)
NODE_ATTRIBUTES = ("node.id", "node.hostname", "node.ip", "node.role", "node.platform.os", "node.platform.arch")
_LABEL_PREFIXES = ("node.labels.", "engine.labels.")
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
    for operator in ("==", "!="):
        key, separator, value = (part.strip() for part in text.partition(operator))
        if separator:
            return PlacementConstraint(_validate_key_and_value(text, key, value), operator == "==", value)
    raise InvalidArgument(f"invalid placement constraint {text!r}: constraint expected one operator from ==, !=")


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


def _validate_key_and_value(text: str, raw_key: str, value: str) -> str:
    """Validate a constraint's key and value, and return the key for lookup. Only label keys are case-sensitive."""
    key = raw_key.lower()
    label = any(key.startswith(prefix) and key != prefix for prefix in _LABEL_PREFIXES)
    if not _KEY_PATTERN.fullmatch(raw_key) or not (label or key in NODE_ATTRIBUTES):
        raise InvalidArgument(
            f"invalid placement constraint {text!r}: key '{raw_key}' is invalid,"
            f" use {', '.join(NODE_ATTRIBUTES)}, node.labels.<key> or engine.labels.<key>"
        )
    if not _VALUE_PATTERN.fullmatch(value):
        raise InvalidArgument(f"invalid placement constraint {text!r}: value '{value}' is invalid")
    return raw_key if label else key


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
