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
from tests.integration.test_overlay import container_address, fetch, fetch_each, network, service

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
    with make(managers=1, workers=2) as made:
        yield made


@pytest.fixture(autouse=True)
def nothing_is_left(lab: ClusterLab) -> Iterator[None]:
    yield
    for host in lab.hosts:
        if left := wireguard_leftovers(host):
            lab.cluster.until(
                lambda: wireguard_leftovers(host) == "", f"no WireGuard state is left on {host.name}: {left}"
            )  # noqa: B023


def wireguard_leftovers(host: Host) -> str:
    """Return the devices, processes and rules of encrypted networks that exist on the host."""
    look = f"ip -o link show {DEVICE} 2>/dev/null; pgrep -a wireguard-go; ls /run/wireguard 2>/dev/null; nft list tables | grep _wg"
    return host.run("sh", "-c", f"{look}; true").strip()


def fetch_all_pairs(lab: ClusterLab) -> list[str]:
    """Request every task from every task by address, and return the responses."""
    there = [(host, c) for host in lab.hosts for c in service_containers(host, "web")]
    at = [container_address(host, c, "secret") for host, c in there]
    return [answer for host, c in there for answer in fetch_each(host, c, *at)]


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
        with ExitStack() as watching:
            seen = capture_traffic(watching, lab)
            assert fetch_all_pairs(lab) == [PLAINTEXT] * 9
            host = lab.workers[0]
            container = service_containers(host, "web")[0]
            assert fetch_each(host, container, *["web"] * 3) == [PLAINTEXT] * 3, "by name, through the service VIP"
        for one in seen:
            assert not one.texts, one.texts
            assert one.kinds[WIREGUARD] >= 20, one.kinds
            assert not one.kinds[VXLAN], one.kinds
        assert run_doctor(lab).startswith("No differences")


def test_stream_arrives_intact_and_bypasses_conntrack(lab: ClusterLab) -> None:
    """Back-to-back packets are coalesced on receipt, which must not lose data."""
    one, two = lab.workers
    for host in (one, two):  # another test removes the rules that turn off tracking
        host.run("conntrack", "-F", "-f", "ipv6")
    with encrypted_service(lab):
        address = container_address(two, service_containers(two, "web")[0], "secret")
        with subprocess.Popen(
            two.command(*enter_task_netns(two), "python3", "-c", RECEIVER_SCRIPT), stdout=subprocess.PIPE, text=True
        ) as server:
            assert server.stdout is not None
            assert server.stdout.readline() == "listening\n"
            assert one.run(*enter_task_netns(one), "python3", "-c", SENDER_SCRIPT, address) == server.stdout.read()
        assert "fd53:" not in one.run("conntrack", "-L", "-f", "ipv6") + two.run("conntrack", "-L", "-f", "ipv6")


def test_unencrypted_network_shows_plaintext_on_the_wire(lab: ClusterLab) -> None:
    one, two = lab.workers
    with network(lab, "open"), service(lab, "plain", 3, *GLOBAL_FLAGS, "--network", "open"):
        target = container_address(two, service_containers(two, "plain")[0], "open")
        with capture_frames(two, PLAINTEXT) as seen:
            lab.cluster.until(
                lambda: fetch(one, service_containers(one, "plain")[0], target) == PLAINTEXT, "the other task responds"
            )
        assert seen.texts[VXLAN]


def test_key_rotation_keeps_connections_open(lab: ClusterLab) -> None:
    one, two = lab.workers
    with encrypted_service(lab):
        before, private = public_keys(lab), [private_key(host) for host in lab.hosts]
        inside = [enter_task_netns(host) for host in (one, two)]
        address = container_address(two, service_containers(two, "web")[0], "secret")
        with subprocess.Popen(
            two.command(*inside[1], "iperf3", "-s", "-1", "--forceflush"), stdout=subprocess.PIPE, text=True
        ) as server:
            assert server.stdout is not None
            while "listening" not in server.stdout.readline():
                assert server.poll() is None
            stream = ("iperf3", "-c", address, "-t", "14", "-i", "0.5", "-b", "2M", "-J")
            with subprocess.Popen(one.command(*inside[0], *stream), stdout=subprocess.PIPE, text=True) as client:
                lab.managers[0].shoal("network", "rotate-keys")
                lab.cluster.until(
                    lambda: not set(public_keys(lab)) & set(before), "all nodes have new keys", timeout=14
                )
                said = json.loads(client.communicate()[0])
            server.stdout.read()
        assert "error" not in said, said["error"]
        moved = [interval["sum"]["bytes"] for interval in said["intervals"]]
        assert longest_stall(moved) <= 8, moved
        assert len(wireguard_peers(one)) == len(wireguard_peers(two)) == 2, "old keys are removed"
        for host, former in zip(lab.hosts, private, strict=True):
            kept = host.run("cat", KEY_FILE)
            assert private_key(host) in kept
            assert former not in kept
            assert host.run("stat", "-c", "%a %U", KEY_FILE).strip() == "600 root"
            assert not {former, private_key(host)} & set(re.findall(r"[\w+/]{43}=", host.tail(100_000))), "never logged"
        assert fetch_all_pairs(lab) == [PLAINTEXT] * 9


def private_key(host: Host) -> str:
    return host.run("wg", "show", DEVICE, "private-key").strip()


def longest_stall(moved: list[int]) -> int:
    """Return the length of the longest run of intervals in which no bytes were transferred."""
    return max(map(len, "".join("x" if count else " " for count in moved).split("x")))


def wireguard_peers(host: Host) -> list[str]:
    return host.run("wg", "show", DEVICE, "peers").split()


def enter_task_netns(host: Host) -> tuple[str, ...]:
    pid = str(call_host_api(host, f"/containers/{service_containers(host, 'web')[0]}/json")["State"]["Pid"])
    return ("nsenter", "-t", pid, "-n", "--")


def test_recovers_from_kills_without_leaking_plaintext(lab: ClusterLab) -> None:
    one = lab.workers[0]
    with encrypted_service(lab), ExitStack() as watching:
        seen = capture_traffic(watching, lab)
        first = wireguard_pid(one)
        one.run("kill", "-9", str(first))
        lab.cluster.until(lambda: wireguard_pid(one) not in (0, first), "wireguard-go is restarted")
        lab.cluster.until(lambda: fetch_all_pairs(lab) == [PLAINTEXT] * 9, "all tasks reach each other again")
        second = wireguard_pid(one)
        one.kill_daemon()
        assert set(fetch_from_host(lab, one)) == {PLAINTEXT}, "traffic continues without the daemon"
        one.run("kill", "-9", str(second))
        assert fetch_from_host(lab, one) == ["", ""], "no task is reachable without encryption"
        one.start()
        one.wait()
        lab.cluster.until(lambda: fetch_all_pairs(lab) == [PLAINTEXT] * 9, "the restarted daemon restores connectivity")
        third = wireguard_pid(one)
        one.kill_daemon()
        one.start()
        one.wait()
        lab.cluster.until(lambda: fetch_all_pairs(lab) == [PLAINTEXT] * 9, "all tasks reach each other")
        assert wireguard_pid(one) == third, "the restarted daemon adopts the running wireguard-go process"
        one.run("ip", "link", "delete", DEVICE)
        lab.cluster.until(lambda: fetch_all_pairs(lab) == [PLAINTEXT] * 9, "the deleted device is recreated")
    for each in seen:
        assert not each.texts
        assert not each.kinds[VXLAN]


def fetch_from_host(lab: ClusterLab, host: Host) -> list[str]:
    """Request the other hosts' tasks from this host's task, without using this host's daemon. A timeout yields an empty string."""
    pid = host.run("sh", "-c", "pgrep httpd || pgrep -f 'httpd -f'").split()[0]
    others = [
        container_address(other, service_containers(other, "web")[0], "secret")
        for other in lab.hosts
        if other is not host
    ]
    ask = ("nsenter", "-t", pid, "-n", "--", "curl", "-sS", "--max-time", "1")
    return [
        host.run("sh", "-c", f"{' '.join(ask)} http://{address}/ 2>/dev/null || true").strip() for address in others
    ]


def test_plaintext_vxlan_frames_are_dropped(lab: ClusterLab) -> None:
    one, two = lab.workers
    with encrypted_service(lab):
        number = one.run("sh", "-c", "ip -d link show type vxlan | grep -o 'vxlan id [0-9]*'").split()[2]
        tunnel = one.run("sh", "-c", "ip -o link show type vxlan | grep -o 'vx-[0-9a-z]*'").strip()
        address = one.run("sh", "-c", "ip -6 -o addr show eth0 scope global | grep -o 'fd[0-9a-f:]*' | head -1").strip()
        two.run("nft", "delete", "table", "inet", "shoal_wg")  # otherwise the frame would not leave the sender
        with capture_frames(one, PLAINTEXT, tunnel) as refused:
            two.run("python3", "-c", FORGE_FRAME_SCRIPT, number, address)
        one.run("nft", "delete", "table", "inet", "shoal_wg")
        with capture_frames(one, PLAINTEXT, tunnel) as taken:
            two.run("python3", "-c", FORGE_FRAME_SCRIPT, number, address)
        assert (refused.texts.total(), taken.texts.total()) == (0, 5), "only the nftables rules drop the frame"
        with pytest.raises(LabError, match="table shoal_wg"):
            run_doctor(lab)
        assert "repaired" in lab.managers[0].shoal("network", "doctor", "--repair")
        assert run_doctor(lab).startswith("No differences")
