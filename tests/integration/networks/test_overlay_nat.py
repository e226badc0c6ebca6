"""Tests overlay networks on nodes that advertise a public address which a 1:1 NAT maps to their private address."""

import asyncio
from collections.abc import Iterator
from functools import partial
from itertools import permutations

import pytest

from examples.lab.host import Host
from examples.lab.nat import ROUTER_NETNS
from tests.harness.data_path import data_path_findings
from tests.harness.lab import ClusterLab, lab, service_containers
from tests.harness.netns import in_namespace, socket_in
from tests.harness.networks import make_overlay, make_peer, network_testbed
from tests.integration.networks.test_overlay import container_address, fetch, network, service
from worker.network.base import LocalNodeInfo

PUBLIC_ADDRESS = "203.0.113.7"


@pytest.fixture
def cluster_behind_nat() -> Iterator[ClusterLab]:
    with lab(managers=1, workers=1, form=False) as cluster:
        for host in cluster.hosts:
            host.put_behind_nat("one-to-one")
            for interface in (
                ["ip", "link", "set", "eth0"],
                ["nsenter", f"--net={ROUTER_NETNS}", "ip", "link", "set", "lan"],
            ):
                host.run(*interface, "mtu", "1460")  # as on Google Cloud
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
        assert " mtu 1410 " in target.docker("exec", tasks[target], "ip", "link", "show", "eth0")
        assert data_path_findings(cluster) == []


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
