"""Parses published ports: [IP:][HOST[-HOST]:]PORT[-PORT][/PROTOCOL], or the long syntax target=80,published=8080."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any

from common.notation.fields import parse_csv_options

PROTOCOLS = ("tcp", "udp", "sctp")


class ParsedPortMapping:
    """Describes one container port. `host` is a port, a range, or "" for any free port. A host port of 0 is stored as ""."""

    def __init__(self, private: int, protocol: str = "tcp", host: str = "", ip: str = "") -> None:
        self.private, self.protocol, self.host, self.ip = private, protocol, host, ip

    @property
    def key(self) -> str:
        return f"{self.private}/{self.protocol}"


def parse_publish_flag(text: str) -> list[ParsedPortMapping]:
    """Parse a -p argument, expanding ranges. Raises ValueError."""
    if "=" in text:
        return _parse_long_syntax(text)
    ip, host, container = _split(text)
    container, _, protocol = container.partition("/")
    protocol = (protocol or "tcp").lower()
    if protocol not in PROTOCOLS:
        raise ValueError(f"invalid port {text!r}: protocol must be one of {', '.join(PROTOCOLS)}")
    return [ParsedPortMapping(private, protocol, public, ip) for private, public in _pair_ranges(container, host, text)]


def port_bindings(ports: Iterable[ParsedPortMapping]) -> dict[str, list[dict[str, str]]]:
    """Build HostConfig.PortBindings."""
    result: dict[str, list[dict[str, str]]] = {}
    for port in ports:
        result.setdefault(port.key, []).append({"HostIp": port.ip, "HostPort": port.host})
    return result


def parse_expose_flag(text: str) -> list[str]:
    """Expand 80-82/udp to ["80/udp", "81/udp", "82/udp"]."""
    if ":" in text:
        raise ValueError(
            f"invalid exposed port {text!r}: expected PORT[-PORT][/PROTOCOL]; use -p to publish it on the host"
        )
    return [port.key for port in parse_publish_flag(text)]


def _split(text: str) -> tuple[str, str, str]:
    """Split the short syntax into IP, host port and container port. IPv6 addresses are in brackets."""
    ip = ""
    rest = text
    if text.startswith("["):
        ip, closing, rest = text[1:].partition("]:")
        if not closing:
            raise ValueError(f"invalid port {text!r}: missing ']:' after the IPv6 address")
    parts = rest.split(":")
    if len(parts) == 3 and not ip:
        return parts[0], parts[1], parts[2]
    if len(parts) == 2:
        return ip, parts[0], parts[1]
    if len(parts) == 1 and not ip:
        return "", "", parts[0]
    raise ValueError(f"invalid port {text!r}: expected [IP:][HOST:]PORT[/PROTOCOL]")


def _pair_ranges(container: str, host: str, text: str) -> Iterator[tuple[int, str]]:
    first, last = parse_port_range(container, text)
    if host in ("", "0"):
        yield from ((port, "") for port in range(first, last + 1))
        return
    low, high = parse_port_range(host, text)
    if first == last:
        yield first, host
    elif high - low == last - first:
        yield from ((first + n, str(low + n)) for n in range(last - first + 1))
    else:
        raise ValueError(f"invalid port {text!r}: ranges {host} and {container} must be the same length")


def parse_port_range(text: str, argument: str) -> tuple[int, int]:
    first, dash, last = text.partition("-")
    try:
        low, high = int(first), int(last if dash else first)
    except ValueError:
        raise ValueError(f"invalid port {argument!r}: {text!r} is not a port or port range") from None
    if not 0 < low <= high <= 65535:
        raise ValueError(f"invalid port {argument!r}: {text!r} is out of range (1 to 65535)")
    return low, high


def _parse_long_syntax(text: str) -> list[ParsedPortMapping]:
    fields: dict[str, Any] = dict(parse_csv_options(text, ("target", "published", "protocol", "mode")))
    if not fields.get("target"):
        raise ValueError(f"invalid port {text!r}: target is required")
    host = fields.get("published") or ""
    return parse_publish_flag(f"{host + ':' if host else ''}{fields['target']}/{fields.get('protocol') or 'tcp'}")
