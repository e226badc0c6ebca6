"""Configures a sandbox's veth pairs, addresses and routes in the kernel. All calls block and must run in a pool thread.

This module is stateless. Callers supply the desired state, and worker/network/model/records.py persists it.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path

import msgspec

from common.errors import Conflict
from worker.network.kernel import namespaces, rtnl
from worker.network.kernel.links import remove_interface, set_interface_mtu, set_sysctl
from worker.network.kernel.netlink import NetlinkSocket
from worker.network.kernel.rtnl import Address
from worker.network.model.records import NetworkEndpoint
from worker.network.names.dns_sockets import DnsSockets
from worker.network.overlay.forwarding import new_bridge_fdb_entry

_LOOPBACK_INDEX = 1  # index of lo in every namespace


class SandboxInterfaceSpec(msgspec.Struct, frozen=True):
    """Combines an endpoint with its network's settings: the bridge index, the MTU and whether the bridge port is isolated.

    If `macvlan` (the kernel's mode constant) is set, `bridge` is the index of the parent interface.
    """

    endpoint: NetworkEndpoint
    bridge: int
    mtu: int
    isolated: bool
    macvlan: int = 0


class DefaultRoute(msgspec.Struct, frozen=True):
    """Specifies a default route by its interface in the sandbox and its gateway. An `mtu` of 0 means the interface's."""

    interface: str
    gateway: Address
    mtu: int = 0


def create_sandbox_netns(
    path: Path,
    specs: Sequence[SandboxInterfaceSpec],
    routes: Sequence[DefaultRoute],
    *,
    dns: bool,
    user_namespace: str = "",
) -> DnsSockets | None:
    """Create and pin the namespace and add its interfaces. If `dns` is set, also open and return the resolver's sockets."""

    def set_up_namespace() -> tuple[NetlinkSocket, DnsSockets | None]:
        sock = NetlinkSocket()
        sock.send(rtnl.set_link_up(_LOOPBACK_INDEX))
        return sock, DnsSockets.open_in_current_namespace() if dns else None

    sock, sockets = namespaces.create_netns(path, set_up_namespace, user_namespace)
    with sock:
        try:
            _add_interfaces(path, sock, specs, routes)
        except BaseException:
            if sockets:
                sockets.close()
            raise
    return sockets


def attach_interface(path: Path, spec: SandboxInterfaceSpec, routes: Sequence[DefaultRoute]) -> None:
    with namespaces.run_in_netns(path, NetlinkSocket) as sock:
        _add_interfaces(path, sock, [spec], routes)


def repair_interfaces(path: Path, specs: Sequence[SandboxInterfaceSpec], routes: Sequence[DefaultRoute]) -> None:
    """Restore the interfaces and routes of an open sandbox. A veth pair with a missing end is recreated."""
    with namespaces.run_in_netns(path, NetlinkSocket) as inside, NetlinkSocket() as host:
        for spec in specs:
            endpoint = spec.endpoint
            port = None if spec.macvlan else rtnl.get_link(host, endpoint.host_interface)
            link = rtnl.get_link(inside, endpoint.interface)
            if link is None or (port is None and not spec.macvlan):
                remove_endpoint_interface(path, endpoint)
                _add_interfaces(path, inside, [spec], ())
                continue
            if port is not None:
                rtnl.disable_link_local(host, endpoint.host_interface)
                host.send(
                    rtnl.set_bridge_port_up(endpoint.host_interface, spec.bridge), rtnl.set_mtu(port.index, spec.mtu)
                )
                _configure_bridge_port(host, port.index, spec)
            inside.send(rtnl.set_mac(link.index, endpoint.mac), rtnl.set_mtu(link.index, spec.mtu))
            _configure_interface(path, inside, endpoint)
        _set_default_routes(inside, routes)


def set_endpoint_mtu(path: Path, endpoint: NetworkEndpoint, mtu: int) -> None:
    """Set the MTU of both ends of a veth pair. Open TCP connections adapt their segment size.

    The host's end is set last. If it has the MTU, nothing is done, so a container keeps an MTU that it has set itself.
    """
    with NetlinkSocket() as host:
        port = rtnl.get_link(host, endpoint.host_interface)
    if port is not None and port.mtu == mtu:
        return

    namespaces.run_in_netns(path, partial(set_interface_mtu, endpoint.interface, mtu))
    set_interface_mtu(endpoint.host_interface, mtu)


def detach_interface(path: Path, endpoint: NetworkEndpoint, routes: Sequence[DefaultRoute]) -> None:
    remove_endpoint_interface(path, endpoint)
    with namespaces.run_in_netns(path, NetlinkSocket) as sock:
        _set_default_routes(sock, routes)


def remove_endpoint_interface(path: Path, endpoint: NetworkEndpoint) -> None:
    """Delete an endpoint's interface, through its host end if it has one. Idempotent."""
    if endpoint.host_interface:
        remove_interface(endpoint.host_interface)
    else:
        namespaces.run_in_netns(path, lambda: remove_interface(endpoint.interface))


def close_sandbox_netns(path: Path, endpoints: Sequence[NetworkEndpoint]) -> None:
    """Bring the interfaces down and unpin the namespace. Idempotent.

    Deleting the interfaces here would take 30 ms each, so the kernel deletes them later, in bulk, with the namespace. An interface
    that is down neither affects the bridge nor conflicts with a new macvlan interface that has the same MAC address.
    """
    _set_links_down(endpoint.host_interface for endpoint in endpoints)
    if macvlans := [endpoint.interface for endpoint in endpoints if not endpoint.host_interface]:
        with suppress(OSError):  # the namespace does not exist
            namespaces.run_in_netns(path, partial(_set_links_down, macvlans))
    namespaces.unpin_netns(path)


def _set_links_down(interfaces: Iterable[str]) -> None:
    with NetlinkSocket() as sock:
        for name in filter(None, interfaces):
            with suppress(OSError):
                sock.send(rtnl.set_link_down(name))


def _add_interfaces(
    path: Path, inside: NetlinkSocket, specs: Sequence[SandboxInterfaceSpec], routes: Sequence[DefaultRoute]
) -> None:
    if not specs:
        return
    descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        with NetlinkSocket() as host:
            for spec in specs:
                _create_interface(host, descriptor, spec)
    finally:
        os.close(descriptor)
    indices = {spec.endpoint.interface: _configure_interface(path, inside, spec.endpoint) for spec in specs}
    _set_default_routes(inside, routes, indices)


def _create_interface(host: NetlinkSocket, namespace: int, spec: SandboxInterfaceSpec) -> None:
    endpoint = spec.endpoint
    if spec.macvlan:
        host.send(
            rtnl.new_macvlan(
                endpoint.interface, spec.bridge, spec.macvlan, spec.mtu, mac=endpoint.mac, namespace=namespace
            )
        )
        return
    pair = rtnl.new_veth(
        endpoint.host_interface,
        spec.bridge,
        spec.mtu,
        peer_name=endpoint.interface,
        peer_mac=endpoint.mac,
        peer_namespace=namespace,
    )
    try:
        host.send(pair)
    except OSError as error:
        if error.errno != errno.EXFULL:
            raise
        raise Conflict(
            f"network {endpoint.network_id[:12]} has reached the kernel limit of 1,023 bridge ports on this node: "
            "use another network or node",
            ("network", endpoint.network_id),
        ) from None
    rtnl.disable_link_local(host, endpoint.host_interface)
    host.send(rtnl.set_bridge_port_up(endpoint.host_interface))
    if (spec.isolated or endpoint.derived_mac) and (port := rtnl.get_link(host, endpoint.host_interface)):
        _configure_bridge_port(host, port.index, spec)


def _configure_bridge_port(host: NetlinkSocket, port: int, spec: SandboxInterfaceSpec) -> None:
    if spec.isolated:
        host.send(rtnl.isolate_bridge_port(port))
    if mac := spec.endpoint.derived_mac:
        host.send(new_bridge_fdb_entry(port, mac))


def _configure_interface(path: Path, inside: NetlinkSocket, endpoint: NetworkEndpoint) -> int:
    """Apply the endpoint's sysctls and addresses, bring its interface up and return the index."""
    index = _interface_index(inside, endpoint.interface)
    for name, value in endpoint.sysctls.items():
        file = name.replace("IFNAME", endpoint.interface)
        namespaces.run_in_netns(path, lambda file=file, value=value: set_sysctl(file, value))  # type: ignore[misc]
    if not endpoint.ipv6:
        rtnl.disable_link_local(inside, endpoint.interface)
    inside.send(rtnl.set_link_up(index), *(rtnl.new_address(index, address) for address in endpoint.addresses))
    return index


def _set_default_routes(inside: NetlinkSocket, routes: Sequence[DefaultRoute], indices: Mapping[str, int] = {}) -> None:
    """Set the default routes. `indices` holds interface indexes that need no lookup."""
    for route in routes:
        index = indices.get(route.interface) or _interface_index(inside, route.interface)
        inside.send(rtnl.replace_default_route(route.gateway, index, mtu=route.mtu))


def _interface_index(inside: NetlinkSocket, interface: str) -> int:
    link = rtnl.get_link(inside, interface)
    assert link, f"interface {interface} is missing from the sandbox"
    return link.index
