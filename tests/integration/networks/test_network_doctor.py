"""Tests that the network doctor on one node reports and repairs broken kernel state."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from common.model import Network
from common.model.service import PortConfig
from common.protocol.doctor import NetworkDifference
from common.protocol.wire import Backend, ServiceEndpoint
from tests.harness.dns_client import dns_lookup
from tests.harness.netns import in_namespace
from tests.harness.networks import NetworkTestbed, make_overlay, make_peer, network_testbed, static_attachment, tcp
from tests.harness.wait import eventually
from tests.integration.networks.test_network_services import make_service_endpoint
from worker.network.base import LocalNodeInfo, NetworkSandbox
from worker.network.doctor import dns_checks, doctor

VIP = "10.50.0.200"


@pytest.fixture(autouse=True)
def _quick(monkeypatch: pytest.MonkeyPatch) -> None:
    """Shorten the doctor's waits."""
    monkeypatch.setattr(doctor, "RECHECK_DELAY", 0.01)
    monkeypatch.setattr(dns_checks, "QUERY_TIMEOUT", 0.05)


class DoctorScenario:
    """A node with services, a remote peer, and a container on both an overlay network and a bridge."""

    def __init__(self, here: NetworkTestbed, network: Network, sandbox: NetworkSandbox) -> None:
        self.node, self.network, self.sandbox = here, network, sandbox
        self.bridge, self.tunnel = f"br-{network.id[:12]}", f"vx-{network.id[:12]}"
        self.local = here.settings.bridge_name

    def ip(self, *arguments: str, inside: bool = False) -> str:
        return in_namespace(self._path(inside), "ip", *(word.format(**self.names) for word in arguments))

    def nft(self, text: str, *, inside: bool = False) -> str:
        return in_namespace(self._path(inside), "nft", text.format(**self.names))

    @property
    def names(self) -> dict[str, str]:
        links = in_namespace(self.node.host.inside, "ip", "-o", "link", "show", "type", "veth", "master", self.bridge)
        port = links.split()[1].split("@")[0]
        table = self.node.settings.nft_table
        return {"bridge": self.bridge, "tunnel": self.tunnel, "port": port, "table": table, "local": self.local}

    def _path(self, inside: bool) -> Path:
        return self.sandbox.path if inside else self.node.host.inside

    async def diagnose(self, *, repair: bool = False, networks: tuple[str, ...] = ()) -> list[NetworkDifference]:
        return [*(await self.node.networks.diagnose(networks, repair=repair))[1]]


@asynccontextmanager
async def doctor_scenario() -> AsyncIterator[DoctorScenario]:
    async with network_testbed() as node:
        network = make_overlay()
        node.control_plane.networks["app"] = network
        node.control_plane.node_info = LocalNodeInfo("me", node.host.address)
        sandbox = await node.open("guest", static_attachment("app"), "bridge", ports=[tcp(80, 8080)])
        await node.networks.set_peers([make_peer(network, "192.0.2.1", "10.50.0.5", "fd50::5")])
        await node.networks.set_endpoints(service_endpoints(network))
        assert await dns_lookup(sandbox.path, "web") == (0, [VIP])
        yield DoctorScenario(node, network, sandbox)
        await node.networks.close_sandbox(sandbox.container_id)


def service_endpoints(network: Network) -> list[ServiceEndpoint]:
    ports = [PortConfig(protocol="tcp", target_port=80, published_port=9090, publish_mode="ingress")]
    local_backends = [Backend(task_id="t", node_id="me", address="10.50.0.100")]
    return [
        make_service_endpoint("10.50.0.5", "10.50.0.6", network_id=network.id, vip=VIP),
        ServiceEndpoint(
            service_id="shop", service_name="shop", network_id="ingress", ports=ports, backends=local_backends
        ),
    ]


HOST_BREAKAGES = {
    "bridge-down": ("ip", ["link", "set", "{bridge}", "down"], "bridge {bridge} is down"),
    "bridge-gone": ("ip", ["link", "del", "{bridge}"], "bridge {bridge} is missing"),
    "gateway": ("ip", ["addr", "del", "10.50.0.1/24", "dev", "{bridge}"], "address 10.50.0.1/24 of bridge {bridge} is missing"),
    "gateway-local": ("ip", ["addr", "flush", "dev", "{local}"], "of bridge {local} is missing"),
    "tunnel-gone": ("ip", ["link", "del", "{tunnel}"], "tunnel {tunnel} is missing"),
    "tunnel-mtu": ("ip", ["link", "set", "{tunnel}", "mtu", "1400"], "tunnel {tunnel} is VNI 77"),
    "tunnel-off": ("ip", ["link", "set", "{tunnel}", "nomaster"], "on bridge none instead of"),
    "neighbor": ("ip", ["neigh", "del", "10.50.0.5", "dev", "{tunnel}"], "neighbor entry of 10.50.0.5 in {tunnel} is missing"),
    "stale-neighbor": (
        "ip", ["neigh", "add", "10.50.0.9", "lladdr", "02:42:0a:32:00:09", "dev", "{tunnel}", "nud", "permanent"],
        "neighbor entry of 10.50.0.9 in {tunnel} should not exist",
    ),
    "port-down": ("ip", ["link", "set", "{port}", "down"], "port {port} is down"),
    "port-gone": ("ip", ["link", "del", "{port}"], "port {port} is missing"),
    "port-off": ("ip", ["link", "set", "{port}", "nomaster"], "port {port} is up, on bridge 0 instead of"),
    "stray": (
        "ip", ["link", "add", "br-stray", "type", "bridge"], "bridge br-stray should not exist",
    ),
    "rule": ("nft", ["flush chain inet {table} forward"], "of chain forward in table {table} is missing"),
    "port": ("nft", ["flush map inet {table} any4"], "element tcp . 8080 of map any4 in table {table} is missing"),
    "table": ("nft", ["delete table inet {table}"], "table {table} is missing"),
    "service-port": ("nft", ["flush map inet {table}_svc ports"], "element tcp . 9090 of map ports in table {table}_svc is missing"),
    "stale-chain": ("nft", ["add chain inet {table}_svc p_tcp_1"], "chain p_tcp_1 of table {table}_svc should not exist"),
}  # fmt: skip
CONTAINER_BREAKAGES = {
    "vip": (
        "nft", ["flush chain inet shoal_vip v_10_50_0_200"],
        "line 1 of chain v_10_50_0_200 in table shoal_vip of container guest is missing",
    ),
    "dns": ("nft", ["delete table ip shoal_dns"], "DNS record for guest in container guest is missing"),
    "vip-table": ("nft", ["delete table inet shoal_vip"], "table shoal_vip of container guest is missing"),
    "interface-down": ("ip", ["link", "set", "eth0", "down"], "interface eth0 of container guest is down"),
    "address": ("ip", ["addr", "flush", "dev", "eth0"], "address 10.50.0.100/24 of container guest is missing"),
    "route": ("ip", ["route", "del", "default"], "default route via"),
    "mtu": ("ip", ["link", "set", "eth0", "mtu", "1300"], "interface eth0 of container guest is up, with MAC address"),
}  # fmt: skip


async def test_intact_node_reports_only_foreign_drop_policy() -> None:
    async with doctor_scenario() as scenario:
        assert await scenario.diagnose() == []
        assert await scenario.diagnose(networks=("app",)) == []
        scenario.nft("add table ip filter {{ chain FORWARD {{ type filter hook forward priority 0; policy drop; }}; }}")
        differences = await scenario.diagnose(repair=True)
        assert {(difference.network, difference.repaired) for difference in differences} == {
            ("app", False),
            ("bridge", False),
        }
        assert all("chain FORWARD of table ip filter" in difference.text for difference in differences)


@pytest.mark.parametrize("inside", [False, True])
async def test_each_breakage_is_reported_and_repaired(inside: bool) -> None:
    async with doctor_scenario() as scenario:
        for name, (tool, arguments, expected) in (CONTAINER_BREAKAGES if inside else HOST_BREAKAGES).items():
            names = scenario.names
            if tool == "ip":
                scenario.ip(*arguments, inside=inside)
            else:
                scenario.nft(*arguments, inside=inside)
            if name == "stray":
                scenario.ip("link", "set", "br-stray", "alias", f"{scenario.node.settings.nft_table}: of old")
            differences = await scenario.diagnose()
            assert any(expected.format(**names) in difference.text for difference in differences), (name, differences)
            repaired = await scenario.diagnose(repair=True)
            assert all(difference.repaired for difference in repaired), (name, repaired)
            assert await scenario.diagnose() == [], name
        assert scenario.node.networks.doctor.repairs.total() >= len(CONTAINER_BREAKAGES)


async def test_repair_restores_container_connectivity() -> None:
    async with doctor_scenario() as scenario:
        scenario.ip("link", "del", scenario.names["port"])
        await scenario.diagnose(repair=True, networks=("app",))
        assert await dns_lookup(scenario.sandbox.path, "web") == (0, [VIP])
        scenario.ip("route", "get", "192.0.2.77", inside=True)


async def test_background_scan_repairs_drift(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(doctor, "STARTUP_DELAY", 0)
    async with network_testbed() as node, asyncio.TaskGroup() as group:
        in_namespace(node.host.inside, "nft", "flush", "table", "inet", node.settings.nft_table)
        assert await node.networks.doctor.run_checks()

        repair = group.create_task(node.networks.repair_drift())
        await eventually(lambda: node.networks.doctor.repairs["table"])
        repair.cancel()
        assert await node.networks.doctor.run_checks() == []
