"""Parses service-only settings: secret and config files, published ports, hosts, placement preferences and resources."""

from __future__ import annotations

from typing import Any

from common.notation.fields import parse_csv_options, parse_int_field
from common.notation.networks import parse_add_host_flag, parse_network_flag
from common.notation.ports import PROTOCOLS, parse_port_range, parse_publish_flag

PUBLISH_MODES = ("ingress", "host")
_ROUTING_FIELDS = {"policy": "Policy", "health-port": "HealthPort", "proxy-protocol": "ProxyProtocol"}


def parse_secret_or_config_flag(text: str) -> dict[str, Any]:
    """Parse a secret or config, NAME or source=NAME,target=PATH,uid=U,gid=G,mode=0400, to {"Name": …, "File": {…}}."""
    if "=" not in text and "," not in text:
        fields: dict[str, str | None] = {"source": text}
    else:
        fields = dict(parse_csv_options(text, ("source", "src", "target", "uid", "gid", "mode")))
    source = fields.get("source") or fields.get("src")
    if not source:
        raise ValueError(f"invalid argument {text!r}: source is required")
    mode = fields.get("mode")
    return {
        "Name": source,
        "File": {
            "Name": fields.get("target") or source,
            "UID": fields.get("uid") or "0",
            "GID": fields.get("gid") or "0",
            "Mode": 0o444 if mode is None else parse_int_field("mode", mode, 8 if mode.startswith("0") else 10),
        },
    }


def parse_service_ports(text: str) -> list[dict[str, Any]]:
    """Parse 8080:80[/tcp] or target=80,published=8080,protocol=tcp,mode=host to one PortConfig per published port.

    Ingress mode also accepts policy=local[,health-port=8081] and proxy-protocol=v2. An address (127.0.0.1:8080:80 or
    host-ip=127.0.0.1) belongs to the task's node, so it implies host mode. 0.0.0.0 and :: are ignored.
    """
    if "=" not in text:
        return [port for p in parse_publish_flag(text) for port in _port_configs(p.key, p.host, "ingress", p.ip)]
    fields = dict(parse_csv_options(text, ("target", "published", "protocol", "mode", "host-ip", *_ROUTING_FIELDS)))
    protocol, mode = fields.get("protocol") or "tcp", fields.get("mode") or "ingress"
    if protocol not in PROTOCOLS or mode not in PUBLISH_MODES:
        raise ValueError(
            f"invalid port {text!r}: protocol must be one of {', '.join(PROTOCOLS)}, and mode one of {', '.join(PUBLISH_MODES)}"
        )
    published = fields.get("published")
    ports = parse_publish_flag(f"{published + ':' if published else ''}{fields.get('target') or ''}/{protocol}")
    return [
        {**port, **_routing_options(text, fields)}
        for p in ports
        for port in _port_configs(p.key, p.host, mode, fields.get("host-ip") or "")
    ]


def _routing_options(text: str, fields: dict[str, str | None]) -> dict[str, Any]:
    """Return the options that control how connections reach tasks. The manager validates them."""
    options: dict[str, Any] = {_ROUTING_FIELDS[name]: fields[name] for name in _ROUTING_FIELDS if fields.get(name)}
    if "HealthPort" in options:
        options["HealthPort"], _ = parse_port_range(options["HealthPort"], text)
    return options


def _port_configs(key: str, host: str, mode: str, ip: str) -> list[dict[str, Any]]:
    target, _, protocol = key.partition("/")
    port: dict[str, Any] = {"Protocol": protocol, "TargetPort": int(target), "PublishMode": mode}
    if ip not in ("", "0.0.0.0", "::"):
        port |= {"PublishMode": "host", "HostIP": ip}
    if not host:
        return [port]
    low, high = parse_port_range(host, host)
    return [{**port, "PublishedPort": number} for number in range(low, high + 1)]


def parse_service_extra_host(text: str) -> str:
    """Convert name:ip to the spec's format, `ip name`."""
    name, _, ip = parse_add_host_flag(text).partition(":")
    return f"{ip} {name}"


def parse_placement_preference(text: str) -> dict[str, Any]:
    strategy, _, descriptor = text.partition("=")
    if strategy != "spread" or not descriptor:
        raise ValueError(f"invalid placement preference {text!r}: expected spread=node.labels.NAME")
    return {"Spread": {"SpreadDescriptor": descriptor}}


def parse_service_network(text: str) -> dict[str, Any]:
    """Parse a network attachment, with its name as Target. Static addresses are not allowed."""
    name, settings = parse_network_flag(text)
    unsupported = settings.keys() - {"Aliases", "DriverOpts"}
    if unsupported:
        raise ValueError(f"invalid network {text!r}: services support only the alias and driver-opt options")
    return {"Target": name, **settings}


def parse_generic_resource(text: str) -> dict[str, Any]:
    """Parse a generic resource: gpu=2 is a count, and gpu=UUID1 is a named resource."""
    kind, equals, value = text.partition("=")
    if not kind or not equals or not value:
        raise ValueError(f"invalid generic resource {text!r}: expected name=count or name=id")
    if value.isdigit():
        return {"DiscreteResourceSpec": {"Kind": kind, "Value": int(value)}}
    return {"NamedResourceSpec": {"Kind": kind, "Value": value}}
