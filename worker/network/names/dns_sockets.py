"""The resolver's sockets inside a sandbox. They belong to its namespace; the resolver serves them (resolver/).

They listen on ports of the kernel's choice, and a rule in the namespace leads 127.0.0.11:53 there: so a container may
serve DNS itself on 0.0.0.0:53.
"""

from __future__ import annotations

import os
import socket
from contextlib import ExitStack

from worker.network.kernel import nft
from worker.network.names.files import EMBEDDED_DNS_ADDRESS

_TABLE = "shoal_dns"
_BACKLOG = 64
_RCVBUFFORCE, _RECEIVE_BUFFER_SIZE = 33, 1 << 19  # bytes of questions that may wait, also above the host's limit


class DnsSockets:
    """One UDP and one listening TCP socket, non-blocking, and the namespace, an open file."""

    def __init__(self, udp: socket.socket, tcp: socket.socket, namespace: int) -> None:
        self.udp, self.tcp, self.namespace = udp, tcp, namespace

    @classmethod
    def open_in_current_namespace(cls) -> DnsSockets:
        """Open both in the calling thread's namespace, whose loopback must be up, and lead port 53 to them."""
        with ExitStack() as undo:
            udp = undo.enter_context(socket.socket(socket.AF_INET, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK))
            tcp = undo.enter_context(socket.socket(socket.AF_INET, socket.SOCK_STREAM | socket.SOCK_NONBLOCK))
            udp.setsockopt(socket.SOL_SOCKET, _RCVBUFFORCE, _RECEIVE_BUFFER_SIZE)
            udp.bind((EMBEDDED_DNS_ADDRESS, 0))
            tcp.bind((EMBEDDED_DNS_ADDRESS, 0))
            tcp.listen(_BACKLOG)
            nft.apply_script(redirect_script(udp.getsockname()[1], tcp.getsockname()[1]))
            namespace = os.open("/proc/thread-self/ns/net", os.O_RDONLY | os.O_CLOEXEC)
            undo.pop_all()
        return cls(udp, tcp, namespace)

    def close(self) -> None:
        """Idempotent."""
        self.udp.close()
        self.tcp.close()
        if self.namespace >= 0:
            os.close(self.namespace)
            self.namespace = -1


def redirect_script(udp: int, tcp: int) -> str:
    """Replaces what an earlier daemon led elsewhere. On a fresh namespace nothing is deleted, so nothing waits (nft.py)."""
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
