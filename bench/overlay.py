"""Measures the overlay network between containers on two lab hosts.

* Throughput and round-trip time, compared with a manually configured VXLAN.
* The same through a service's VIP, compared with its task's address.
* Throughput with encryption, compared with a manual WireGuard tunnel between the hosts, and with a manual VXLAN inside it.
* The time that a node takes to program 1,000 peers.
"""

from __future__ import annotations

import asyncio
import statistics
import time
from collections.abc import Iterator, Mapping
from ipaddress import ip_address, ip_network

from bench.figure import BenchResult
from bench.network_paths import BULK_SIZE, NetworkPath, measure_round_trip, measure_throughput
from common.host.firewall.config import BRIDGE_GROUP
from common.ids import random_object_id
from common.model import Network, NetworkSpec
from common.model.network import IPAM, IPAMPool
from common.protocol.wire import Peer
from examples.lab.cluster import Cluster
from examples.lab.host import Host
from tests.harness.lab import ClusterLab, lab
from tests.harness.networks import NetworkTestbed, network_testbed, static_attachment
from worker.network.base import LocalNodeInfo

ROUNDS = 5
SLEEP = ("sleep", "100000")
PEERS = 1000
_ENDPOINTS = (("a", 1), ("b", 2))  # the two ends of the manual setups


def main() -> Iterator[BenchResult]:
    with lab(managers=1, workers=1) as testbed:
        (overlay, by_hand, vip, direct), trips = _measure_unencrypted(testbed)
        yield BenchResult(
            name="tcp_ratio", value=overlay / 1e9, unit="Gbit/s", peer="by hand", peer_value=by_hand / 1e9
        )
        yield BenchResult(name="vip_ratio", value=vip / 1e9, unit="Gbit/s", peer="direct", peer_value=direct / 1e9)
        yield BenchResult(name="latency_us", value=trips[0] * 1e6, unit="us", peer="by hand", peer_value=trips[1] * 1e6)
        yield BenchResult(
            name="vip_latency_us", value=trips[2] * 1e6, unit="us", peer="direct", peer_value=trips[3] * 1e6
        )
    with lab(managers=1, workers=1) as testbed:
        yield from measure_encrypted(testbed.cluster)
    many, one_more = asyncio.run(_measure_programming())
    yield BenchResult(name="program_1k_s", value=many, unit="s")
    yield BenchResult(name="program_one_more_ms", value=one_more * 1e3, unit="ms")


def _measure_unencrypted(testbed: ClusterLab) -> tuple[list[float], list[float]]:
    """Return bits per second and round-trip seconds for the overlay, the manual VXLAN, a VIP, and the task's address."""
    one, two = testbed.hosts
    client, server = _deploy_pair(testbed.cluster, "app", "client", "server")
    found = one.docker("exec", _container_id(one, "client"), "nslookup", "-type=a", "server")
    vip = found.partition("Name:")[2].split("Address: ")[1].split()[0]
    address = _address(two, "server")
    _set_up_vxlan({one: one.ip, two: two.ip}, "eth0")
    direct, hand = NetworkPath(client, server, address), NetworkPath("/run/netns/a", "/run/netns/b", "10.200.0.2")
    paths = (direct, hand, NetworkPath(client, server, vip), direct)
    return measure_throughput((one, two), paths), measure_round_trip((one, two), paths)


def _deploy_pair(cluster: Cluster[Host], network: str, *names: str, encrypted: bool = False) -> tuple[str, str]:
    """Create a network with one named service on each host, and return their network namespaces."""
    manager = cluster.managers[0]
    options = ["--opt", "encrypted"] if encrypted else []
    manager.docker("network", "create", "-d", "overlay", *options, network)
    words = ("service", "create", "--detach", "--no-resolve-image", "--network", network, "--constraint")
    for name, host in zip(names, cluster.machines, strict=True):
        manager.docker(*words, f"node.hostname=={host.name}", "--name", name, "busybox", *SLEEP)
        cluster.until_running(name, 1)
    first, second = (_namespace(host, name) for name, host in zip(names, cluster.machines, strict=True))
    return first, second


def measure_encrypted(cluster: Cluster[Host], transfer_size: int = BULK_SIZE) -> Iterator[BenchResult]:
    """Compare the throughput of an encrypted network between two nodes with that of manual tunnels."""
    one, two = cluster.machines
    client, server = _deploy_pair(cluster, "app", "client", "server", encrypted=True)
    _set_up_wireguard(one, two)
    _set_up_vxlan({one: "10.201.0.1", two: "10.201.0.2"}, "hwg")
    paths = (
        NetworkPath(client, server, _address(two, "server")),
        NetworkPath("/proc/1/ns/net", "/proc/1/ns/net", "10.201.0.2"),
        NetworkPath("/run/netns/a", "/run/netns/b", "10.200.0.2"),
    )
    ours, tunnel, overlay = (rate / 1e6 for rate in measure_throughput((one, two), paths, transfer_size))
    yield BenchResult(name="encrypted_ratio", value=ours, unit="Mbit/s", peer="tunnel by hand", peer_value=tunnel)
    yield BenchResult(
        name="encrypted_vxlan_ratio", value=ours, unit="Mbit/s", peer="VXLAN in tunnel", peer_value=overlay
    )


def _set_up_wireguard(*hosts: Host) -> None:
    """Set up a WireGuard tunnel, in the kernel if it is supported and otherwise in user space."""
    keys = []
    for host, (_, number) in zip(hosts, _ENDPOINTS, strict=True):
        host.run(
            "sh",
            "-c",
            "ip link add hwg type wireguard 2>/dev/null || LOG_LEVEL=silent wireguard-go hwg >/dev/null 2>&1",
        )
        host.run("sh", "-c", "umask 77; wg genkey >/tmp/hwg.key; wg set hwg listen-port 51821 private-key /tmp/hwg.key")
        host.run("ip", "addr", "add", f"10.201.0.{number}/24", "dev", "hwg")
        host.run("ip", "link", "set", "hwg", "mtu", str(int(host.run("cat", "/sys/class/net/eth0/mtu")) - 60), "up")
        keys.append(host.run("wg", "show", "hwg", "public-key").strip())
    for host, other, key, (_, far) in zip(hosts, hosts[::-1], keys[::-1], _ENDPOINTS[::-1], strict=True):
        host.run(*f"wg set hwg peer {key} endpoint {other.ip}:51821 allowed-ips 10.201.0.{far}/32".split())


def _set_up_vxlan(addresses: Mapping[Host, str], underlay: str) -> None:
    """Set up a namespace on each host, bridged to a VXLAN device with the overlay's options and MTU, and static entries."""
    ends = list(zip(addresses, _ENDPOINTS, strict=True))
    for host, (name, number) in ends:
        mac, mtu = f"02:42:0a:c8:00:{number:02x}", str(int(host.run("cat", f"/sys/class/net/{underlay}/mtu")) - 50)
        for line in (
            f"netns add {name}",
            f"link add hbr mtu {mtu} group {BRIDGE_GROUP} type bridge",  # exempt from br_netfilter, like Shoal's
            f"link add hvx mtu {mtu} type vxlan id 99 dstport 4799 local {addresses[host]} nolearning proxy",
            "link set hvx master hbr up",
            "link set hbr up",
            f"link add hveth mtu {mtu} type veth peer name eth0 address {mac} mtu {mtu} netns {name}",
            "link set hveth master hbr up",
            f"-n {name} addr add 10.200.0.{number}/24 dev eth0",
            f"-n {name} link set eth0 up",
        ):
            host.run("ip", *line.split())
        for other, (_, far) in ends:
            if other is not host:
                theirs = f"02:42:0a:c8:00:{far:02x}"
                host.run(*f"bridge fdb add {theirs} dev hvx dst {addresses[other]} self permanent".split())
                host.run(*f"bridge fdb add {theirs} dev hvx master static".split())
                host.run(*f"ip neigh add 10.200.0.{far} lladdr {theirs} dev hvx nud permanent".split())


def _container_id(host: Host, service: str) -> str:
    return host.docker("ps", "-q", "--filter", f"label=com.docker.swarm.service.name={service}").strip()


def _namespace(host: Host, service: str) -> str:
    return host.docker("inspect", "-f", "/proc/{{.State.Pid}}/ns/net", _container_id(host, service)).strip()


def _address(host: Host, service: str) -> str:
    """Return the first address of the service's container on this host."""
    return host.docker("exec", _container_id(host, service), "hostname", "-i").split()[0]


async def _measure_programming() -> tuple[float, float]:
    """Return the median seconds to program the first 1,000 peers of a network, and one more."""
    async with network_testbed() as here:
        taken = [await _time_programming(here) for _ in range(ROUNDS)]
    first, second = zip(*taken, strict=True)
    return statistics.median(first), statistics.median(second)


async def _time_programming(here: NetworkTestbed) -> tuple[float, float]:
    here.control_plane.node_info = LocalNodeInfo("me", here.host.address)
    subnet = ip_network("10.50.0.0/16")
    ipam = IPAM(config=[IPAMPool(subnet=str(subnet), gateway=str(subnet[1]))])
    network = Network(
        id=random_object_id(), spec=NetworkSpec(name="app", driver="overlay", attachable=True), ipam=ipam, vni=77
    )
    here.control_plane.networks["app"] = network
    await here.networks.set_peers([])
    sandbox = await here.open("c", static_attachment("app"))
    base = int(ip_address("10.50.1.0"))
    peers = [
        Peer(
            network_id=network.id,
            node_id="other",
            host=here.host.outside_address,
            addresses=[str(ip_address(base + i))],
        )
        for i in range(PEERS + 1)
    ]
    moments = [time.monotonic()]
    for known in (peers[:-1], peers):
        await here.networks.set_peers(known)
        moments.append(time.monotonic())
    await here.networks.close_sandbox(sandbox.container_id)
    await here.networks.remove_unused(set)
    return moments[1] - moments[0], moments[2] - moments[1]
