"""Parses --add-host, and converts --network (NAME, or name=NAME,alias=A,ip=…) to EndpointSettings."""

from __future__ import annotations

import ipaddress
from typing import Any

from common.notation.fields import parse_csv_options, parse_int_field
from common.notation.pairs import parse_key_value

Attachment = tuple[str, dict[str, Any]]  # network name and EndpointSettings

_FIELDS = ("name", "alias", "ip", "ip6", "mac-address", "link-local-ip", "driver-opt", "gw-priority")


def parse_network_flag(text: str) -> Attachment:
    if "=" not in text:
        if not text:
            raise ValueError("invalid network: the name is empty")
        return text, {}
    name, settings = "", {}  # type: str, dict[str, Any]
    for field, raw in parse_csv_options(text, _FIELDS):
        value = raw or ""
        if not value:
            raise ValueError(f"invalid network {text!r}: {field} requires a value")
        if field == "name":
            name = value
        else:
            _set_endpoint_field(settings, field, value)
    if not name:
        raise ValueError(f"invalid network {text!r}: name is required")
    return name, settings


def _set_endpoint_field(settings: dict[str, Any], field: str, value: str) -> None:
    if field == "alias":
        settings.setdefault("Aliases", []).append(value)
    elif field == "driver-opt":
        settings.setdefault("DriverOpts", {}).update([parse_key_value(value)])
    elif field == "gw-priority":
        settings["GwPriority"] = parse_int_field(field, value)
    elif field == "mac-address":
        settings["MacAddress"] = value
    else:
        set_endpoint_address(settings, field, value)


def set_endpoint_address(settings: dict[str, Any], field: str, value: str) -> None:
    """Set the `ip`, `ip6` or `link-local-ip` of an endpoint."""
    config = settings.setdefault("IPAMConfig", {})
    if field == "link-local-ip":
        config.setdefault("LinkLocalIPs", []).append(value)
    else:
        config["IPv4Address" if field == "ip" else "IPv6Address"] = value


def parse_add_host_flag(text: str) -> str:
    """Normalize name:ip or name=ip to name:ip. An IPv6 address may be in brackets."""
    positions = [text.index(separator) for separator in "=:" if separator in text]
    if not positions:
        raise ValueError(f"invalid host {text!r}: expected NAME:ADDRESS")
    index = min(positions)
    name, ip = text[:index], text[index + 1 :].removeprefix("[").removesuffix("]")
    if not name or not ip:
        raise ValueError(f"invalid host {text!r}: expected NAME:ADDRESS")
    if ip != "host-gateway":
        try:
            ipaddress.ip_address(ip)
        except ValueError:
            raise ValueError(f"invalid host {text!r}: {ip!r} is not an IP address") from None
    return f"{name}:{ip}"
