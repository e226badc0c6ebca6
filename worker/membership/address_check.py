"""Checks that this host still has the node's advertised address. The address may have changed, or the node may have been cloned.

This module only diagnoses; worker/membership/membership.py acts on the result.
"""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from ipaddress import ip_address, ip_network

import aiohttp
import msgspec
from msgspec.structs import replace

from common.errors import Unavailable
from common.identity import NodeIdentity
from common.identity.client import ManagerClient, RequestTimeout
from common.identity.manager_start import DAEMON_TOKEN_HEADER
from common.identity.requests import ROOTS_PATH
from common.identity.tls import SERVER_NAME, peer_from_certificate, pinned_roots_tls_context
from common.net.local_addresses import is_container_interface
from common.text.addresses import join_host_port
from worker.membership.addresses import (
    ADDRESS_AUTOMATIC,
    ADDRESS_EXTERNAL,
    Interfaces,
    all_addresses,
    source_address_for,
    split_host_port,
)
from worker.network.kernel import rtnl
from worker.network.kernel.netlink import NetlinkSocket

PROBE_TIMEOUT = 2.0  # seconds
MAX_FORMER_ADDRESSES = 8
_SUBNET_PREFIX_LENGTHS = {4: 24, 6: 64}  # by IP version


class AddressCheckResult(msgspec.Struct, frozen=True):
    """Holds the corrected `identity` and a user-facing `error`. `is_clone` means that another host is running this manager."""

    identity: NodeIdentity
    error: str = ""
    is_clone: bool = False


async def check_advertised_address(
    identity: NodeIdentity,
    interfaces: Interfaces,
    probe_manager: Callable[[str], Awaitable[str]],
    find_source: Callable[[Sequence[str]], Awaitable[str]],
    is_clone_at: Callable[[str], Awaitable[bool]],
) -> AddressCheckResult:
    """Check the advertised address, and choose a new one if that is safe.

    `probe_manager` returns the node ID of the manager at a host:port. `find_source` returns the local address from which the managers
    are reachable. Both return "" if there is none. `is_clone_at` returns whether another daemon runs this node's manager at a host:port.
    """
    host, port = split_host_port(identity.advertise)
    if not _is_missing(host, interfaces):
        return AddressCheckResult(identity)
    is_manager = identity.role == "manager"
    if is_manager and await is_clone_at(identity.advertise):
        return AddressCheckResult(identity, _clone_message(identity), is_clone=True)
    if identity.address_kind == ADDRESS_EXTERNAL:
        return AddressCheckResult(identity)

    # A route alone proves nothing: while a VPN is down, the default route would select the public address.
    others = [address for address in identity.managers if address != identity.advertise]
    node_ids = await asyncio.gather(*map(probe_manager, others))
    responding = [address for address, node_id in zip(others, node_ids, strict=True) if node_id]
    new_host = await find_source(responding) if responding else ""
    if not new_host and not is_manager:
        return AddressCheckResult(identity)

    new_host = new_host or _find_successor_address(host, identity.address_kind, interfaces)
    if not new_host:
        return AddressCheckResult(identity, _lost_address_message(host))
    return AddressCheckResult(with_advertise_address(identity, join_host_port(new_host, port)))


def _find_successor_address(old_host: str, kind: str, interfaces: Interfaces) -> str:
    """Return the only address that can take the place of `old_host`, or "".

    It has the same IP version, because other nodes may lack IPv6. An address that was specified also keeps its network.
    """
    old = ip_address(old_host)
    candidates = [ip_address(str(address)) for address in all_addresses(interfaces)]
    candidates = [address for address in candidates if address.version == old.version]
    if kind != ADDRESS_AUTOMATIC:
        subnet = ip_network((old, _SUBNET_PREFIX_LENGTHS[old.version]), strict=False)
        candidates = [address for address in candidates if address in subnet or (address.is_global and old.is_global)]
    return str(candidates[0]) if len(candidates) == 1 else ""


async def fetch_manager_node_id(address: str, context: ssl.SSLContext) -> str:
    """Return the node ID in the verified certificate of the manager at host:port, or "" if none responds."""
    host, port = split_host_port(address)
    with suppress(OSError, TimeoutError):
        async with asyncio.timeout(PROBE_TIMEOUT):
            _, writer = await asyncio.open_connection(host, port, ssl=context, server_hostname=SERVER_NAME)
        peer = peer_from_certificate(writer.get_extra_info("ssl_object").getpeercert())
        writer.transport.abort()
        return peer.node_id if peer else ""
    return ""


async def is_clone_running_at(address: str, identity: NodeIdentity, daemon_token: str) -> bool:
    """Return whether a manager at host:port has this node's ID, but was started by another daemon.

    The node ID alone proves nothing: a NAT may loop the connection back, or the address may return to this host during the probe.
    """
    context = pinned_roots_tls_context(identity.roots)  # a clone's own certificate may have expired
    if await fetch_manager_node_id(address, context) != identity.node_id:
        return False

    timeout = RequestTimeout(PROBE_TIMEOUT)
    try:
        async with (
            ManagerClient(lambda: context) as client,
            client.request("GET", address, ROOTS_PATH, timeout) as response,
        ):
            return response.headers.get(DAEMON_TOKEN_HEADER) != daemon_token
    except (aiohttp.ClientError, OSError):
        return False


async def find_source_address(managers: Sequence[str]) -> str:
    """Return this host's source address for the first manager to which it has a route, or ""."""
    for address in managers:
        with suppress(Unavailable):
            return await asyncio.to_thread(source_address_for, *split_host_port(address))
    return ""


def _is_missing(host: str, interfaces: Interfaces) -> bool:
    """Return whether `host` is an IP address that this host lacks. Host names and loopback addresses never count as missing."""
    try:
        address = ip_address(host)
    except ValueError:
        return False
    return not address.is_loopback and address not in all_addresses(interfaces)


def with_advertise_address(identity: NodeIdentity, advertise: str) -> NodeIdentity:
    """Return `identity` at another host:port. Listen and data path addresses on the old host move with it."""
    if advertise == identity.advertise:
        return identity
    old_host, _ = split_host_port(identity.advertise)
    new_host, _ = split_host_port(advertise)
    if identity.data_path == old_host:
        identity = replace(identity, data_path=new_host)
    if identity.listen == identity.advertise:
        identity = replace(identity, listen=advertise)

    managers = [advertise if address == identity.advertise else address for address in identity.managers]
    former = [address for address in (identity.advertise, *identity.former_addresses) if address != advertise]
    return replace(identity, advertise=advertise, managers=managers, former_addresses=former[:MAX_FORMER_ADDRESSES])


def _clone_message(identity: NodeIdentity) -> str:
    return (
        f"this host is a clone of node {identity.node_id}, whose manager is running at {identity.advertise}. If "
        "this host replaces the other, turn that one off, and run `systemctl restart shoald` here. Otherwise run "
        '"docker swarm leave --force" here, which erases this host\'s copy of the cluster state, and join it again'
    )


def _lost_address_message(host: str) -> str:
    return (
        f"this manager's advertised address {host} is no longer assigned to this host: restore it, or run `shoal swarm join "
        "--advertise-addr ADDRESS MANAGER` here, which keeps the node's data. The only manager passes its own address twice"
    )


def list_host_addresses(bridge: str) -> dict[str, list[rtnl.Address]]:
    """Return the global addresses of each interface, IPv4 first, except container interfaces and `bridge`. This blocks briefly."""
    by_name: dict[str, list[rtnl.Address]] = {}
    with NetlinkSocket() as sock:
        names = rtnl.link_names(sock)
        for index, address in rtnl.list_addresses(sock):
            name = names.get(index, "")
            if name and name != bridge and not is_container_interface(name) and not address.is_loopback:
                by_name.setdefault(name, []).append(address)
    return {name: sorted(ips, key=lambda address: address.version) for name, ips in by_name.items()}
