"""Runs in the containers of the traffic test, and on their hosts for comparison, with Python 3.8 or newer.

serve TOKEN           responds to each connection with TOKEN, repeated to fill several full-sized packets
gateway               prints the address of the default IPv4 gateway
try SECONDS TARGETS   prints the error for each [address, port, token] in the JSON list TARGETS, or "" if it responds

Port 0 means ping, an empty address means the gateway, and an empty token means that an accepted connection is enough.
"""

import json
import signal
import socket
import struct
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

SERVER_PORT = 8000
RESULT_PREFIX = "traffic="  # shell profiles may print other lines
_REPETITIONS = 1000
_ATTEMPT_TIMEOUT = 3.0  # seconds
_RETRY_INTERVAL = 0.3  # seconds
_MAX_LIFETIME = 1800  # seconds; the server exits even if the client was interrupted
_ECHO_REQUEST = b"\x08\x00\xf7\xfd\x00\x01\x00\x01"  # type, code, checksum, identifier and sequence number


def serve(token: str) -> None:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    has_ipv6 = socket.has_dualstack_ipv6()
    family = socket.AF_INET6 if has_ipv6 else socket.AF_INET
    deadline = time.monotonic() + _MAX_LIFETIME
    with socket.create_server(("", SERVER_PORT), family=family, dualstack_ipv6=has_ipv6) as server:
        server.settimeout(_ATTEMPT_TIMEOUT)
        while time.monotonic() < deadline:
            with suppress(OSError), server.accept()[0] as connection:
                connection.settimeout(_ATTEMPT_TIMEOUT)
                connection.sendall(token.encode() * _REPETITIONS)


def find_gateway() -> str:
    with open("/proc/net/route") as routes:
        for _, destination, gateway, *_ in map(str.split, routes):
            if destination == "00000000" and int(gateway, 16):
                return socket.inet_ntoa(struct.pack("=I", int(gateway, 16)))
    return ""


def try_target(seconds: float, address: str, port: int, token: str) -> str:
    deadline = time.monotonic() + seconds
    while True:
        try:
            if port:
                _fetch(address or find_gateway(), port, token)
            else:
                _ping(address)
        except OSError as error:
            if time.monotonic() >= deadline:
                return (error.strerror or str(error)).lower()
            time.sleep(_RETRY_INTERVAL)
        else:
            return ""


def _fetch(address: str, port: int, token: str) -> None:
    expected = token.encode() * _REPETITIONS
    with socket.create_connection((address, port), _ATTEMPT_TIMEOUT) as connection, connection.makefile("rb") as stream:
        if stream.read(len(expected)) != expected:
            raise OSError("unexpected response")


def _ping(address: str) -> None:
    with socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_ICMP) as client:
        client.settimeout(_ATTEMPT_TIMEOUT)
        client.connect((address, 0))
        client.send(_ECHO_REQUEST)
        packet = client.recv(256)
        header_length = (packet[0] & 0xF) * 4
        if packet[header_length] != 0:
            raise OSError("no echo reply")


def main(operation: str, *arguments: str) -> None:
    result: object = None
    if operation == "serve":
        serve(*arguments)
    elif operation == "gateway":
        result = find_gateway()
    else:
        with ThreadPoolExecutor(16) as pool:
            result = list(pool.map(lambda target: try_target(float(arguments[0]), *target), json.loads(arguments[1])))
    print(f"\n{RESULT_PREFIX}{json.dumps(result)}")


if __name__ == "__main__":
    main(*sys.argv[1:])
