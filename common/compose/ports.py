"""Translates the published ports of a compose service into PortConfigs."""

from __future__ import annotations

from typing import Any

from common.compose.keys import check_compose_keys
from common.compose.values import as_str, parse_compose_value
from common.notation.ports import parse_publish_flag
from common.notation.service import parse_service_ports

_PORT_KEYS = ("target", "published", "protocol", "mode", "host_ip", "policy", "health_port", "proxy_protocol")


def translate_ports(value: Any, where: str) -> list[dict[str, Any]]:
    """Translate one entry, either `8080:80` or a map. A range produces several ports."""
    if not isinstance(value, dict):
        return parse_compose_value(parse_service_ports, value, where)
    entry = check_compose_keys(value, (*_PORT_KEYS, "name", "app_protocol"), where)
    fields = {key: as_str(entry[key], f"{where}.{key}") for key in _PORT_KEYS if entry.get(key) is not None}
    ports = parse_compose_value(
        parse_service_ports, ",".join(f"{key.replace('_', '-')}={fields[key]}" for key in fields), where
    )
    name = as_str(entry.get("name"), f"{where}.name")
    return [{**port, "Name": name} for port in ports] if name else ports


def has_written_address(value: Any) -> bool:
    """Return whether a valid entry names an address. That includes 0.0.0.0 and ::, which its PortConfigs omit."""
    if isinstance(value, dict):
        return bool(value.get("host_ip"))
    text = str(value)
    if "=" in text:
        return "host-ip=" in text
    return any(port.ip for port in parse_publish_flag(text))
