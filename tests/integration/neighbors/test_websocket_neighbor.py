"""Tests a quiet site next to one that holds as many idle WebSockets as the proxy gives it."""

import resource
import socket
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from tests.harness.lab import lab
from tests.harness.machine import run_in_netns
from tests.integration.neighbors.quiet_site import HOST_PROGRAMS, QuietSite

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.cgroup_v2]

FILE_LIMIT = 1500  # allows 550 connections
SHARE = 500
UPGRADE = (
    b"GET / HTTP/1.1\r\nHost: chat.internal\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"
    b"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n"
)
CHAT_SCRIPT = r"""
import socket
server = socket.create_server(("", 80), backlog=1024)
held = []
while True:
    held.append(server.accept()[0])
    if held[-1].recv(4096):
        held[-1].send(
            b"HTTP/1.1 101 OK\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"
            b"Sec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\r\n\r\n"
        )
"""
CHAT = {
    "command": ["/usr/bin/python3", "-c", CHAT_SCRIPT],
    "stop_signal": "SIGKILL",
    "volumes": HOST_PROGRAMS,
    "x-shoal": {"web": "http://chat.internal:80"},
}


@contextmanager
def quiet_site_with_few_descriptors() -> Iterator[QuietSite]:
    """Lower the daemon's limit before any container starts, because `exec` could not give one its higher limit afterward."""
    with lab(1, 0) as cluster_lab:
        site = QuietSite(cluster_lab)
        assert site.host.shoald is not None
        resource.prlimit(site.host.shoald.pid, resource.RLIMIT_NOFILE, (FILE_LIMIT, FILE_LIMIT))
        site.start()
        yield site


def request_websockets(address: str, count: int, connections: ExitStack) -> list[int]:
    """Return the statuses. No client closes its connection, even after a refusal."""
    statuses = []
    for _ in range(count):
        client = connections.enter_context(socket.create_connection((address, 80), timeout=30))
        client.sendall(UPGRADE)
        statuses.append(int(client.recv(4096).split()[1]))
    return statuses


def test_quiet_site_responds_next_to_a_site_with_too_many_websockets() -> None:
    with quiet_site_with_few_descriptors() as site, ExitStack() as connections, site.expect_no_disturbance():
        site.deploy("noisy", {"chat": CHAT})

        outside = Path(f"/proc/{site.lab.rack.require_init().pid}/ns/net")
        statuses = run_in_netns(outside, lambda: request_websockets(site.host.ip, SHARE + 100, connections))
        assert set(statuses) == {101, 503}
        assert SHARE - 10 <= statuses.count(101) <= SHARE

        status = site.wait_for_status("chat.internal: the route holds its full share")
        assert "shop.internal: the route" not in status
