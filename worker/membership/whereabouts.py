"""Whether this node is where others look for it: its machine may have another address now, or a copy of it may run elsewhere.

Only judges. What follows is the membership's work (membership.py).
"""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from ipaddress import ip_address

import msgspec
from msgspec.structs import replace

from common.errors import InvalidArgument, Unavailable
from common.identity import Identity
from common.identity.tls import SERVER_NAME, peer_from_certificate
from common.nearby import is_container_interface
from worker.membership.addresses import (
    ADDRESS_AUTOMATIC,
    ADDRESS_EXTERNAL,
    Interfaces,
    all_addresses,
    join_host_port,
    sole_host_address,
    source_address_for,
    split_host_port,
)
from worker.network.kernel import rtnl
from worker.network.kernel.netlink import NetlinkSocket

PROBE_TIMEOUT = 2.0  # seconds that a manager at the node's address may take to show its certificate


class AddressCheckResult(msgspec.Struct, frozen=True):
    """The identity as it should be. `trouble`: what is wrong, for a user. `double`: another machine is this manager."""

    identity: Identity
    trouble: str = ""
    double: bool = False


async def check_advertised_address(
    identity: Identity,
    interfaces: Interfaces,
    holder: Callable[[str], Awaitable[str]],
    source: Callable[[Sequence[str]], Awaitable[str]],
) -> AddressCheckResult:
    """`holder` tells which manager answers at host:port, by its node id; `source` from which address this machine reaches managers;
    both "" for none."""
    host, port = split_host_port(identity.advertise)
    if not _is_missing(host, interfaces):
        return AddressCheckResult(identity)
    manages = identity.role == "manager"
    if manages and await holder(identity.advertise) == identity.node_id:
        return AddressCheckResult(identity, _clone_message(identity), double=True)
    if identity.address_kind == ADDRESS_EXTERNAL:
        return AddressCheckResult(identity)
    if not manages:
        own = await source(identity.managers)
        return AddressCheckResult(_with_advertise_address(identity, join_host_port(own, port)) if own else identity)
    if identity.address_kind != ADDRESS_AUTOMATIC:
        return AddressCheckResult(
            identity, _lost_address_message(host, "it was set by --advertise-addr, so no other one is chosen")
        )
    try:
        return AddressCheckResult(
            _with_advertise_address(
                identity, join_host_port(sole_host_address(_same_ip_version(host, interfaces)), port)
            )
        )
    except InvalidArgument as error:
        return AddressCheckResult(identity, _lost_address_message(host, error.message))


async def probe_manager_id(address: str, context: ssl.SSLContext) -> str:
    """Which manager listens at host:port, by its verified certificate; "" where none does."""
    host, port = split_host_port(address)
    with suppress(OSError, TimeoutError):
        async with asyncio.timeout(PROBE_TIMEOUT):
            _, writer = await asyncio.open_connection(host, port, ssl=context, server_hostname=SERVER_NAME)
        found = peer_from_certificate(writer.get_extra_info("ssl_object").getpeercert())
        writer.transport.abort()
        return found.node_id if found else ""
    return ""


async def find_source_address(managers: Sequence[str]) -> str:
    """This machine's address towards the first manager to which there is a way; "" where there is none."""
    for address in managers:
        with suppress(Unavailable):
            return await asyncio.to_thread(source_address_for, *split_host_port(address))
    return ""


def _same_ip_version(host: str, interfaces: Interfaces) -> Interfaces:
    """Addresses of the same IP version: a machine may be without its IPv4 address for a moment, and reachable by IPv6 to few."""
    return {name: [a for a in listed if (":" in str(a)) == (":" in host)] for name, listed in interfaces.items()}


def _is_missing(host: str, interfaces: Interfaces) -> bool:
    """A name may lead anywhere, and the loopback is always there."""
    try:
        address = ip_address(host)
    except ValueError:
        return False
    return not address.is_loopback and address not in all_addresses(interfaces)


def _with_advertise_address(identity: Identity, advertise: str) -> Identity:
    managers = [advertise if address == identity.advertise else address for address in identity.managers]
    return replace(identity, advertise=advertise, managers=managers)


def _clone_message(identity: Identity) -> str:
    return (
        f"another machine is node {identity.node_id} too, and its manager runs at {identity.advertise}: this one is a copy. "
        '"docker swarm leave --force" on one of them, then let it join again'
    )


def _lost_address_message(host: str, why: str) -> str:
    return (
        f"the address {host}, at which the other nodes look for this manager, is not on this machine any more: {why}. Give it "
        "back, or let the node leave and join again with another --advertise-addr"
    )


def list_host_addresses(bridge: str) -> dict[str, list[rtnl.Address]]:
    """Interface name → its global addresses, IPv4 first; none of bridges made for containers. Blocks briefly.

    `bridge`: the name of the default bridge.
    """
    found: dict[str, list[rtnl.Address]] = {}
    with NetlinkSocket() as sock:
        names = rtnl.link_names(sock)
        for index, address in rtnl.list_addresses(sock):
            name = names.get(index, "")
            if name and name != bridge and not is_container_interface(name) and not address.is_loopback:
                found.setdefault(name, []).append(address)
    return {name: sorted(listed, key=lambda address: address.version) for name, listed in found.items()}
