"""Tests that a host keeps a default route learned from router advertisements after it enables IPv6 forwarding."""

import socket
import struct
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from tests.harness.machine import run_in_netns
from tests.harness.netns import Host, host
from tests.harness.wait import until
from worker.network.kernel import links

IPV6_ROUTE_TABLE = Path("/proc/thread-self/net/ipv6_route")


@pytest.fixture
def machine() -> Iterator[Host]:
    with host() as test_host:
        yield test_host


def send_router_advertisement(machine: Host) -> None:
    """Multicast a router advertisement with a lifetime of 1,800 seconds."""
    message = struct.pack(">BBHBBHII", 134, 0, 0, 64, 0, 1800, 0, 0)

    def send() -> None:
        # Sending fails while the router's address is still tentative (duplicate address detection).
        with suppress(OSError), socket.socket(socket.AF_INET6, socket.SOCK_RAW, socket.IPPROTO_ICMPV6) as router:
            router.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_HOPS, 255)
            router.sendto(message, ("ff02::1", 0, 0, socket.if_nametoindex("eth0")))

    run_in_netns(machine.outside, send)


def advertised_route_interfaces() -> list[str]:
    return [
        line.split()[-1]
        for line in IPV6_ROUTE_TABLE.read_text().splitlines()
        if int(line.split()[-2], 16) & 0x50000 == 0x50000
    ]


def test_advertised_default_route_survives_enabling_forwarding(machine: Host) -> None:
    def is_learned() -> bool:
        send_router_advertisement(machine)
        return advertised_route_interfaces() == ["eth0"]

    until(is_learned, "the route is learned")
    links.enable_ip_forwarding(ipv6=True)
    assert advertised_route_interfaces() == ["eth0"]


def test_first_advertisement_is_accepted_after_enabling_forwarding(machine: Host) -> None:
    def is_learned() -> bool:
        send_router_advertisement(machine)
        return advertised_route_interfaces() == ["eth0"]

    links.enable_ip_forwarding(ipv6=True)
    until(is_learned, "the route is learned")
