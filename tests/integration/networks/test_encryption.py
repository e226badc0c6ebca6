"""Tests encrypted overlay networks across lab hosts: containers communicate, and no plaintext appears on the wire."""

import json
import os
import re
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

import pytest

from examples.lab.host import Host
from examples.lab.layout import LabError
from tests.harness.lab import ClusterLab, call_host_api, service_containers
from tests.harness.lab import lab as make
from tests.harness.sniff import FrameCounts, capture_frames
from tests.harness.warm import without_network_repair
from tests.integration.networks.test_overlay import container_address, fetch, fetch_each, network, service

pytestmark = pytest.mark.long

DEVICE, KEY_FILE = "wg-shoal", "/run/shoal/network/wireguard.json"
PLAINTEXT = f"secret-{os.urandom(8).hex()}"  # the response body of every task
# Sends a forged plaintext frame to the VXLAN port, as a node on an unencrypted network would.
FORGE_FRAME_SCRIPT = f"""
import socket, sys
number, host = sys.argv[1:]
frame = bytes(12) + b"\\x88\\xb5" + b"{PLAINTEXT}" * 3
for _ in range(5):
    with socket.socket(socket.AF_INET6, socket.SOCK_DGRAM) as sock:
        sock.sendto(bytes([8, 0, 0, 0]) + int(number).to_bytes(3, "big") + bytes(1) + frame, (host, 4789))
"""
RECEIVER_SCRIPT = """
import hashlib, socket
listener = socket.create_server(("", 5300))
print("listening", flush=True)
print(hashlib.sha256(listener.accept()[0].makefile("rb").read()).hexdigest())
"""
SENDER_SCRIPT = """
import hashlib, os, socket, sys
data = os.urandom(4_000_001)
socket.create_connection((sys.argv[1], 5300)).sendall(data)
print(hashlib.sha256(data).hexdigest())
"""
VXLAN, WIREGUARD = "udp 4789", "udp 51820"
GLOBAL_FLAGS = ("--mode", "global", "--hostname", PLAINTEXT)


@pytest.fixture(scope="module")
def lab() -> Iterator[ClusterLab]:
    with without_network_repair(), make(managers=1, workers=2) as cluster:
        yield cluster


@pytest.fixture(autouse=True)
def assert_no_leftovers(lab: ClusterLab) -> Iterator[None]:
    yield
    for host in lab.hosts:
        if leftovers := wireguard_leftovers(host):
            lab.cluster.until(
                lambda host=host: wireguard_leftovers(host) == "",
                f"no WireGuard state is left on {host.name}: {leftovers}",
            )


def wireguard_leftovers(host: Host) -> str:
    """Return the devices, processes and rules of encrypted networks that exist on the host."""
    script = f"ip -o link show {DEVICE} 2>/dev/null; pgrep -a wireguard-go; ls /run/wireguard 2>/dev/null; nft list tables | grep _wg"
    return host.run("sh", "-c", f"{script}; true").strip()


def fetch_all_pairs(lab: ClusterLab) -> list[str]:
    """Request every task from every task by address, and return the responses."""
    tasks = [(host, c) for host in lab.hosts for c in service_containers(host, "web")]
    addresses = [container_address(host, c, "secret") for host, c in tasks]
    return [response for host, c in tasks for response in fetch_each(host, c, *addresses)]


def capture_traffic(stack: ExitStack, lab: ClusterLab) -> list[FrameCounts]:
    return [stack.enter_context(capture_frames(host, PLAINTEXT)) for host in lab.hosts]


def wireguard_pid(host: Host) -> int:
    return int(host.run("sh", "-c", "pgrep wireguard-go || echo 0").split()[0])


def public_keys(lab: ClusterLab) -> list[str]:
    return [host.run("wg", "show", DEVICE, "public-key").strip() for host in lab.hosts]


def run_doctor(lab: ClusterLab) -> str:
    return lab.managers[0].shoal("network", "doctor")


@contextmanager
def encrypted_service(lab: ClusterLab) -> Iterator[None]:
    """Create the encrypted network with a responding task on each host."""
    with network(lab, "secret", "--opt", "encrypted"), service(lab, "web", 3, *GLOBAL_FLAGS, "--network", "secret"):
        lab.cluster.until(lambda: fetch_all_pairs(lab) == [PLAINTEXT] * 9, "all tasks reach each other")
        yield


def test_no_plaintext_appears_on_the_wire(lab: ClusterLab) -> None:
    with encrypted_service(lab):
        with ExitStack() as stack:
            captures = capture_traffic(stack, lab)
            assert fetch_all_pairs(lab) == [PLAINTEXT] * 9
            host = lab.workers[0]
            container = service_containers(host, "web")[0]
            assert fetch_each(host, container, *["web"] * 3) == [PLAINTEXT] * 3, "by name, through the service VIP"
        for capture in captures:
            assert not capture.texts, capture.texts
            assert capture.kinds[WIREGUARD] >= 20, capture.kinds
            assert not capture.kinds[VXLAN], capture.kinds
        assert run_doctor(lab).startswith("No differences")


def test_stream_arrives_intact_and_bypasses_conntrack(lab: ClusterLab) -> None:
    """Back-to-back packets are coalesced on receipt, which must not lose data."""
    worker1, worker2 = lab.workers
    for host in (worker1, worker2):  # another test removes the rules that turn off tracking
        host.run("conntrack", "-F", "-f", "ipv6")
    with encrypted_service(lab):
        address = container_address(worker2, service_containers(worker2, "web")[0], "secret")
        with subprocess.Popen(
            worker2.command(*enter_task_netns(worker2), "python3", "-c", RECEIVER_SCRIPT),
            stdout=subprocess.PIPE,
            text=True,
        ) as server:
            assert server.stdout is not None
            assert server.stdout.readline() == "listening\n"
            assert (
                worker1.run(*enter_task_netns(worker1), "python3", "-c", SENDER_SCRIPT, address) == server.stdout.read()
            )
        assert "fd53:" not in worker1.run("conntrack", "-L", "-f", "ipv6") + worker2.run(
            "conntrack", "-L", "-f", "ipv6"
        )


def test_unencrypted_network_shows_plaintext_on_the_wire(lab: ClusterLab) -> None:
    worker1, worker2 = lab.workers
    with network(lab, "open"), service(lab, "plain", 3, *GLOBAL_FLAGS, "--network", "open"):
        target = container_address(worker2, service_containers(worker2, "plain")[0], "open")
        with capture_frames(worker2, PLAINTEXT) as capture:
            lab.cluster.until(
                lambda: fetch(worker1, service_containers(worker1, "plain")[0], target) == PLAINTEXT,
                "the other task responds",
            )
        assert capture.texts[VXLAN]


def test_key_rotation_keeps_connections_open(lab: ClusterLab) -> None:
    worker1, worker2 = lab.workers
    with encrypted_service(lab):
        before, private = public_keys(lab), [private_key(host) for host in lab.hosts]
        inside = [enter_task_netns(host) for host in (worker1, worker2)]
        address = container_address(worker2, service_containers(worker2, "web")[0], "secret")
        with subprocess.Popen(
            worker2.command(*inside[1], "iperf3", "-s", "-1", "--forceflush"), stdout=subprocess.PIPE, text=True
        ) as server:
            assert server.stdout is not None
            while "listening" not in server.stdout.readline():
                assert server.poll() is None
            stream = ("iperf3", "-c", address, "-t", "14", "-i", "0.5", "-b", "2M", "-J")
            with subprocess.Popen(worker1.command(*inside[0], *stream), stdout=subprocess.PIPE, text=True) as client:
                lab.managers[0].shoal("network", "rotate-keys")
                lab.cluster.until(
                    lambda: not set(public_keys(lab)) & set(before), "all nodes have new keys", timeout=14
                )
                report = json.loads(client.communicate()[0])
            server.stdout.read()
        assert "error" not in report, report["error"]
        byte_counts = [interval["sum"]["bytes"] for interval in report["intervals"]]
        assert longest_stall(byte_counts) <= 8, byte_counts
        assert len(wireguard_peers(worker1)) == len(wireguard_peers(worker2)) == 2, "old keys are removed"
        for host, old_key in zip(lab.hosts, private, strict=True):
            key_file = host.run("cat", KEY_FILE)
            assert private_key(host) in key_file
            assert old_key not in key_file
            assert host.run("stat", "-c", "%a %U", KEY_FILE).strip() == "600 root"
            assert not {old_key, private_key(host)} & set(re.findall(r"[\w+/]{43}=", host.tail(100_000))), (
                "never logged"
            )
        assert fetch_all_pairs(lab) == [PLAINTEXT] * 9


def private_key(host: Host) -> str:
    return host.run("wg", "show", DEVICE, "private-key").strip()


def longest_stall(byte_counts: list[int]) -> int:
    """Return the length of the longest run of intervals in which no bytes were transferred."""
    return max(map(len, "".join("x" if count else " " for count in byte_counts).split("x")))


def wireguard_peers(host: Host) -> list[str]:
    return host.run("wg", "show", DEVICE, "peers").split()


def enter_task_netns(host: Host) -> tuple[str, ...]:
    pid = str(call_host_api(host, f"/containers/{service_containers(host, 'web')[0]}/json")["State"]["Pid"])
    return ("nsenter", "-t", pid, "-n", "--")


def test_recovers_from_kills_without_leaking_plaintext(lab: ClusterLab) -> None:
    worker1 = lab.workers[0]
    with encrypted_service(lab), ExitStack() as stack:
        captures = capture_traffic(stack, lab)
        first = wireguard_pid(worker1)
        worker1.run("kill", "-9", str(first))
        lab.cluster.until(lambda: wireguard_pid(worker1) not in (0, first), "wireguard-go is restarted")
        lab.cluster.until(lambda: fetch_all_pairs(lab) == [PLAINTEXT] * 9, "all tasks reach each other again")
        second = wireguard_pid(worker1)
        worker1.kill_daemon()
        try:
            assert set(fetch_from_host(lab, worker1, timeout=60)) == {PLAINTEXT}, "traffic continues without the daemon"
            worker1.run("kill", "-9", str(second))
            assert fetch_from_host(lab, worker1) == ["", ""], "no task is reachable without encryption"
        finally:
            worker1.start()  # otherwise, the cleanup would time out and hide the failure
        worker1.wait()
        lab.cluster.until(lambda: fetch_all_pairs(lab) == [PLAINTEXT] * 9, "the restarted daemon restores connectivity")
        third = wireguard_pid(worker1)
        worker1.kill_daemon()
        worker1.start()
        worker1.wait()
        lab.cluster.until(lambda: fetch_all_pairs(lab) == [PLAINTEXT] * 9, "all tasks reach each other")
        assert wireguard_pid(worker1) == third, "the restarted daemon adopts the running wireguard-go process"
        worker1.run("ip", "link", "delete", DEVICE)
        lab.cluster.until(lambda: fetch_all_pairs(lab) == [PLAINTEXT] * 9, "the deleted device is recreated")
    for capture in captures:
        assert not capture.texts
        assert not capture.kinds[VXLAN]


def fetch_from_host(lab: ClusterLab, host: Host, timeout: int = 1) -> list[str]:
    """Request the other hosts' tasks from this host's task, without using this host's daemon. A timeout yields an empty string."""
    pid = host.run("sh", "-c", "pgrep httpd || pgrep -f 'httpd -f'").split()[0]
    others = [
        container_address(other, service_containers(other, "web")[0], "secret")
        for other in lab.hosts
        if other is not host
    ]
    curl = ("nsenter", "-t", pid, "-n", "--", "curl", "-sS", "--max-time", str(timeout))
    return [
        host.run("sh", "-c", f"{' '.join(curl)} http://{address}/ 2>/dev/null || true").strip() for address in others
    ]


def test_plaintext_vxlan_frames_are_dropped(lab: ClusterLab) -> None:
    worker1, worker2 = lab.workers
    with encrypted_service(lab):
        vni = worker1.run("sh", "-c", "ip -d link show type vxlan | grep -o 'vxlan id [0-9]*'").split()[2]
        tunnel = worker1.run("sh", "-c", "ip -o link show type vxlan | grep -o 'vx-[0-9a-z]*'").strip()
        address = worker1.run(
            "sh", "-c", "ip -6 -o addr show eth0 scope global | grep -o 'fd[0-9a-f:]*' | head -1"
        ).strip()

        def count_delivered_frames(*hosts_without_rules: Host) -> int:
            with capture_frames(worker1, PLAINTEXT, tunnel) as capture:
                worker1.run("nft", "flush chain inet shoal vxlan_input")  # the sender filter would drop them too
                for host in hosts_without_rules:
                    host.run("nft", "add table inet shoal_wg; delete table inet shoal_wg")
                worker2.run("python3", "-c", FORGE_FRAME_SCRIPT, vni, address)
            return capture.texts.total()

        assert count_delivered_frames(worker2) == 0  # with its own rules, worker2 would not even send the frames
        assert count_delivered_frames(worker1, worker2) == 5, "only the rules drop the frames"
        with pytest.raises(LabError, match="table shoal_wg"):
            run_doctor(lab)
        assert "repaired" in lab.managers[0].shoal("network", "doctor", "--repair")
        assert run_doctor(lab).startswith("No differences")
