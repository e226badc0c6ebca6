"""Tests overlay networks on nodes that advertise a public address which a 1:1 NAT maps to their private address."""

import asyncio
from collections.abc import Iterator
from functools import partial
from itertools import permutations

import pytest

from examples.lab.host import Host
from tests.harness.lab import ClusterLab, lab, service_containers
from tests.harness.netns import in_namespace, socket_in
from tests.harness.networks import network_testbed
from tests.integration.test_network_tunnels import make_overlay, make_peer
from tests.integration.test_overlay import container_address, fetch, network, service
from worker.network.base import LocalNodeInfo

PUBLIC_ADDRESS = "203.0.113.7"
NAT_RULES = """
table ip nat {{
  chain prerouting {{ type nat hook prerouting priority dstnat; iifname "eth0" dnat to {private}; }}
  chain postrouting {{ type nat hook postrouting priority srcnat; oifname "eth0" snat to {public}; }}
}}
"""


def move_behind_nat(host: Host, subnet_prefix: str) -> None:
    """Move the host's interface and address into a router namespace, and give the host a private address.

    The private link has an MTU of 1460, as on Google Cloud.
    """
    private, gateway = f"{subnet_prefix}.2", f"{subnet_prefix}.1"
    script = f"""
        ip netns add router
        ip link set eth0 netns router
        ip -n router addr add {host.ip}/24 dev eth0
        ip -n router link set eth0 up
        ip link add eth0 mtu 1460 type veth peer name lan mtu 1460 netns router
        ip -n router addr add {gateway}/24 dev lan
        ip -n router link set lan up
        ip addr add {private}/24 dev eth0
        ip link set eth0 up
        ip route add default via {gateway}
        nsenter --net=/run/netns/router sh -c 'echo 1 >/proc/sys/net/ipv4/ip_forward; nft -f -'
    """
    host.run("sh", "-ec", script, stdin=NAT_RULES.format(private=private, public=host.ip))


@pytest.fixture
def cluster_behind_nat() -> Iterator[ClusterLab]:
    with lab(managers=1, workers=1, form=False) as cluster:
        for number, host in enumerate(cluster.hosts):
            move_behind_nat(host, f"192.168.{number + 201}")
        cluster.cluster.form()
        yield cluster


def reaches_both_tasks(client: Host, server: Host) -> bool:
    urls = [f"http://{server.ip}:8080/name"] * 16
    return len(set(client.run("curl", "-fsS", "--fail-early", "-m", "3", *urls).split())) == 2


def test_overlay_and_ingress_carry_traffic_behind_nat(cluster_behind_nat: ClusterLab) -> None:
    cluster = cluster_behind_nat
    flags = ("--mode", "global", "--network", "app", "--publish", "8080:80")
    with network(cluster, "app"), service(cluster, "web", 2, *flags):
        tasks = {host: service_containers(host, "web")[0] for host in cluster.hosts}
        for source, target in permutations(cluster.hosts):
            address = container_address(target, tasks[target], "app")
            cluster.cluster.until(
                partial(fetch, source, tasks[source], address), f"{source.name} reaches {target.name}"
            )
            target.docker(
                "exec", tasks[target], "sh", "-c", "yes x | head -n 100000 >/www/index.html; hostname >/www/name"
            )
            assert fetch(source, tasks[source], address).count("x") == 100_000
        for source, target in permutations(cluster.hosts):
            cluster.cluster.until(partial(reaches_both_tasks, source, target), f"ingress on {target.name} works")
        for host in cluster.hosts:
            assert not host.run("conntrack", "-L", "-p", "udp", "--dport", "4789")
        cluster.cluster.until(lambda: cluster.managers[0].shoal("network", "doctor"), "the doctor finds no differences")


@pytest.mark.parametrize("repaired_by", ["restart", "doctor"])
async def test_tunnel_with_unassigned_source_address_is_replaced(repaired_by: str) -> None:
    """Earlier releases always used the advertised address as the source, and their devices survive an upgrade."""
    async with network_testbed() as node:
        app = node.control_plane.networks["app"] = make_overlay()
        node.control_plane.node_info = LocalNodeInfo("me", PUBLIC_ADDRESS)
        peers = [make_peer(app, node.host.outside_address, "10.50.0.5")]
        show_tunnel = ("ip", "-d", "link", "show", f"vx-{app.id[:12]}")
        in_namespace(node.host.inside, "ip", "addr", "add", PUBLIC_ADDRESS, "dev", "eth0")
        sandbox = await node.open("server", "app")
        await node.networks.set_peers(peers)
        in_namespace(node.host.inside, "ip", "addr", "del", f"{PUBLIC_ADDRESS}/32", "dev", "eth0")
        assert f" local {PUBLIC_ADDRESS} " in in_namespace(node.host.inside, *show_tunnel)

        if repaired_by == "restart":
            await node.restart([sandbox.container_id])
            await node.networks.set_peers(peers)
        else:
            (difference,) = await node.networks.doctor.run_checks(repair=True)
            assert f"from {PUBLIC_ADDRESS}" in difference.text
        assert PUBLIC_ADDRESS not in in_namespace(node.host.inside, *show_tunnel)
        assert await node.networks.doctor.run_checks() == []


@pytest.mark.parametrize("destination", ["private address", "gateway"])
async def test_container_cannot_reach_vxlan_port_of_its_node(destination: str) -> None:
    async with network_testbed() as node:
        node.control_plane.networks["app"] = make_overlay()
        node.control_plane.node_info = LocalNodeInfo("me", PUBLIC_ADDRESS)
        sandbox = await node.open("client", "app")
        # The peer is on another network, so no VXLAN device exists and the test can listen on the port.
        remote = make_peer(make_overlay("other"), node.host.outside_address, "10.50.0.5")
        await node.networks.set_peers([remote])
        address = "10.50.0.1" if destination == "gateway" else node.host.address
        with (
            socket_in(node.host.inside, f"0.0.0.0:{remote.port}", udp=True) as vxlan_port,
            socket_in(node.host.inside, f"0.0.0.0:{remote.port + 1}", udp=True) as other_port,
            socket_in(sandbox.path, udp=True) as client,
        ):
            client.sendto(b"blocked", (address, remote.port))
            client.sendto(b"allowed", (address, remote.port + 1))
            async with asyncio.timeout(10):
                assert await asyncio.get_running_loop().sock_recv(other_port, 16) == b"allowed"
            with pytest.raises(BlockingIOError):
                vxlan_port.recv(16)
