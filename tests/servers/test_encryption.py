"""Tests how servers come to encrypt their traffic: through `cluster create`, or through a switch after an upgrade."""

import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

import pytest

from examples.lab.host import Host
from tests.harness.images import busybox_archive
from tests.harness.lab import call_host_api, lab, service_containers, tasks_on
from tests.harness.load import load
from tests.harness.release import booted_lab
from tests.harness.servers import bare_servers
from tests.harness.sniff import capture_frames
from tests.harness.wait import until
from tests.integration.networks.test_cluster_encryption import script_in_task, switch_encryption, task_mtus
from tests.integration.networks.test_encryption import VXLAN, WIREGUARD
from tests.integration.networks.test_overlay import container_address
from tests.integration.versions.test_mixed_versions import create_service, start_cluster, wait_for_responses

pytestmark = pytest.mark.slow
# Sends ICMP echo requests until stdin closes. Nothing is retransmitted, so one lost packet causes a timeout.
PING_SCRIPT = """
import select, socket, sys
sock = socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_ICMP)
sock.settimeout(20)
print("sending", flush=True)
while not select.select([sys.stdin], [], [], 0.005)[0]:
    sock.sendto(bytes([8, 0, 0xF7, 0xFF, 0, 0, 0, 0]), (sys.argv[1], 0))
    while sock.recv(100)[20] != 0:
        pass
"""


@contextmanager
def no_packet_loss(hosts: list[Host]) -> Iterator[None]:
    with ExitStack() as stack:
        for source, target in zip(hosts, [*hosts[1:], hosts[0]], strict=True):
            address = container_address(target, service_containers(target, "web")[0], "app")
            stack.enter_context(script_in_task(source, "web", PING_SCRIPT, address))
        yield


def filters_vxlan(host: Host) -> bool:
    return "goto vxlan_sender" in host.run("nft", "list table inet shoal")


def test_upgrade_loses_no_packet_and_the_switch_no_request() -> None:
    with booted_lab(managers=1, workers=2) as hosts:
        manager, worker, translated = hosts.hosts
        translated.put_behind_nat("one-to-one")
        start_cluster(hosts, hosts.hosts)
        manager.docker("network", "create", "-d", "overlay", "app")
        create_service(manager, "web", "--mode=global", "--network=app", "--publish=8080:80")
        for host in hosts.hosts:
            wait_for_responses(hosts, hosts.hosts, f"http://{host.ip}:8080/")
        tasks = [tasks_on(host) for host in hosts.hosts]

        with no_packet_loss(hosts.hosts):
            for host in (worker, manager, translated):
                host.stop()
                host.install_current()
                host.start()
                hosts.cluster.until(lambda: manager.shoal("network", "doctor"), "all nodes are consistent", timeout=120)
            hosts.cluster.until(lambda: all(map(filters_vxlan, hosts.hosts)), "all nodes filter VXLAN")
        assert "encrypted" not in call_host_api(manager, "/networks/ingress")["Options"]

        manager.stop()
        worker.stop()
        worker.start()
        hosts.cluster.until(lambda: filters_vxlan(worker), "the filter applies without a manager")
        manager.start()
        hosts.cluster.until(lambda: manager.shoal("network", "doctor"), "all nodes have reconnected", timeout=120)

        with load(hosts, 8080, concurrency=2) as requests:
            switch_encryption(hosts, "on")
            requests.until(requests.count + 100)
        assert requests.failures == {}
        assert [tasks_on(host) for host in hosts.hosts] == tasks

        worker.kill()
        worker.start()
        wait_for_responses(hosts, hosts.hosts, f"http://{worker.ip}:8080/")


def test_first_node_keeps_its_running_tasks() -> None:
    with lab(managers=1, workers=1, form=False) as hosts:
        manager, worker = hosts.hosts
        hosts.cluster.until(lambda: hosts.cluster.manages(manager), "the manager responds")
        create_service(manager, "web", "--publish=8080:80")
        hosts.cluster.until_running("web", 1)
        tasks = tasks_on(manager)

        manager.shoal("swarm", "init", "--advertise-addr", manager.ip, "--data-path-encryption=on")
        hosts.cluster.join(worker)

        wait_for_responses(hosts, [manager], f"http://{worker.ip}:8080/")
        assert tasks_on(manager) == tasks
        assert task_mtus(manager, "web") == {"1370": 1}


def test_created_cluster_is_encrypted_by_default() -> None:
    with bare_servers(2) as servers:
        first, second = servers.hosts
        servers.laptop.shoal("cluster", "create", *map(servers.address, servers.hosts))
        first.docker("load", "--quiet", "-i", str(busybox_archive()))
        create_service(first, "web", "--publish=8080:80", f"--constraint=node.hostname=={first.name}")
        url = f"http://{second.ip}:8080/?marker-of-the-request"
        curl = servers.lab.rack.command("curl", "-sf", "--noproxy", "*", "--max-time", "5", url)

        with capture_frames(first, "marker-of-the-request") as capture:
            until(lambda: subprocess.run(curl, capture_output=True, check=False).stdout, "the port responds", every=0.5)

        assert not capture.texts
        assert capture.kinds.keys() & {VXLAN, WIREGUARD} == {WIREGUARD}
