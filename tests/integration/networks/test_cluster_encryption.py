"""Tests the cluster-wide encryption of overlay networks, and the VXLAN filter that applies without it."""

import subprocess
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from examples.lab.host import Host
from examples.lab.layout import LabError
from tests.harness.data_path import dropping
from tests.harness.lab import ClusterLab, call_host_api, lab, service_containers, tasks_on
from tests.harness.sniff import capture_frames
from tests.integration.networks.test_encryption import (
    DEVICE,
    FORGE_FRAME_SCRIPT,
    PLAINTEXT,
    VXLAN,
    WIREGUARD,
    wireguard_leftovers,
)
from tests.integration.networks.test_overlay import container_address, fetch, fetch_published

pytestmark = pytest.mark.long

COMPOSE_FILE = f"""
name: shop
x-server: &server
  image: busybox
  pull_policy: never
  command: sh -c "mkdir /www; echo {PLAINTEXT} >/www/index.html; exec httpd -f -p 80 -h /www"
services:
  web:
    <<: *server
    ports: ["8080:80"]
    x-shoal: {{web: "shop.internal:80"}}
    deploy: {{placement: {{constraints: [node.hostname==worker1]}}}}
  api:
    <<: *server
    deploy: {{placement: {{constraints: [node.hostname==manager1]}}}}
"""
ECHO_SERVER_SCRIPT = """
import socket
listener = socket.create_server(("", 5300))
print("listening", flush=True)
peer = listener.accept()[0]
while data := peer.recv(1 << 16):
    peer.sendall(data)
"""
# Exchanges full-sized packets on one connection until stdin closes, and once more afterward.
ECHO_CLIENT_SCRIPT = """
import os, select, socket, sys
peer = socket.create_connection((sys.argv[1], 5300), timeout=60)
responses = peer.makefile("rb")
print("connected", flush=True)
is_last = False
while not is_last:
    is_last = select.select([sys.stdin], [], [], 0.05)[0]
    data = os.urandom(20_000)
    peer.sendall(data)
    assert responses.read(len(data)) == data
"""


@pytest.fixture(scope="module")
def compose_file(tmp_path_factory: pytest.TempPathFactory) -> Path:
    path = tmp_path_factory.mktemp("shop") / "compose.yaml"
    path.write_text(COMPOSE_FILE)
    return path


@pytest.fixture(scope="module")
def cluster(compose_file: Path) -> Iterator[ClusterLab]:
    """Yield a cluster that was created with encryption. Its second worker runs no task."""
    with lab(managers=1, workers=2, form=False) as hosts:
        manager = hosts.managers[0]
        hosts.cluster.until(lambda: hosts.cluster.manages(manager), "the manager responds")
        manager.shoal("swarm", "init", "--advertise-addr", manager.ip, "--data-path-encryption=on")
        for worker in hosts.workers:
            hosts.cluster.join(worker)
        hosts.cluster.until_ready()
        manager.shoal("up", "-f", str(compose_file), "--wait")
        yield hosts


def switch_encryption(cluster: ClusterLab, value: str) -> None:
    cluster.managers[0].shoal("swarm", "update", f"--data-path-encryption={value}")


@contextmanager
def without_encryption(cluster: ClusterLab) -> Iterator[None]:
    switch_encryption(cluster, "off")
    try:
        yield
    finally:
        switch_encryption(cluster, "on")


def assert_wire_protocol(cluster: ClusterLab, protocol: str) -> None:
    """Check that requests from a task, a published port and the HTTPS proxy reach another node's task over only this protocol."""
    manager, server, entry = cluster.hosts
    [client] = service_containers(manager, "shop_api")
    curl = ("curl", "-sSfk", "--noproxy", "*", "--max-time", "3", "--resolve", f"shop.internal:443:{entry.ip}")
    requests = {
        "task": lambda: fetch(manager, client, "web"),
        "published port": lambda: fetch_published(cluster, entry, 8080),
        "proxy": lambda: cluster.outside(*curl, "--cookie", f"session={PLAINTEXT}", "https://shop.internal/"),
    }
    for name, request in requests.items():
        with capture_frames(server, PLAINTEXT) as capture:
            cluster.cluster.until(lambda send=request: send().strip() == PLAINTEXT, f"the {name} gets a response")
        assert capture.kinds.keys() & {VXLAN, WIREGUARD} == {protocol}, name
        assert set(capture.texts) == {protocol} - {WIREGUARD}, name


@contextmanager
def script_in_task(host: Host, service: str, script: str, *arguments: str) -> Iterator[None]:
    """Run a script in the task's network namespace. It must print a line when it is ready, and succeed."""
    [container] = service_containers(host, service)
    pid = call_host_api(host, f"/containers/{container}/json")["State"]["Pid"]
    command = host.command("nsenter", "-t", str(pid), "-n", "python3", "-c", script, *arguments)
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        assert process.stdout.readline()
        yield
        process.communicate()
    assert process.returncode == 0


def task_mtus(host: Host, service: str) -> Counter[str]:
    [container] = service_containers(host, service)
    return Counter(host.docker("exec", container, "sh", "-c", "cat /sys/class/net/eth*/mtu").split())


def test_unmodified_project_sends_no_plaintext_between_nodes(cluster: ClusterLab) -> None:
    assert_wire_protocol(cluster, WIREGUARD)


def test_restarted_daemon_keeps_the_tunnel_of_a_node_without_tasks(cluster: ClusterLab) -> None:
    entry = cluster.workers[1]
    index_file = entry.root / f"sys/class/net/{DEVICE}/ifindex"
    cluster.cluster.until(lambda: fetch_published(cluster, entry, 8080), "the port responds")
    index = index_file.read_text()

    entry.kill_daemon()
    entry.start()
    cluster.cluster.until(lambda: ":8080 " in entry.run("ss", "-ltn"), "the new daemon has applied its assignments")
    cluster.cluster.until(lambda: cluster.managers[0].shoal("network", "doctor"), "the node has reconnected")

    assert index_file.read_text() == index
    assert fetch_published(cluster, entry, 8080) == PLAINTEXT


def test_flushed_firewall_is_restored(cluster: ClusterLab) -> None:
    entry = cluster.workers[1]
    cluster.cluster.until(lambda: fetch_published(cluster, entry, 8080), "the port responds")
    tables = set(entry.run("nft", "list tables").splitlines())

    entry.run("nft", "flush ruleset")

    cluster.cluster.until(lambda: set(entry.run("nft", "list tables").splitlines()) == tables, "all tables exist")
    assert fetch_published(cluster, entry, 8080) == PLAINTEXT


def test_switching_keeps_tasks_and_connections(cluster: ClusterLab, compose_file: Path) -> None:
    manager, server, _ = cluster.hosts
    tasks = [tasks_on(host) for host in cluster.hosts]
    address = container_address(server, service_containers(server, "shop_web")[0], "shop_default")

    with ExitStack() as connection, without_encryption(cluster):
        assert task_mtus(server, "shop_web") == {"1450": 2}
        connection.enter_context(script_in_task(server, "shop_web", ECHO_SERVER_SCRIPT))
        connection.enter_context(script_in_task(manager, "shop_api", ECHO_CLIENT_SCRIPT, address))
        assert_wire_protocol(cluster, VXLAN)

    assert task_mtus(server, "shop_web") == {"1370": 2}
    assert_wire_protocol(cluster, WIREGUARD)
    manager.shoal("up", "-f", str(compose_file), "--wait")
    assert [tasks_on(host) for host in cluster.hosts] == tasks
    assert manager.shoal("network", "doctor").startswith("No differences")


def test_switch_changes_nothing_if_the_wireguard_port_is_blocked(cluster: ClusterLab) -> None:
    manager, server, entry = cluster.hosts
    with without_encryption(cluster), dropping(server, "udp dport 51820"):
        with pytest.raises(LabError, match=r"(?s)nothing was changed.*worker1.*allow port 51820/UDP"):
            switch_encryption(cluster, "on")

        assert "DataPathEncryption" not in call_host_api(manager, "/swarm")
        assert "encrypted" not in call_host_api(manager, "/networks/ingress")["Options"]
        assert fetch_published(cluster, entry, 8080) == PLAINTEXT
        cluster.cluster.until(lambda: not wireguard_leftovers(entry), "the test's WireGuard device is removed")


def test_unencrypted_network_accepts_vxlan_only_from_nodes(cluster: ClusterLab) -> None:
    manager, server, _ = cluster.hosts
    network = call_host_api(manager, "/networks/shop_default")
    vni = network["Options"]["com.docker.network.driver.overlay.vxlanid_list"]
    send_frames = ("python3", "-c", FORGE_FRAME_SCRIPT, vni, f"::ffff:{server.ip}")

    with without_encryption(cluster):
        for run, delivered in ((cluster.outside, 0), (manager.run, 5)):
            with capture_frames(server, PLAINTEXT, f"vx-{network['Id'][:12]}") as capture:
                run(*send_frames)
            assert capture.texts.total() == delivered
