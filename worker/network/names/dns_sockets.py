"""Opens the sockets on which the resolver serves a sandbox. They belong to the sandbox's namespace.

They listen on ephemeral ports, and a DNAT rule redirects 127.0.0.11:53 to them. This leaves the container free to run its own DNS
server on 0.0.0.0:53.
"""

from __future__ import annotations

import os
import socket
from contextlib import ExitStack

from worker.network.kernel import nft
from worker.network.kernel.socket_buffers import set_receive_buffer
from worker.network.names.files import EMBEDDED_DNS_ADDRESS

_TABLE = "shoal_dns"
_BACKLOG = 64
_RECEIVE_BUFFER_SIZE = 1 << 19  # bytes


class DnsSockets:
    """Holds a sandbox's non-blocking UDP and TCP DNS sockets and a descriptor of its namespace."""

    def __init__(self, udp: socket.socket, tcp: socket.socket, namespace: int) -> None:
        self.udp, self.tcp, self.namespace = udp, tcp, namespace

    @classmethod
    def open_in_current_namespace(cls) -> DnsSockets:
        """Open the sockets in the calling thread's namespace and redirect port 53 to them. The loopback interface must be up."""
        with ExitStack() as undo:
            udp = undo.enter_context(socket.socket(socket.AF_INET, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK))
            tcp = undo.enter_context(socket.socket(socket.AF_INET, socket.SOCK_STREAM | socket.SOCK_NONBLOCK))
            set_receive_buffer(udp, _RECEIVE_BUFFER_SIZE)
            udp.bind((EMBEDDED_DNS_ADDRESS, 0))
            tcp.bind((EMBEDDED_DNS_ADDRESS, 0))
            tcp.listen(_BACKLOG)
            nft.apply_nft_script(dns_redirect_nft_script(udp.getsockname()[1], tcp.getsockname()[1]))
            namespace = os.open("/proc/thread-self/ns/net", os.O_RDONLY | os.O_CLOEXEC)
            undo.pop_all()
        return cls(udp, tcp, namespace)

    def close(self) -> None:
        self.udp.close()
        self.tcp.close()
        if self.namespace >= 0:
            os.close(self.namespace)
            self.namespace = -1


def dns_redirect_nft_script(udp: int, tcp: int) -> str:
    """Return the script that redirects port 53, replacing any earlier redirect.

    In a new namespace the script deletes nothing, which avoids the delay described in `NftContext.close`.
    """
    return f"""table ip {_TABLE}
flush table ip {_TABLE}
table ip {_TABLE} {{
  chain output {{
    type nat hook output priority -100; policy accept;
    ip daddr {EMBEDDED_DNS_ADDRESS} udp dport 53 dnat to {EMBEDDED_DNS_ADDRESS}:{udp}
    ip daddr {EMBEDDED_DNS_ADDRESS} tcp dport 53 dnat to {EMBEDDED_DNS_ADDRESS}:{tcp}
  }}
}}
"""
