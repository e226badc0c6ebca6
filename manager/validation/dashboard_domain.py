"""Validates the dashboard's domain, and keeps services away from its hostname and from the proxy's ports."""

from __future__ import annotations

from collections.abc import Sequence
from ipaddress import ip_network

from common.errors import InvalidArgument
from common.notation.web import normalize_hostname
from common.web.service_routes import is_private_hostname

MAX_ALLOWED_NETWORKS = 256


def parse_dashboard_hostname(text: str) -> str:
    """Return the hostname in lowercase ASCII. Raises InvalidArgument if no public CA could certify it."""
    hostname = normalize_hostname(text)
    if not hostname or hostname.startswith("*"):
        raise InvalidArgument(
            f"invalid hostname {text!r}: use a name such as shoal.example.com, without a scheme, port, path or wildcard"
        )
    parent, _, top_level = hostname.rpartition(".")
    if not parent or top_level.isdecimal() or is_private_hostname(hostname):
        raise InvalidArgument(
            f"{hostname} cannot get a public certificate: use a name in a domain that you own, such as shoal.example.com"
        )
    return hostname


def parse_allow_list(networks: Sequence[str]) -> list[str]:
    """Return the networks in CIDR notation, without duplicates. Raises InvalidArgument."""
    if len(networks) > MAX_ALLOWED_NETWORKS:
        raise InvalidArgument(f"the allow list has more than {MAX_ALLOWED_NETWORKS} entries: use larger networks")
    return list(dict.fromkeys(map(_parse_network, networks)))


def _parse_network(text: str) -> str:
    try:
        return str(ip_network(text.strip()))
    except ValueError:
        raise InvalidArgument(
            f"invalid network {text!r}: use an address, or a network without host bits such as 203.0.113.0/24"
        ) from None
