"""Checks that `shoal doctor` finds broken links between nodes by sending real packets, and names their cause."""

from collections.abc import Iterator
from functools import partial

import pytest

from tests.harness.data_path import data_path_findings, dropping, request_checkup
from tests.harness.lab import ClusterLab, call_host_api, lab
from tests.integration.networks.test_overlay import network, service

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def cluster() -> Iterator[ClusterLab]:
    """Yield a cluster whose second worker is behind a 1:1 NAT."""
    with lab(managers=1, workers=2, form=False) as hosts:
        hosts.workers[1].put_behind_nat("one-to-one")
        hosts.cluster.form()
        yield hosts


def test_healthy_cluster_has_no_findings_and_keeps_no_devices(cluster: ClusterLab) -> None:
    assert data_path_findings(cluster) == []
    for host in cluster.hosts:
        cluster.cluster.until(lambda at=host: ":4789 " not in at.run("ss", "-lun"), "the VXLAN port is closed")
    with pytest.raises(AssertionError, match=r"404 .*node nowhere not found"):
        request_checkup(cluster, DataPathNodes=["nowhere"])


def test_new_cluster_starts_at_a_rarely_used_subnet(cluster: ClusterLab) -> None:
    manager = cluster.managers[0]
    assert call_host_api(manager, "/networks/ingress")["IPAM"]["Config"][0]["Subnet"] == "10.83.224.0/19"
    assert call_host_api(manager, "/swarm")["DefaultAddrPool"] == ["10.0.0.0/8"]


def test_doctor_names_firewall_and_mtu(cluster: ClusterLab) -> None:
    with (
        dropping(cluster.workers[0], "udp dport 4789"),
        dropping(cluster.managers[0], "meta l4proto udp ip length > 1400"),
    ):
        findings = [f for f in request_checkup(cluster)["findings"] if f["topic"] in ("data path", "ports")]
    mtu, firewall = findings
    assert (mtu["node"], mtu["level"], firewall["node"], firewall["level"]) == ("manager1", "error", "worker1", "error")
    assert "packets of 1450 bytes from worker1, worker2 are lost" in mtu["text"]
    assert "interfaces to 1400" in mtu["next"]
    assert firewall["text"] == "overlay traffic from manager1, worker2 does not reach this node at 10.77.0.101"
    assert firewall["next"].startswith("allow port 4789/UDP from the other nodes")


def test_encrypted_networks_are_probed_through_wireguard(cluster: ClusterLab) -> None:
    with (
        network(cluster, "safe", "--opt", "encrypted"),
        service(cluster, "web", 3, "--mode", "global", "--network", "safe"),
    ):
        cluster.cluster.until(lambda: data_path_findings(cluster) == [], "all tunnels are up")
        for host in cluster.hosts:
            keepalives = partial(host.run, "wg", "show", "wg-shoal", "persistent-keepalive")
            cluster.cluster.until(lambda show=keepalives: show().count("\t25") == 2, "delayed keepalives are enabled")
        with dropping(cluster.workers[0], "udp dport 51820"):
            ((node, text, step),) = data_path_findings(cluster)
    assert (node, text.startswith("encrypted overlay traffic from manager1, worker2 ")) == ("worker1", True)
    assert step.startswith("allow port 51820/UDP")


def test_node_behind_home_nat_is_named() -> None:
    with lab(managers=1, workers=1, form=False) as hosts:
        manager, worker = hosts.hosts
        worker.put_behind_nat("home")
        hosts.cluster.until(lambda: hosts.cluster.manages(manager), "the manager responds")
        manager.docker("swarm", "init", "--advertise-addr", manager.ip)
        token = manager.docker("swarm", "join-token", "--quiet", "worker").strip()
        worker.docker("swarm", "join", "--token", token, f"{manager.ip}:2377")
        hosts.cluster.until_ready()
        ((node, text, step),) = data_path_findings(hosts)
    assert node == "worker1"
    assert f"behind NAT: it advertises {worker.private_ip}, but connects from {worker.ip}" in text
    assert "cannot pull images pushed or built here" in text
    assert f"--advertise-addr {worker.ip}" in step
