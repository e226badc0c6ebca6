"""Encrypted networks over a lab of hosts: containers reach each other, and nothing of it is to be seen on the wire."""

import json
import os
import re
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

import pytest

from examples.lab.host import Host
from examples.lab.layout import LabError
from tests.harness.lab import Formed, ask, containers
from tests.harness.lab import lab as make
from tests.harness.sniff import Seen, watched
from tests.integration.test_overlay import addresses, fetch, fetches, network, service

DEVICE, KEPT = "wg-shoal", "/run/shoal/network/wireguard.json"
TEXT = f"secret-{os.urandom(8).hex()}"  # what every task answers
# Sends a frame of nobody's to the VXLAN port, as a node of the network would without encryption.
FORGE = f"""
import socket, sys
number, host = sys.argv[1:]
frame = bytes(12) + b"\\x88\\xb5" + b"{TEXT}" * 3
for _ in range(5):
    with socket.socket(socket.AF_INET6, socket.SOCK_DGRAM) as sock:
        sock.sendto(bytes([8, 0, 0, 0]) + int(number).to_bytes(3, "big") + bytes(1) + frame, (host, 4789))
"""
TAKE = """
import hashlib, socket
listener = socket.create_server(("", 5300))
print("listening", flush=True)
print(hashlib.sha256(listener.accept()[0].makefile("rb").read()).hexdigest())
"""
GIVE = """
import hashlib, os, socket, sys
data = os.urandom(4_000_001)
socket.create_connection((sys.argv[1], 5300)).sendall(data)
print(hashlib.sha256(data).hexdigest())
"""
VXLAN, WIREGUARD = "udp 4789", "udp 51820"
EVERYWHERE = ("--mode", "global", "--hostname", TEXT)


@pytest.fixture(scope="module")
def lab() -> Iterator[Formed]:
    with make(managers=1, workers=2) as made:
        yield made


@pytest.fixture(autouse=True)
def nothing_is_left(lab: Formed) -> Iterator[None]:
    yield
    for host in lab.hosts:
        if left := traces(host):
            lab.cluster.until(lambda: traces(host) == "", f"all is gone from {host.name}: {left}")  # noqa: B023


def traces(host: Host) -> str:
    """Of encrypted networks."""
    look = f"ip -o link show {DEVICE} 2>/dev/null; pgrep -a wireguard-go; ls /run/wireguard 2>/dev/null; nft list tables | grep _wg"
    return host.run("sh", "-c", f"{look}; true").strip()


def speak(lab: Formed) -> list[str]:
    """Every task asks every one, by address; what they answered."""
    there = [(host, c) for host in lab.hosts for c in containers(host, "web")]
    at = [addresses(host, c, "secret") for host, c in there]
    return [answer for host, c in there for answer in fetches(host, c, *at)]


def watch(stack: ExitStack, lab: Formed) -> list[Seen]:
    return [stack.enter_context(watched(host, TEXT)) for host in lab.hosts]


def process_of(host: Host) -> int:
    return int(host.run("sh", "-c", "pgrep wireguard-go || echo 0").split()[0])


def keys(lab: Formed) -> list[str]:
    return [host.run("wg", "show", DEVICE, "public-key").strip() for host in lab.hosts]


def doctor(lab: Formed) -> str:
    return lab.managers[0].shoal("network", "doctor")


@contextmanager
def serving(lab: Formed) -> Iterator[None]:
    """The encrypted network, with a task on each host that answers."""
    with network(lab, "secret", "--opt", "encrypted"), service(lab, "web", 3, *EVERYWHERE, "--network", "secret"):
        lab.cluster.until(lambda: speak(lab) == [TEXT] * 9, "each reaches each")
        yield


def test_nothing_is_seen_on_the_wire(lab: Formed) -> None:
    with serving(lab):
        with ExitStack() as watching:
            seen = watch(watching, lab)
            assert speak(lab) == [TEXT] * 9
            host = lab.workers[0]
            container = containers(host, "web")[0]
            assert fetches(host, container, *["web"] * 3) == [TEXT] * 3, "by name, over the service's address"
        for one in seen:
            assert not one.texts, one.texts
            assert one.kinds[WIREGUARD] >= 20, one.kinds
            assert not one.kinds[VXLAN], one.kinds
        assert doctor(lab).startswith("No differences")


def test_a_stream_arrives_whole_and_its_packets_are_not_tracked(lab: Formed) -> None:
    """Packets that follow each other closely become one on their way in, and that has to lose nothing."""
    one, two = lab.workers
    for host in (one, two):  # another test removes the rules that turn off tracking
        host.run("conntrack", "-F", "-f", "ipv6")
    with serving(lab):
        address = addresses(two, containers(two, "web")[0], "secret")
        with subprocess.Popen(
            two.command(*inner(two), "python3", "-c", TAKE), stdout=subprocess.PIPE, text=True
        ) as server:
            assert server.stdout is not None
            assert server.stdout.readline() == "listening\n"
            assert one.run(*inner(one), "python3", "-c", GIVE, address) == server.stdout.read()
        assert "fd53:" not in one.run("conntrack", "-L", "-f", "ipv6") + two.run("conntrack", "-L", "-f", "ipv6")


def test_what_is_not_encrypted_is_seen_on_the_wire(lab: Formed) -> None:
    one, two = lab.workers
    with network(lab, "open"), service(lab, "plain", 3, *EVERYWHERE, "--network", "open"):
        target = addresses(two, containers(two, "plain")[0], "open")
        with watched(two, TEXT) as seen:
            lab.cluster.until(lambda: fetch(one, containers(one, "plain")[0], target) == TEXT, "the other answers")
        assert seen.texts[VXLAN]


def test_new_keys_while_a_connection_lasts(lab: Formed) -> None:
    one, two = lab.workers
    with serving(lab):
        before, private = keys(lab), [private_key(host) for host in lab.hosts]
        inside = [inner(host) for host in (one, two)]
        address = addresses(two, containers(two, "web")[0], "secret")
        with subprocess.Popen(
            two.command(*inside[1], "iperf3", "-s", "-1", "--forceflush"), stdout=subprocess.PIPE, text=True
        ) as server:
            assert server.stdout is not None
            while "listening" not in server.stdout.readline():
                assert server.poll() is None
            stream = ("iperf3", "-c", address, "-t", "14", "-i", "0.5", "-b", "2M", "-J")
            with subprocess.Popen(one.command(*inside[0], *stream), stdout=subprocess.PIPE, text=True) as client:
                lab.managers[0].shoal("network", "rotate-keys")
                lab.cluster.until(lambda: not set(keys(lab)) & set(before), "all have new keys", timeout=14)
                said = json.loads(client.communicate()[0])
            server.stdout.read()
        assert "error" not in said, said["error"]
        moved = [interval["sum"]["bytes"] for interval in said["intervals"]]
        assert silence(moved) <= 8, moved
        assert len(peers(one)) == len(peers(two)) == 2, "former keys are forgotten"
        for host, former in zip(lab.hosts, private, strict=True):
            kept = host.run("cat", KEPT)
            assert private_key(host) in kept
            assert former not in kept
            assert host.run("stat", "-c", "%a %U", KEPT).strip() == "600 root"
            assert not {former, private_key(host)} & set(re.findall(r"[\w+/]{43}=", host.tail(100_000))), "never logged"
        assert speak(lab) == [TEXT] * 9


def private_key(host: Host) -> str:
    return host.run("wg", "show", DEVICE, "private-key").strip()


def silence(moved: list[int]) -> int:
    """The longest run of intervals in which nothing moved."""
    return max(map(len, "".join("x" if count else " " for count in moved).split("x")))


def peers(host: Host) -> list[str]:
    return host.run("wg", "show", DEVICE, "peers").split()


def inner(host: Host) -> tuple[str, ...]:
    pid = str(ask(host, f"/containers/{containers(host, 'web')[0]}/json")["State"]["Pid"])
    return ("nsenter", "-t", pid, "-n", "--")


def test_kills_heal_and_nothing_escapes_meanwhile(lab: Formed) -> None:
    one = lab.workers[0]
    with serving(lab), ExitStack() as watching:
        seen = watch(watching, lab)
        first = process_of(one)
        one.run("kill", "-9", str(first))
        lab.cluster.until(lambda: process_of(one) not in (0, first), "it is there again")
        lab.cluster.until(lambda: speak(lab) == [TEXT] * 9, "each reaches each again")
        second = process_of(one)
        one.kill_daemon()
        assert set(speak_from(lab, one)) == {TEXT}, "all goes on without the daemon"
        one.run("kill", "-9", str(second))
        assert speak_from(lab, one) == ["", ""], "nobody is reached without encryption"
        one.start()
        one.wait()
        lab.cluster.until(lambda: speak(lab) == [TEXT] * 9, "a new daemon heals it")
        third = process_of(one)
        one.kill_daemon()
        one.start()
        one.wait()
        lab.cluster.until(lambda: speak(lab) == [TEXT] * 9, "each reaches each")
        assert process_of(one) == third, "a new daemon finds the process of the one before"
        one.run("ip", "link", "delete", DEVICE)
        lab.cluster.until(lambda: speak(lab) == [TEXT] * 9, "a device that somebody removed comes back")
    for each in seen:
        assert not each.texts
        assert not each.kinds[VXLAN]


def speak_from(lab: Formed, host: Host) -> list[str]:
    """What one host's task hears from those of the others; the daemons need not live. Nothing where there is no answer in time."""
    pid = host.run("sh", "-c", "pgrep httpd || pgrep -f 'httpd -f'").split()[0]
    others = [addresses(other, containers(other, "web")[0], "secret") for other in lab.hosts if other is not host]
    ask = ("nsenter", "-t", pid, "-n", "--", "curl", "-sS", "--max-time", "1")
    return [
        host.run("sh", "-c", f"{' '.join(ask)} http://{address}/ 2>/dev/null || true").strip() for address in others
    ]


def test_what_comes_in_the_clear_is_refused(lab: Formed) -> None:
    one, two = lab.workers
    with serving(lab):
        number = one.run("sh", "-c", "ip -d link show type vxlan | grep -o 'vxlan id [0-9]*'").split()[2]
        tunnel = one.run("sh", "-c", "ip -o link show type vxlan | grep -o 'vx-[0-9a-z]*'").strip()
        address = one.run("sh", "-c", "ip -6 -o addr show eth0 scope global | grep -o 'fd[0-9a-f:]*' | head -1").strip()
        two.run("nft", "delete", "table", "inet", "shoal_wg")  # or it would not even get out
        with watched(one, TEXT, tunnel) as refused:
            two.run("python3", "-c", FORGE, number, address)
        one.run("nft", "delete", "table", "inet", "shoal_wg")
        with watched(one, TEXT, tunnel) as taken:
            two.run("python3", "-c", FORGE, number, address)
        assert (refused.texts.total(), taken.texts.total()) == (0, 5), "the rules alone refuse it"
        with pytest.raises(LabError, match="table shoal_wg"):
            doctor(lab)
        assert "repaired" in lab.managers[0].shoal("network", "doctor", "--repair")
        assert doctor(lab).startswith("No differences")
