"""Determines a visitor's address from the PROXY protocol and from the headers of trusted proxies."""

from __future__ import annotations

import asyncio
import struct
from collections.abc import Iterable, Sequence
from ipaddress import IPv4Network, IPv6Network, ip_address, ip_network

from common.text.addresses import parse_unmapped_ip
from common.web.forwarded import MAX_TRUSTED_HOPS

Networks = Sequence[IPv4Network | IPv6Network]
_PROXY_HEADER = struct.Struct("!12sBBH")  # signature, version and command, family and protocol, remaining length
_PROXY_SIGNATURE = b"\r\n\r\n\0\r\nQUIT\n"
_ADDRESS_SIZES = {0x11: 4, 0x21: 16}  # TCP over IPv4 and IPv6


async def read_proxy_header(reader: asyncio.StreamReader) -> str:
    """Read a header of version 2 of the PROXY protocol, and return the client's address. Raises ConnectionError."""
    try:
        signature, _, family, length = _PROXY_HEADER.unpack(await reader.readexactly(_PROXY_HEADER.size))
        addresses = await reader.readexactly(length)
    except asyncio.IncompleteReadError:
        raise ConnectionResetError("the connection ended in its PROXY header") from None

    size = _ADDRESS_SIZES.get(family)
    if signature != _PROXY_SIGNATURE or size is None or length < size:
        raise ConnectionAbortedError("the PROXY header names no client")
    return normalize_address(str(ip_address(addresses[:size])))


def normalize_address(text: str) -> str:
    """Return the IP address in its usual form and without a zone, or "" if the text is not one."""
    address = parse_unmapped_ip(text)
    return "" if address is None else str(address)


def parse_networks(texts: Iterable[str]) -> Networks:
    return [ip_network(text, strict=False) for text in texts]


def is_in_networks(address: str, networks: Networks) -> bool:
    parsed = ip_address(address)
    return any(parsed in network for network in networks)


def find_forwarded_address(peer: str, forwarded_for: Iterable[str], trusted: Networks) -> str:
    """Return the first address that is not a trusted proxy, going back from `peer` through the X-Forwarded-For headers."""
    hops = ",".join(forwarded_for).rsplit(",", MAX_TRUSTED_HOPS)[-MAX_TRUSTED_HOPS:]
    address = peer
    while hops and is_in_networks(address, trusted):
        previous = normalize_address(_strip_port(hops.pop().strip()))
        if not previous:
            break
        address = previous
    return address


def _strip_port(hop: str) -> str:
    """Some load balancers append the client's port."""
    if hop.startswith("["):
        return hop[1:].partition("]")[0]
    return hop.partition(":")[0] if hop.count(":") == 1 else hop
