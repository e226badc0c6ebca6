"""Forwards DNS queries over UDP to another server, like dnsmasq: `resolver.py ADDRESS SERVER`. Detaches once it listens."""

import os
import socket
import socketserver
import sys

_DNS_PORT = 53
_UPSTREAM_TIMEOUT = 5  # seconds
_MAX_MESSAGE_SIZE = 65535


class _QueryForwarder(socketserver.DatagramRequestHandler):
    def handle(self) -> None:
        with socket.socket(type=socket.SOCK_DGRAM) as upstream:
            upstream.settimeout(_UPSTREAM_TIMEOUT)
            upstream.sendto(self.rfile.read(), (sys.argv[2], _DNS_PORT))
            self.wfile.write(upstream.recv(_MAX_MESSAGE_SIZE))


def main() -> None:
    server = socketserver.ThreadingUDPServer((sys.argv[1], _DNS_PORT), _QueryForwarder)
    if os.fork():
        return

    null = os.open(os.devnull, os.O_RDWR)
    for stream in (sys.stdin, sys.stdout, sys.stderr):
        os.dup2(null, stream.fileno())
    server.serve_forever()


if __name__ == "__main__":
    main()
