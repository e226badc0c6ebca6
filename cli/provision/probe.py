"""Tests connectivity between hosts before Shoal is installed. reachability.py runs this file on each host with Python 3.8 or newer.

The client sends two JSON lines, and receives one for each:

1. {"token": ..., "ports": [[number, protocol], ...], "endpoints": [[address, number], ...]}. The host listens on the ports at all
   addresses and on the TCP endpoints, and responds to every peer with its token.
2. [[source, address, number, protocol, token], ...]. The host returns [outcome, is_detour] for each attempt. The token shows that an
   address led to the intended host, which matters for private addresses. If it is empty, an accepted TCP connection is enough.

The host stops listening when its input ends, or after a time limit if the connection is lost.
"""

import json
import os
import socket
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

REACHED = "reached"
RESPONSE_PREFIX = "probe="  # shell profiles may print other lines
_TIMEOUT = 4.0  # seconds for each attempt
_UDP_ATTEMPTS = 4
_MAX_LIFETIME = 120  # seconds


def listen(number: int, protocol: str, token: bytes) -> None:
    has_ipv6 = socket.has_dualstack_ipv6()
    family, kind = socket.AF_INET6 if has_ipv6 else socket.AF_INET, _socket_kind(protocol)
    server = socket.socket(family, kind)
    if has_ipv6:
        server.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
    server.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, protocol == "tcp")
    server.bind(("", number))
    if protocol == "tcp":
        server.listen(128)
    threading.Thread(target=_respond, args=(server, protocol, token), daemon=True).start()


def listen_at(address: str, number: int, token: bytes) -> None:
    server = socket.create_server((address, number), family=_address_family(address))
    threading.Thread(target=_respond, args=(server, "tcp", token), daemon=True).start()


def _respond(server: socket.socket, protocol: str, token: bytes) -> None:
    while True:
        with suppress(OSError):
            if protocol == "tcp":
                with server.accept()[0] as connection:
                    connection.sendall(token)
            else:
                data, peer = server.recvfrom(256)
                if data == token:
                    server.sendto(token, peer)


def attempt(source: str, address: str, number: int, protocol: str, token: str) -> "tuple[str, bool]":
    """Return REACHED or the reason why the target was not reached, and whether the host's routes prefer another source address."""
    family = _address_family(address)
    try:
        with socket.socket(family, _socket_kind(protocol)) as client:
            is_detour = _bind(client, source) and not _is_preferred_source(family, source, (address, number))
            exchange = _exchange_tcp if protocol == "tcp" else _exchange_udp
            response = exchange(client, (address, number), token.encode())
    except OSError as error:
        return (error.strerror or "timed out").lower(), False
    outcome = REACHED if response == token.encode() else "another host responded"
    return outcome, is_detour


def _bind(client: socket.socket, source: str) -> bool:
    """Send from `source`, as the overlay will. Return False if it is not a local address, as behind 1:1 NAT."""
    try:
        client.bind((source, 0))
    except OSError:
        return False
    return bool(source)


def _is_preferred_source(family: int, source: str, target: "tuple[str, int]") -> bool:
    with socket.socket(family, socket.SOCK_DGRAM) as unbound:
        unbound.connect(target)
        preferred = unbound.getsockname()[0]
    # For IPv6 only the /64 counts, because the kernel may prefer a temporary address.
    return socket.inet_pton(family, preferred)[:8] == socket.inet_pton(family, source)[:8]


def _exchange_tcp(client: socket.socket, target: "tuple[str, int]", token: bytes) -> bytes:
    client.settimeout(_TIMEOUT)
    client.connect(target)
    return client.recv(256) if token else b""


def _exchange_udp(client: socket.socket, target: "tuple[str, int]", token: bytes) -> bytes:
    client.settimeout(_TIMEOUT / _UDP_ATTEMPTS)
    for _ in range(_UDP_ATTEMPTS):
        client.sendto(token, target)
        with suppress(OSError):
            return client.recv(256)
    raise TimeoutError


def _address_family(address: str) -> int:
    return socket.AF_INET6 if ":" in address else socket.AF_INET


def _socket_kind(protocol: str) -> int:
    return socket.SOCK_STREAM if protocol == "tcp" else socket.SOCK_DGRAM


def _send(response: object) -> None:
    print(f"\n{RESPONSE_PREFIX}{json.dumps(response)}", flush=True)


def main() -> None:
    deadline = threading.Timer(_MAX_LIFETIME, os._exit, [1])
    deadline.daemon = True
    deadline.start()
    request = json.loads(sys.stdin.readline())
    listening = []
    for number, protocol in request["ports"]:
        with suppress(OSError):  # the port check reports conflicts
            listen(number, protocol, request["token"].encode())
            listening.append([number, protocol])
    for address, number in request["endpoints"]:
        with suppress(OSError):  # shoald already listens there, or NAT forwards the address to it
            listen_at(address, number, request["token"].encode())
    _send(listening)
    with ThreadPoolExecutor(128) as pool:
        _send(list(pool.map(lambda target: attempt(*target), json.loads(sys.stdin.readline()))))
    sys.stdin.read()


if __name__ == "__main__":
    main()
