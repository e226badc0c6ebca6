"""Tests the choice of addresses as a cluster grows, on the kinds of networks that providers have."""

import pytest

from examples.lab.host import Host
from tests.harness.machine import run
from tests.harness.servers import Servers, bare_servers
from tests.harness.wait import until

pytestmark = pytest.mark.slow
PUBLIC = "192.88.99"  # a deprecated range that counts as public, unlike the documentation ranges
PRIVATE = "10.200.0"


def connect_to_router(servers: Servers, name: str, prefix: str, route: str) -> None:
    """Give each host a routed /32 address, starting at PREFIX.2. The router drops packets with another link's source address."""
    rack = servers.lab.rack
    assert not rack.run("ip", "route", "show", "default"), "the lab must have no route out"
    rack.run("sysctl", "-qw", "net.ipv4.ip_forward=1", "net.ipv4.conf.all.rp_filter=1")
    gateway = f"{prefix}.1"
    for number, host in enumerate(servers.hosts, 2):
        address = f"{prefix}.{number}"
        peer = f"{name}{number}"
        veth = f"ip link add {name} type veth peer name {peer} netns {rack.require_init().pid}"
        run("nsenter", f"--target={host.init.pid}", "--net", *veth.split())
        rack.run("sh", "-ec", f"ip address add {gateway} peer {address} dev {peer}; ip link set {peer} up")
        host.run("sh", "-ec", f"ip address add {address}/32 dev {name}; ip link set {name} up")
        host.run("ip", "route", "replace", route, "via", gateway, "dev", name, "onlink")


def advertised_address(host: Host) -> str:
    return host.docker("info", "--format", "{{.Swarm.NodeAddr}}").strip()


def assert_all_nodes_respond(servers: Servers, address: str) -> None:
    names = {host.name for host in servers.hosts}
    until(lambda: servers.responding_nodes(address) == names, "every node's task responds", timeout=120, every=2)


def test_servers_with_two_interfaces_grow_to_three_managers_on_one_network() -> None:
    with bare_servers(3) as servers:
        for host in servers.hosts:
            host.run("sh", "-ec", "ip address flush dev eth0; ip link set eth0 down")
        connect_to_router(servers, "pub", PUBLIC, "default")
        connect_to_router(servers, "priv", PRIVATE, f"{PRIVATE}.0/24")
        laptop = servers.laptop
        first, second, third = (f"root@{PUBLIC}.{number}" for number in (2, 3, 4))
        assert laptop.shoal("cluster", "create", "--dry-run", first, second, third).count(f" {PRIVATE}.") == 3

        laptop.shoal("cluster", "create", first)
        laptop.shoal("cluster", "add", second)
        refused = laptop.try_shoal("cluster", "add", "--advertise-addr", "priv", third).stdout
        assert "cannot reach" in refused
        assert "Nothing was changed" in refused
        laptop.shoal("cluster", "add", third)

        assert [f"root@{advertised_address(host)}" for host in servers.hosts] == [first, second, third]
        servers.deploy_web_service()
        assert_all_nodes_respond(servers, f"{PUBLIC}.2")
        assert len(laptop.shoal("node", "ls", "--quiet", "--filter", "role=manager").split()) == 3


def test_only_server_behind_nat_moves_to_its_public_address_and_keeps_its_tasks() -> None:
    with bare_servers(2) as servers:
        first, second = servers.hosts
        first.put_behind_nat("one-to-one")
        servers.laptop.shoal("cluster", "create", servers.address(first))
        servers.deploy_web_service()
        containers = first.docker("ps", "--quiet")
        private = advertised_address(first)

        output = servers.laptop.shoal("cluster", "add", servers.address(second))

        assert f"changes its address from {private} to {first.ip}" in output
        assert_all_nodes_respond(servers, second.ip)
        assert first.docker("ps", "--quiet") == containers


@pytest.mark.parametrize("first_has_ipv4", [False, True])
def test_ipv6_only_server_joins(first_has_ipv4: bool) -> None:
    with bare_servers(2) as servers:
        first, second = servers.hosts
        for host in [second] if first_has_ipv4 else servers.hosts:
            host.run("ip", "-4", "address", "flush", "dev", "eth0")
        entry = first.ip if first_has_ipv4 else f"[{first.ip6}]"
        servers.laptop.shoal("cluster", "create", f"root@{entry}")
        servers.deploy_web_service()

        servers.laptop.shoal("cluster", "add", f"root@[{second.ip6}]")

        assert [advertised_address(host) for host in servers.hosts] == [first.ip6, second.ip6]
        assert_all_nodes_respond(servers, entry)
