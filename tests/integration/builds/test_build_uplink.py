"""Tests that the sandbox of a build step adapts to the host's uplink and resolver."""

import asyncio
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from msgspec.structs import replace

from common.model import NetworkSpec
from common.model.network import IPV6_RELAY_LABEL
from tests.harness.dns_client import dns_lookup
from tests.harness.netns import call_greeter, greeter, in_namespace, is_unreachable, socket_in
from tests.harness.networks import NetworkTestbed, address, address6, make_overlay, network_testbed, tcp
from worker.builder.confinement import ISOLATED_NETWORK
from worker.builder.sandboxes import BuildNetworkSandboxPool
from worker.network.assembly.build_uplink import IPV6_BUILD_NETWORK

IP_MTU = 14


@asynccontextmanager
async def build_step(node: NetworkTestbed, mode: str = "default") -> AsyncIterator[Path]:
    async with BuildNetworkSandboxPool(node.networks, ()) as pool, pool.acquire(mode) as (namespace, _):
        assert namespace
        yield Path(namespace)


def path_mtu(namespace: Path, destination: str) -> int:
    with socket_in(namespace, udp=True) as sock:
        sock.connect((destination, 9))
        return sock.getsockopt(socket.IPPROTO_IP, IP_MTU)


@pytest.mark.parametrize(
    "change",
    [
        "link set eth0 mtu 1400",
        "route replace default dev eth0 mtu 1400",
        "route replace default mtu 1400 nexthop via 10.214.1.1 nexthop via 10.214.1.3",
    ],
)
async def test_only_outbound_packets_get_the_uplinks_mtu(change: str) -> None:
    async with network_testbed() as node:
        neighbor = await node.open("neighbor")
        in_namespace(node.host.inside, "ip", *change.split())

        async with build_step(node) as step:
            assert path_mtu(step, node.host.outside_address) == 1400
            assert path_mtu(step, address(neighbor)) == 1500
            assert "eth1" not in in_namespace(step, "ip", "link")


async def test_step_with_ipv6_still_reaches_the_default_bridge_and_published_ports() -> None:
    async with network_testbed() as node:
        await node.networks.ensure_network(make_overlay())
        cache = await node.open("cache", ports=[tcp(80, 8080)])

        async with build_step(node) as step, greeter(cache.path, "cache"), greeter(node.host.outside, "far", version=6):
            assert await call_greeter(step, node.host.outside_address6) == ("far", node.host.address6)
            assert (await call_greeter(step, address(cache)))[0] == "cache"
            assert (await call_greeter(step, cache.endpoints["bridge"].gateway, 8080))[0] == "cache"


async def test_first_step_in_an_ipv6_cluster_has_ipv6_even_if_ingress_lacks_it() -> None:
    ingress = make_overlay("ingress", "10.50.0.0/24")
    spec = replace(ingress.spec, ingress=True, labels={IPV6_RELAY_LABEL: "true"})
    async with network_testbed() as node:
        await node.networks.ensure_network(replace(ingress, spec=spec))

        async with build_step(node) as step, greeter(node.host.outside, "far", version=6):
            assert (await call_greeter(step, node.host.outside_address6))[0] == "far"


@pytest.mark.parametrize("mode", ["default", ISOLATED_NETWORK.name])
async def test_step_on_an_ipv6_only_host_connects_out_but_not_to_other_sandboxes(mode: str) -> None:
    async with network_testbed() as node:
        in_namespace(node.host.inside, "ip", "route", "del", "default")
        await node.networks.create(ISOLATED_NETWORK)
        await node.networks.create(NetworkSpec(name="shop", enable_ipv6=True))

        async with build_step(node, mode) as step, greeter(node.host.outside, "far", version=6):
            assert (await call_greeter(step, node.host.outside_address6))[0] == "far"
            for network in ("shop", IPV6_BUILD_NETWORK.name):
                other = await node.open(f"on-{network}", network)
                async with greeter(other.path, "other", version=6):
                    assert (await call_greeter(node.host.inside, address6(other, network)))[0] == "other"
                    assert await is_unreachable(step, address6(other, network))


async def test_step_queries_a_resolver_on_the_hosts_loopback() -> None:
    async with network_testbed(dns=["127.0.0.1"]) as node, build_step(node) as step:
        with socket_in(node.host.inside, "127.0.0.1:53", udp=True) as resolver:
            lookup = asyncio.create_task(dns_lookup(step, "mirror.test"))
            async with asyncio.timeout(10):
                query, client = await asyncio.get_running_loop().sock_recvfrom(resolver, 512)
            resolver.sendto(query[:2] + b"\x81\x83" + query[4:], client)  # NXDOMAIN
            assert await lookup == (3, [])

        sandbox = node.networks.find_sandbox(step.name)
        assert sandbox
        assert "nameserver 127.0.0.11" in sandbox.resolv_conf.read_text()
        assert await node.networks.doctor.run_checks() == []
