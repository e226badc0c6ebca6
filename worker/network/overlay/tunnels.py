"""Creates and updates the VXLAN device on an overlay network's bridge. All calls block and must run in a pool thread."""

from __future__ import annotations

import errno
from ipaddress import ip_address

import msgspec

from common.errors import Conflict
from worker.network.kernel import links, rtnl
from worker.network.kernel.netlink import NetlinkSocket
from worker.network.overlay import forwarding
from worker.network.overlay.forwarding import VxlanForwardingEntries

VXLAN_OVERHEAD = {4: 50, 6: 70}  # bytes per packet, by underlay IP version


class VxlanSpec(msgspec.Struct, frozen=True, kw_only=True):
    """Specifies a VXLAN device. `bridge` and `link` are interface indexes. This node receives on address `local` and UDP `port`.

    A tunnel bound to a `link` uses that device's address. With neither `local` nor `link`, the route to each peer selects the
    source address.
    """

    interface: str
    bridge: int
    vni: int
    port: int
    mtu: int
    local: str = ""
    link: int = 0
    alias: str = ""  # identifies the owner


def select_source_address(advertised: str) -> str:
    """Return the `local` address for an unencrypted tunnel, or "" to let the kernel select one.

    Behind a 1:1 NAT the advertised IPv4 address is not assigned to the host, and the kernel drops every packet with that source.
    """
    return advertised if ":" in advertised or links.has_address(advertised) else ""


def sync_vxlan_tunnel(tunnel: VxlanSpec, before: VxlanForwardingEntries | None, after: VxlanForwardingEntries) -> None:
    """Create or adopt the tunnel and sync its entries to `after`.

    `before` holds the entries applied by the previous call, or None if unknown. Raises Conflict if another device uses the VNI.
    """
    with NetlinkSocket() as sock:
        if before is None or not (index := _find_index(sock, tunnel)):
            index = _ensure_device(sock, tunnel)
            before = forwarding.read_fdb_entries(sock, index)
        sock.send_many(forwarding.fdb_delete_messages(index, before, after), ignore=(errno.ENOENT,))
        sock.send_many(forwarding.fdb_add_messages(index, before, after))


def remove_vxlan_tunnel(interface: str) -> None:
    links.remove_interface(interface)


def _find_index(sock: NetlinkSocket, tunnel: VxlanSpec) -> int:
    """Return the tunnel's interface index, or 0 if the device is missing or has different settings."""
    index, *settings = rtnl.get_vxlan(sock, tunnel.interface) or (0,)
    return index if settings == [tunnel.vni, tunnel.port, tunnel.local, tunnel.link] else 0


def _ensure_device(sock: NetlinkSocket, tunnel: VxlanSpec) -> int:
    index = _find_index(sock, tunnel)
    if not index:
        links.remove_interface(tunnel.interface)
        _create_device(sock, tunnel)
        index = _find_index(sock, tunnel)
    rtnl.disable_link_local(sock, tunnel.interface)
    sock.send(
        rtnl.set_link_alias(index, tunnel.alias),
        rtnl.set_mtu(index, tunnel.mtu),
        rtnl.set_bridge_port_up(tunnel.interface, tunnel.bridge),
        rtnl.disable_learning_and_flooding(index),
    )
    return index


def _create_device(sock: NetlinkSocket, tunnel: VxlanSpec) -> None:
    local = ip_address(tunnel.local) if tunnel.local else None
    try:
        sock.send(
            rtnl.new_vxlan(
                tunnel.interface, tunnel.mtu, vni=tunnel.vni, port=tunnel.port, local=local, link=tunnel.link
            )
        )
    except FileExistsError:
        raise Conflict(
            f"VNI {tunnel.vni} on port {tunnel.port} is in use by another VXLAN device on this host: remove that "
            "device, or initialize the swarm with a different --data-path-port",
            ("interface", tunnel.interface),
        ) from None
