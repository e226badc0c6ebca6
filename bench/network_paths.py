"""Measures the speed of network paths between namespaces on two hosts.

One process sends over all paths in turn, a few milliseconds each, so that they see the same CPUs and load. Separate runs would
differ more than the paths do.
"""

from __future__ import annotations

import json
import statistics
import subprocess
from collections.abc import Sequence
from typing import NamedTuple

from examples.lab.host import Host

_SAMPLE_SECONDS = 2.0  # per path and connection
_CONNECTIONS = 4
BULK_SIZE = 16 << 20
_SCRIPT_PRELUDE = """
import ctypes, os, socket, sys, time
def enter(namespace):
    descriptor = os.open(namespace, os.O_RDONLY)
    assert ctypes.CDLL(None, use_errno=True).setns(descriptor, 0) == 0, os.strerror(ctypes.get_errno())
    os.close(descriptor)
size, seconds, connections = int(sys.argv[1]), float(sys.argv[2]), int(sys.argv[3])
"""
_SERVER_SCRIPT = f"""{_SCRIPT_PRELUDE}
listeners = []
for number, namespace in enumerate(sys.argv[4:]):
    enter(namespace)
    listeners.append(socket.create_server(("", 5300 + number)))
print("listening", flush=True)
buffer = memoryview(bytearray(min(size, 1 << 20)))
def heard(peer):
    left = size
    while left and (count := peer.recv_into(buffer[:left])):
        left -= count
    return not left
for _ in range(connections):
    peers = [listener.accept()[0] for listener in listeners]
    while all(heard(peer) and peer.send(b"x") for peer in peers):
        peers.append(peers.pop(0))
"""
_CLIENT_SCRIPT = f"""{_SCRIPT_PRELUDE}
import json
data, took = bytes(min(size, 1 << 20)), [[] for _ in sys.argv[4:]]
for _ in range(connections):
    peers = []
    for number, way in enumerate(sys.argv[4:]):
        namespace, address = way.split("=")
        enter(namespace)
        peers.append((number, socket.create_connection((address, 5300 + number))))
        peers[-1][1].setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    end = time.monotonic() + seconds * len(peers)
    while time.monotonic() < end:
        for number, peer in peers:
            begin = time.perf_counter()
            for _ in range(0, size, len(data)):
                peer.sendall(data)
            assert peer.recv(1)
            took[number].append(time.perf_counter() - begin)
        peers.append(peers.pop(0))  # the first one of a round is a little slower
    for _, peer in peers:
        peer.close()
print(json.dumps(took))
"""


class NetworkPath(NamedTuple):
    """The network namespace files of both ends, as their hosts see them, and the remote end's address."""

    client_netns: str
    server_netns: str
    address: str


def measure_throughput(ends: tuple[Host, Host], paths: Sequence[NetworkPath], size: int = BULK_SIZE) -> list[float]:
    """Return the bits per second of one TCP stream over each path."""
    return [size * 8 / seconds for seconds in _exchange(ends, paths, size)]


def measure_round_trip(ends: tuple[Host, Host], paths: Sequence[NetworkPath]) -> list[float]:
    """Return the round-trip seconds of one byte over each path, on an established TCP connection."""
    return _exchange(ends, paths, 1)


def _exchange(ends: tuple[Host, Host], paths: Sequence[NetworkPath], size: int) -> list[float]:
    """Return the median seconds to send `size` bytes over each path and receive the acknowledgment."""
    source, target = ends
    given = (str(size), str(_SAMPLE_SECONDS), str(_CONNECTIONS))
    answer = target.command("python3", "-c", _SERVER_SCRIPT, *given, *(way.server_netns for way in paths))
    with subprocess.Popen(answer, stdout=subprocess.PIPE, text=True) as server:
        assert server.stdout is not None
        assert server.stdout.readline() == "listening\n"
        asked = source.run(
            "python3", "-c", _CLIENT_SCRIPT, *given, *(f"{way.client_netns}={way.address}" for way in paths)
        )
    return [statistics.median(took) for took in json.loads(asked)]
