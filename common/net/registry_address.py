"""Parses the `registry` setting, which lists the listen addresses of a node's registry, and the `registry-mirrors` setting."""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from common.errors import InvalidArgument
from common.text.addresses import split_address
from common.text.image_reference import DEFAULT_DOMAIN

OFF = "off"
LOOPBACK_REGISTRY = re.compile(r"(localhost|127\.[0-9.]+|\[::1\]):")


class ListenAddress(NamedTuple):
    """Holds the IP addresses and the port to listen on."""

    hosts: tuple[str, ...]
    port: int

    @property
    def is_loopback(self) -> bool:
        return all(ipaddress.ip_address(host).is_loopback for host in self.hosts)


def parse_listen_address(text: str) -> ListenAddress:
    """Parse localhost:PORT or IP:PORT. Raises InvalidArgument."""
    host, port = split_address(text)
    if not (host and port.isdecimal() and 0 <= int(port) < 1 << 16):
        raise InvalidArgument(f"invalid registry address {text!r}: expected localhost:PORT, IP:PORT or {OFF}")
    if host == "localhost":
        return ListenAddress(("127.0.0.1", "::1"), int(port))
    try:
        return ListenAddress((str(ipaddress.ip_address(host)),), int(port))
    except ValueError:
        raise InvalidArgument(
            f"invalid registry address {text!r}: {host!r} is neither localhost nor an IP address"
        ) from None


def registry_listen_addresses(settings: list[str]) -> list[ListenAddress]:
    return [parse_listen_address(text) for text in settings if text != OFF]


def parse_registry_mirrors(settings: Iterable[str]) -> Iterator[tuple[str, str]]:
    """Yield the registry and mirror URL of each `registry-mirrors` entry."""
    for text in settings:
        registry, _, url = text.rpartition("=")
        yield registry or DEFAULT_DOMAIN, url.rstrip("/")


def local_registry_domain(settings: list[str]) -> str:
    """Return the domain of this node's own registry in image names, such as localhost:5000, or "" if it is disabled."""
    addresses = registry_listen_addresses(settings)
    return next((f"localhost:{address.port}" for address in addresses if address.is_loopback), "")


def is_local_registry(host: str, settings: list[str]) -> bool:
    """Return whether `host`, such as localhost:5000, is this node's own registry on loopback."""
    name, port = split_address(host.lower())
    return any(
        port == str(address.port) and address.is_loopback and (name == "localhost" or name in address.hosts)
        for address in registry_listen_addresses(settings)
    )
