"""Sends and receives test packets through a temporary VXLAN device. All calls block and must run in a pool thread.

The device encapsulates packets in the host's namespace, exactly like the tunnel of an overlay network. The device itself is in an
empty namespace that only this module's sockets keep alive. Its packets therefore reach nothing else, and a crash leaves nothing behind.
"""

from __future__ import annotations

import os
import socket
from contextlib import ExitStack, suppress
from ipaddress import ip_address

from common.protocol.data_path import SMALL_PACKET_SIZE
from worker.network.kernel import namespaces, rtnl
from worker.network.kernel.netlink import NetlinkSocket
from worker.network.kernel.socket_buffers import set_receive_buffer
from worker.network.overlay import forwarding

_INTERFACE = "vx-probe"
_ETHER_TYPE = 0x88B5  # reserved for local experiments
_PEER_MAC = "02:00:00:00:00:01"
_RECEIVE_BUFFER_SIZE = 4 << 20  # bytes; holds the packets of several rounds
_MAX_NODE_ID_LENGTH = SMALL_PACKET_SIZE


class ProbeDevice:
    """Owns one device. `local` and `link` are as in VxlanSpec. Raises OSError."""

    def __init__(self, *, vni: int, port: int, mtu: int, local: str = "", link: int = 0) -> None:
        self._received: dict[str, int] = {}
        with ExitStack() as stack:

            def open_sockets() -> tuple[int, NetlinkSocket, socket.socket]:
                namespace = namespaces.open_current_netns()
                stack.callback(os.close, namespace)
                packets = stack.enter_context(socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK))
                return namespace, stack.enter_context(NetlinkSocket()), packets

            namespace, self._netlink, self._packets = namespaces.run_in_temporary_netns(open_sockets)
            source = ip_address(local) if local else None
            with NetlinkSocket() as host:
                host.send(
                    rtnl.new_vxlan(_INTERFACE, mtu, vni=vni, port=port, local=source, link=link, namespace=namespace)
                )
            self._netlink.send(rtnl.set_bridge_port_up(_INTERFACE))
            device = rtnl.get_link(self._netlink, _INTERFACE)
            assert device
            self._index = device.index
            set_receive_buffer(self._packets, _RECEIVE_BUFFER_SIZE)
            self._packets.bind((_INTERFACE, _ETHER_TYPE))
            self._resources = stack.pop_all()

    def send(self, sender_id: str, host: str, sizes: list[int]) -> None:
        """Send one packet of each size to the node at `host`. Each packet carries `sender_id`."""
        self._netlink.send(forwarding.new_tunnel_fdb_entry(self._index, _PEER_MAC, host, bridged=False))
        destination = (_INTERFACE, _ETHER_TYPE, 0, 0, bytes.fromhex(_PEER_MAC.replace(":", "")))
        for size in sizes:
            with suppress(OSError):  # the receiver reports the packet as missing
                self._packets.sendto(sender_id.encode().ljust(size, b"\0"), destination)

    def read_received(self, senders: set[str]) -> dict[str, int]:
        """Return the size of the largest packet that each of the senders has delivered so far, by node ID."""
        buffer = bytearray(_MAX_NODE_ID_LENGTH)
        with suppress(BlockingIOError):
            for _ in range(_RECEIVE_BUFFER_SIZE // 1024):  # a flood must not hold the thread
                size = self._packets.recv_into(buffer, 0, socket.MSG_TRUNC)
                if (sender := buffer[:size].rstrip(b"\0").decode(errors="replace")) in senders:
                    self._received[sender] = max(size, self._received.get(sender, 0))
        return dict(self._received)

    def close(self) -> None:
        """Close the sockets. The kernel then deletes the namespace and the device."""
        self._resources.close()
